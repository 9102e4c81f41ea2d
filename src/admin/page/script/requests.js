// Requests to the server, their repetition, and the indicator for the connection.

/** Shortest time between a response and the next request, in milliseconds. */
const REFRESH_INTERVALS = { status: 2000, traffic: 5000, services: 10000, explanation: 10000 };
/** Pause after a response, as a multiple of the response time. The page uses at most a twentieth of the server's time. */
const REST_FACTOR = 20;
/** Longest such pause in milliseconds, so that one slow response does not make the page outdated. */
const MAX_REST = 20_000;
/** Milliseconds. The server closes connections after 10 s. */
const REQUEST_TIMEOUT = 9000;

class RequestRejected extends Error {}
class NoResponse extends Error {}

/** Time of the last response, and the start of the current outage. */
const connection = { lastResponse: null, lostSince: null };

/** Total response time of the requests with an abort signal, in milliseconds. */
const responseTimes = new WeakMap();

async function request(path, parameters, signal) {
    const query = new URLSearchParams(Object.entries(parameters ?? {}).filter(([, value]) => value !== '' && value !== null));
    const timeout = AbortSignal.timeout(REQUEST_TIMEOUT);
    const start = performance.now();
    let response;
    let body;
    try {
        response = await fetch(query.size ? `${path}?${query}` : path, {
            cache: 'no-store',
            signal: AbortSignal.any([signal, timeout]),
        });
        body = await response.text();
        // The server is stopping. The page keeps its last data.
        if (response.status === 503) throw new Error(body);
    } catch (error) {
        // An aborted request does not mean that the server is unreachable.
        if (!signal.aborted) onFailure();
        throw new NoResponse(path, { cause: error });
    }
    onResponse();

    // The resource timing excludes the time in which the browser was busy.
    const timing = performance.getEntriesByName(response.url, 'resource').at(-1);
    performance.clearResourceTimings();
    const duration = timing ? timing.responseEnd - timing.startTime : performance.now() - start;
    responseTimes.set(signal, (responseTimes.get(signal) ?? 0) + duration);

    if (!response.ok) throw new RequestRejected(body.trim() || `${path}: HTTP ${response.status}`);
    try {
        return JSON.parse(body);
    } catch {
        throw new RequestRejected(`${path}: the response is not JSON`);
    }
}

function onResponse() {
    if (connection.lostSince) {
        announce('The server is reachable again.');
        for (const poller of pollers) poller.due = 0;
    }
    connection.lastResponse = new Date();
    connection.lostSince = null;
    showConnection();
}

function onFailure() {
    if (!connection.lostSince) {
        connection.lostSince = new Date();
        // The element is a live region, so it is changed only once. The growing age is hidden from screen readers.
        const data = connection.lastResponse ? `Showing data of ${connection.lastResponse.toLocaleTimeString()}, ` : 'There is no data yet.';
        $('offline').replaceChildren(
            `The server is unreachable since ${connection.lostSince.toLocaleTimeString()}. ${data}`,
            connection.lastResponse ? el('span', { id: 'data-age', 'aria-hidden': 'true' }) : '',
        );
    }
    showConnection();
}

/** Returns the class, the state of the mark and the text of the indicator for the connection. */
function connectionIndicator() {
    if (connection.lostSince) return { className: 'live off', state: 'down', text: 'Unreachable' };
    if (connection.lastResponse) return { className: 'live on', state: 'healthy', text: 'Live' };
    return { className: 'live', state: 'unknown', text: 'Connecting' };
}

function showConnection() {
    const live = $('live');
    const { className, state, text } = connectionIndicator();
    if (live.className !== className) {
        live.className = className;
        live.replaceChildren(mark(state), el('span', {}, text));
        document.title = `${connection.lostSince ? '(unreachable) ' : ''}Signpost`;
    }
    if (!connection.lostSince) $('offline').replaceChildren();
    else if ($('data-age')) $('data-age').textContent = `${age((Date.now() - connection.lastResponse) / 1000)} old.`;
}

/** Repeats a request. `load` gets an abort signal: a new run aborts the previous one. `rejected` handles errors of the server. */
class Poller {
    constructor(interval, load) {
        this.interval = interval;
        this.load = load;
        /** Time of the next run, as from `performance.now()`. */
        this.due = 0;
        /** End of the pause after the last response. */
        this.earliest = 0;
        /** Abort controller of the current run, or `null` between runs. */
        this.controller = null;
    }

    async run() {
        this.controller?.abort();
        const controller = new AbortController();
        this.controller = controller;
        const start = performance.now();
        try {
            await this.load(controller.signal);
        } catch (error) {
            if (error instanceof RequestRejected) {
                if (this.controller === controller) this.rejected(error.message);
            } else if (!(error instanceof NoResponse)) throw error;
        } finally {
            if (this.controller === controller) {
                this.controller = null;
                const now = performance.now();
                const duration = responseTimes.get(controller.signal) ?? now - start;
                this.earliest = now + Math.min(MAX_REST, REST_FACTOR * duration);
                this.due = Math.max(now + this.interval, this.earliest);
            }
        }
    }

    /** Runs as soon as the pause after the last response is over. */
    soon() {
        this.due = Math.min(this.due, this.earliest);
    }

    tick() {
        if (!this.controller && performance.now() >= this.due) this.run();
    }
}
