'use strict';

// All data from the server is inserted as text, never as markup, because clusters control names and reasons.

/** Shortest time between a response and the next request, in milliseconds. */
const REFRESH_INTERVALS = { status: 2000, changes: 2000, traffic: 5000, services: 10000, explanation: 10000 };
/** Pause after a response, as a multiple of the response time. The page uses at most a twentieth of the server's time. */
const REST_FACTOR = 20;
/** Longest such pause in milliseconds, so that one slow response does not make the page outdated. */
const MAX_REST = 20_000;
/** Milliseconds. The server closes connections after 10 s. */
const REQUEST_TIMEOUT = 9000;
/** Time between the last keystroke and the search, in milliseconds. */
const SEARCH_DELAY = 120;
const PAGE_SIZE = matchMedia('(max-width: 40rem)').matches ? 30 : 100;
const INITIAL_CHANGES = 6;
const MAX_CHANGES = 500;
const INITIAL_EVENTS = 4;
const HISTORY_HOURS = 24;
/** Lengths of the plot's time axis in seconds. The plot uses the shortest one that covers the data of the last hour. */
const PLOT_SPANS = [300, 600, 1200, 1800, 3600];
const MAX_PLOT_COLUMNS = 60;
/** Period of the percentages beside the plot, in seconds. */
const CURRENT_PERIOD = 60;
/** Shortest time between two announcements to screen readers, in milliseconds. */
const ANNOUNCE_INTERVAL = 4000;

/** Name and meaning of each state of a service or a cluster. */
const STATES = {
    serving: ['serving', 'All clusters that should get the traffic of the name work.'],
    failed_over: ['failed over', 'A cluster that would get traffic has failed or is drained, and another one has taken over.'],
    down: ['down', 'A name has no working cluster. In one cluster: all external addresses failed their probes.'],
    notReady: ['not ready', 'No endpoint is ready, the gateway of a host name is not ready, or there is no address.'],
    suspect: ['suspect', 'Some external addresses are down or reported down, or most services of the cluster became unready at once.'],
    overloaded: ['overloaded', 'Listed after all clusters that are not overloaded.'],
    drained: ['drained', 'Omitted from answers because of a directive.'],
    shedding: ['shedding', 'A part of the answers lists other clusters first, because of load or a gradual drain.'],
    healthy: ['healthy', 'Included in answers.'],
    withheld: ['withheld', 'The configuration does not allow the addresses of the load balancer to be published.'],
    rejected: ['rejected', 'A route claims the host name, but the claim is not allowed or the route has no Gateway.'],
    notExported: ['not exported', 'The cluster has the service but does not export it, or the host name is in no zone.'],
    fromSnapshot: ['from snapshot', 'Restored from disk at the start, and not yet confirmed by the API server.'],
    unresponsive: ['unresponsive', 'The API server has sent nothing for 60 s. The last known addresses stay in the answers, last in their bands.'],
    failing: ['failing', 'Some probed addresses of the cluster are suspect or down.'],
    failed: ['failed', 'No probed address of the cluster works.'],
    notSynced: [
        'not synced',
        'No data yet. Names that only this cluster could have are answered with SERVFAIL, and with NXDOMAIN if this takes longer.',
    ],
    synced: ['synced', 'All objects were read, and changes are watched.'],
};
const CHANGE_KINDS = { cluster: 'Cluster', service: 'Service', health: 'Health', directive: 'Directive', configuration: 'Configuration' };

// ---- helpers

const $ = id => document.getElementById(id);

/** Creates an element. Children that are `null`, `undefined` or `false` are skipped, strings become text. */
function el(tag, attributes, ...children) {
    const [name, ...classes] = tag.split('.');
    const node = document.createElement(name);
    if (classes.length) node.className = classes.join(' ');
    for (const [key, value] of Object.entries(attributes ?? {})) {
        if (key.startsWith('on')) node.addEventListener(key.slice(2), value);
        else if (value === true) node.setAttribute(key, '');
        else if (value !== null && value !== undefined && value !== false) node.setAttribute(key, value);
    }
    node.append(...children.flat().filter(child => child !== null && child !== undefined && child !== false));
    return node;
}

function svg(tag, attributes, ...children) {
    const node = document.createElementNS('http://www.w3.org/2000/svg', tag);
    for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
    node.append(...children);
    return node;
}

/** States with a symbol of their own in body.html. */
const SYMBOLS = ['healthy', 'down', 'notReady', 'suspect', 'overloaded', 'drained', 'shedding', 'notExported', 'fromSnapshot', 'client'];
const SHARED_SYMBOLS = {
    serving: 'healthy',
    failed_over: 'failedOver',
    withheld: 'notExported',
    rejected: 'notExported',
    notSynced: 'down',
    failing: 'suspect',
    failed: 'down',
    synced: 'healthy',
    unresponsive: 'fromSnapshot',
};
const symbolOf = state => SHARED_SYMBOLS[state] ?? (SYMBOLS.includes(state) ? state : 'unknown');
const mark = state => svg('svg', { class: 'mark', 'aria-hidden': 'true' }, svg('use', { href: `#m-${symbolOf(state)}` }));
const stateName = state => STATES[state]?.[0] ?? String(state);
const badge = (state, text) => el(`span.state.s-${symbolOf(state)}`, { title: STATES[state]?.[1] }, mark(state), text ?? stateName(state));

const count = n => Number(n).toLocaleString('en');
const plural = (n, one, many) => `${count(n)} ${n === 1 ? one : (many ?? one + 's')}`;
const percent = fraction => `${Math.round(fraction * 100)} %`;

function age(seconds) {
    for (const [length, unit] of [
        [86400, 'd'],
        [3600, 'h'],
        [60, 'min'],
    ]) {
        if (seconds >= length) return `${Math.floor(seconds / length)} ${unit}`;
    }
    return `${Math.max(0, Math.round(seconds))} s`;
}

/** Formats an RFC 3339 time in local time, with the date if it is not today. */
function time(text) {
    const at = new Date(text);
    if (Number.isNaN(at.getTime())) return el('span', {}, String(text));
    const today = at.toDateString() === new Date().toDateString();
    return el('time', { datetime: text, title: text }, `${today ? '' : `${at.toLocaleDateString()} `}${at.toLocaleTimeString()}`);
}

/** Items that the nodes of lists were built from, as JSON. */
const signatures = new WeakMap();

/** Updates the children of `parent` to match `items`, and rebuilds only those whose item changed. `build` gets the previous node,
 * which it may reuse. */
function syncChildren(parent, items, key, build) {
    const before = new Map([...parent.children].map(node => [node.dataset.key, node]));
    for (const [index, item] of items.entries()) {
        const name = key(item);
        const signature = JSON.stringify(item);
        let node = before.get(name);
        before.delete(name);
        if (!node || signatures.get(node) !== signature) {
            const built = build(item, node);
            built.dataset.key = name;
            signatures.set(built, signature);
            if (node && node !== built) node.replaceWith(built);
            node = built;
        }
        if (parent.children[index] !== node) parent.insertBefore(node, parent.children[index] ?? null);
    }
    for (const node of before.values()) node.remove();
}

/** Replaces the children of `parent` from index `from` on. Equal nodes stay, and with them selection and focus. */
function patchChildren(parent, nodes, from = 0) {
    const before = [...parent.childNodes];
    for (let index = from; index < nodes.length; index++) {
        if (!before[index]) parent.append(nodes[index]);
        else if (!before[index].isEqualNode(nodes[index])) before[index].replaceWith(nodes[index]);
    }
    for (const node of before.slice(nodes.length)) node.remove();
}

const isEmptyCell = cell => cell === null || cell === '';

/** Creates a table without its empty columns. It has explicit roles, because `display: block` on narrow screens removes the implicit ones. */
function table(caption, allColumns, allRows) {
    const isUsed = allColumns.map((_, n) => n === 0 || allRows.length === 0 || allRows.some(cells => !isEmptyCell(cells[n])));
    const columns = allColumns.filter((_, n) => isUsed[n]);
    const rows = allRows.map(cells =>
        row(
            columns,
            cells.filter((_, n) => isUsed[n]),
        ),
    );
    const headers = columns.map(text => el('th', { scope: 'col', role: 'columnheader' }, text));
    const head = el('thead', { role: 'rowgroup' }, el('tr', { role: 'row' }, headers));
    const body = el('tbody', { role: 'rowgroup' }, rows);
    return el('table.cards', { role: 'table' }, el('caption', {}, caption), head, body);
}

/** Creates a table row. The first cell is its header. A cell is text, a node, a list of both, or `null`. */
function row(columns, cells) {
    const nodes = cells.map((cell, n) => (n === 0 ? el('th', { scope: 'row', role: 'rowheader' }, cell) : dataCell(columns[n], cell)));
    return el('tr', { role: 'row' }, nodes);
}

function dataCell(column, cell) {
    const content = Array.isArray(cell) ? el('div', {}, cell) : cell;
    return el(isEmptyCell(cell) ? 'td.none' : 'td', { role: 'cell', 'data-head': column }, content);
}

/** Creates a list with one item for each of `contents`. */
function bulletList(tag, contents) {
    const items = contents.map(content => el('li', {}, content));
    return el(tag, {}, items);
}

/** Creates a description list from `[name, value]` pairs. Those without a value are omitted. */
function pairs(list) {
    const node = el('dl.pairs');
    for (const [name, value] of list) {
        if (value) node.append(el('dt', {}, name), el('dd', {}, value));
    }
    return node;
}

// ---- announcements to screen readers

let announceTimer = null;
let announcedAt = 0;

function announce(text) {
    clearTimeout(announceTimer);
    const delay = Math.max(50, announcedAt + ANNOUNCE_INTERVAL - Date.now());
    announceTimer = setTimeout(() => {
        announcedAt = Date.now();
        $('announcement').textContent = text;
    }, delay);
}

// ---- state of the page in the URL, so that it can be bookmarked and shared

const LIST_KEYS = ['search', 'nameState', 'state', 'cluster', 'offset'];
/** `serviceView` and `serviceType` belong to the open service, and the keys after them to the explain form. */
const URL_KEYS = [...LIST_KEYS, 'service', 'serviceView', 'serviceType', 'name', 'type', 'view', 'client', 'subnet'];
let urlState = readUrl();

function readUrl() {
    const parameters = new URLSearchParams(location.hash.slice(1));
    return Object.fromEntries(URL_KEYS.map(key => [key, parameters.get(key) ?? '']));
}

/** Changes the URL. With `addToHistory`, the browser's back button undoes the change. */
function updateUrl(changes, addToHistory) {
    Object.assign(urlState, changes);
    const parameters = new URLSearchParams(URL_KEYS.filter(key => urlState[key]).map(key => [key, urlState[key]]));
    const hash = `#${parameters}`;
    if (hash === (location.hash || '#')) return;
    if (addToHistory) history.pushState(null, '', hash);
    else history.replaceState(null, '', hash);
}

// ---- requests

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

// ---- status: clusters, health, directives

let status = null;

const statusPoller = new Poller(REFRESH_INTERVALS.status, async signal => {
    status = await request('/status', {}, signal);
    showStatus();
});
statusPoller.rejected = message => patchChildren($('notices'), [el('li.s-down', {}, mark('down'), ' ', el('span', {}, message))]);

/** Returns the most important state of a cluster. */
function clusterState(cluster) {
    if (cluster.state === 'notSynced') return 'notSynced';
    if (cluster.failed) return 'failed';
    if (cluster.failingAddresses) return 'failing';
    if (cluster.drained) return 'drained';
    if (cluster.state === 'fromSnapshot') return 'fromSnapshot';
    if (cluster.unresponsive) return 'unresponsive';
    if (clusterDirectives(cluster.name).some(directive => directive.phase === 'shifting')) return 'shedding';
    return 'synced';
}

/** Returns the current directives for a whole cluster. */
const clusterDirectives = name =>
    status.directives.filter(directive => directive.cluster === name && !directive.service && directive.phase !== 'over');

const CLUSTER_COLUMNS = ['Cluster', 'State', 'Last contact', 'Location', 'Services', 'Voters', 'Problems'];

/** Returns the badges and remarks in the column "State". */
function clusterStateNodes(cluster) {
    const nodes = [];
    if (cluster.failed) nodes.push(badge('failed'));
    else if (cluster.failingAddresses) nodes.push(badge('failing', plural(cluster.failingAddresses, 'address fails', 'addresses fail')));
    // The objects of an impaired cluster may still be synced, but it must not look healthy.
    nodes.push(cluster.state === 'synced' && clusterState(cluster) !== 'synced' ? el('small', {}, 'synced') : badge(cluster.state));
    if (cluster.snapshotTime && cluster.state !== 'synced') nodes.push(el('small', {}, 'of ', time(cluster.snapshotTime)));
    if (cluster.unresponsive) nodes.push(badge('unresponsive'));
    if (cluster.drained) nodes.push(badge('drained'));
    for (const directive of clusterDirectives(cluster.name)) {
        if (directive.phase === 'shifting') nodes.push(badge('shedding', 'draining'));
        else if (directive.phase === 'scheduled') nodes.push(el('small', {}, `${directive.action} is scheduled`));
    }
    return nodes;
}

function clusterCells(cluster) {
    const voter = cluster.voter;
    return [
        el(
            'button.plain',
            { type: 'button', title: 'Show the services of this cluster', onclick: () => filterServices({ cluster: cluster.name }) },
            cluster.name,
        ),
        clusterStateNodes(cluster),
        [
            el('span.short', {}, cluster.contactAgeSeconds === null ? 'never' : `${age(cluster.contactAgeSeconds)} ago`),
            cluster.peer ? el('small', {}, `peer ${cluster.peer}`) : null,
        ],
        [cluster.region ?? 'unknown', cluster.availabilityZones.length ? el('small', {}, cluster.availabilityZones.join(', ')) : null],
        [
            count(cluster.services),
            el('small.short', {}, plural(cluster.endpointSlices, 'slice')),
            cluster.routes === undefined ? null : el('small.short', {}, plural(cluster.routes, 'route')),
        ],
        voter ? [count(voter.counted), voter.ignored ? el('small', {}, `${count(voter.ignored)} ignored`) : null] : null,
        // The notices above contain the sentences.
        cluster.problems.length ? count(cluster.problems.length) : null,
    ];
}

/** Shows the measured round-trip times, with one row for each cluster that measures. */
function showLatency(clusters) {
    const measuring = clusters.filter(cluster => cluster.roundTripMilliseconds);
    const columns = ['From', ...clusters.map(cluster => `to ${cluster.name}`)];
    const rows = measuring.map(cluster => latencyCells(cluster, clusters));
    const nodes = [el('h3', {}, 'Round-trip times'), table('Measured by the instances in each cluster', columns, rows)];
    patchChildren($('latency'), measuring.length ? nodes : []);
}

function latencyCells(from, clusters) {
    const times = new Map(Object.entries(from.roundTripMilliseconds));
    return [from.name, ...clusters.map(to => (times.has(to.name) ? `${times.get(to.name)} ms` : null))];
}

/** Returns the badge of the worst state that occurs, and a text with the other counts. Each part is `[state, count, word]`, worst first. */
function worstCount(parts) {
    const worst = parts.find(([, number]) => number > 0) ?? parts.at(-1);
    const [state, number] = worst;
    const others = parts.filter(part => part !== worst);
    return [badge(number ? state : 'unknown', countText(worst)), others.map(countText).join(', ')];
}

const countText = ([state, number, word]) => `${count(number)} ${word ?? stateName(state)}`;

function showStatus() {
    patchChildren($('facts'), [namesFact(), clustersFact(), probesFact(), serverFact()]);
    patchChildren($('instance'), [document.createTextNode(status.instance)]);
    showNotices();
    showClusters();
    showLatency(status.clusters);
    drawTraffic();
    showDirectives();
    showFederation(status.federation);
    showAbout();
    updateFormHints();
    drawMap();
}

/** Creates one of the summaries at the top of the page. */
const fact = (title, value, remark) => el('div', {}, el('dt', {}, title), el('dd.big', {}, value), el('dd.more', {}, remark));

function namesFact() {
    const parts = ['down', 'failed_over', 'serving'].map(state => [state, status.nameStates[state]]);
    return fact('Names', ...worstCount(parts));
}

function clustersFact() {
    const { clusters } = status;
    const synced = clusters.filter(cluster => cluster.state === 'synced').length;
    const syncedText = `${synced} of ${clusters.length} synced`;
    const failing = clusters.filter(cluster => cluster.failed || cluster.failingAddresses);
    if (failing.length === 0) {
        return fact('Clusters', badge(synced === clusters.length ? 'healthy' : 'fromSnapshot', syncedText), drainedClusters(clusters));
    }
    const failure = failing.every(cluster => cluster.failed) ? 'failed' : 'failing';
    return fact('Clusters', badge(failure, `${failing.length} of ${clusters.length} ${failure}`), `${syncedText}, ${drainedClusters(clusters)}`);
}

function probesFact() {
    const { health } = status;
    if (!health) return fact('Probed addresses', '–', 'probes are off');
    const verdicts = [
        ['down', health.down],
        ['suspect', health.suspect],
        ['healthy', health.up, 'up'],
    ];
    return fact('Probed addresses', ...worstCount(verdicts));
}

function serverFact() {
    const { clusters, notReady } = status;
    const uptime = `up ${age(status.uptimeSeconds)}`;
    // The server becomes ready after a while, even if no cluster has synced.
    const hasData = clusters.length === 0 || clusters.some(cluster => cluster.state !== 'notSynced');
    if (!hasData) return fact('Server', badge('down', 'no data'), uptime);
    if (notReady.length > 0) return fact('Server', badge('down', 'not ready'), uptime);
    return fact('Server', badge('healthy', 'ready'), uptime);
}

function showNotices() {
    // Each notice is `[state, text]`.
    const notices = status.notReady.map(reason => ['down', `Not ready: ${reason}`]);
    if (status.health?.ownBallotCounted === false) notices.push(['suspect', 'Other instances do not get the votes of this one.']);
    for (const cluster of status.clusters) {
        if (cluster.failed) notices.push(stateNotice(cluster, 'failed'));
        if (cluster.state !== 'synced') notices.push(stateNotice(cluster, cluster.state));
        if (cluster.unresponsive) notices.push(stateNotice(cluster, 'unresponsive'));
        for (const problem of cluster.problems) notices.push(['suspect', `${cluster.name}: ${problem}`]);
    }
    for (const text of [...status.warnings, ...status.problems]) notices.push(['suspect', text]);
    syncChildren($('notices'), notices, ([, text]) => text, noticeItem);
}

const stateNotice = (cluster, state) => [state, `${cluster.name}: ${stateName(state)}. ${STATES[state]?.[1] ?? ''}`];
const noticeItem = ([state, text]) => el(`li.s-${symbolOf(state)}`, {}, mark(state), ' ', el('span', {}, text));

function showClusters() {
    const { clusters } = status;
    if (!$('cluster-table').firstChild) $('cluster-table').append(table('All clusters of the federation', CLUSTER_COLUMNS, []));
    // With the directives in the items, a row is also rebuilt when only they change.
    const items = clusters.map(cluster => ({ ...cluster, directives: clusterDirectives(cluster.name) }));
    syncChildren($('cluster-table').querySelector('tbody'), items, cluster => cluster.name, clusterRow);

    const notes = clusters.flatMap(cluster => (cluster.notes ?? []).map(note => el('li', {}, `${cluster.name}: ${note}`)));
    $('cluster-notes').hidden = notes.length === 0;
    patchChildren($('cluster-notes').lastChild, notes);
}

/** Creates the row of a cluster, or updates its previous row `before`. */
function clusterRow(cluster, before) {
    const built = row(CLUSTER_COLUMNS, clusterCells(cluster));
    if (!before) return built;
    // The first cell stays, because its button may have the focus.
    patchChildren(before, [...built.children], 1);
    return before;
}

function showDirectives() {
    const current = status.directives.filter(directive => directive.phase !== 'over');
    const box = $('directives');
    if (current.length === 0) {
        box.replaceChildren();
        return;
    }
    if (!box.firstChild) box.append(el('h3', {}, 'Directives'), el('ul.directives'));
    syncChildren(box.lastChild, current, JSON.stringify, directive => el('li', {}, directiveText(directive)));
}

function showAbout() {
    const zones = status.zones.map(zoneName).join(', ');
    const listeners = status.listeners.map(listener => `${listener.address} (${listener.view})`).join(', ');
    $('about').textContent = `Signpost ${status.version}. Zones: ${zones || 'none'}. Listeners: ${listeners || 'none'}.`;
}

/** Adapts the placeholders and the options of the forms to the server's zones and clusters. */
function updateFormHints() {
    const [hostZone] = hostZones();
    if (!$('q-name').placeholder && status.zones.length) $('q-name').placeholder = hostZone ? `shop.${hostZone}` : `cart.shop.${serviceZone()}`;
    if (hostZone) $('search').placeholder = serviceZone() ? 'host name or name.namespace' : 'part of a host name';

    options($('cluster'), [['', 'any'], ...status.clusters.map(cluster => [cluster.name, cluster.name])], urlState.cluster);
    // The chosen view reaches the URL only when the form is submitted.
    options($('q-view'), [['', 'outside'], ...clustersWithView().map(name => [name, `inside ${name}`])], $('q-view').value);
}

/** Shows the clusters and objects of the federation control plane, if the configuration has its address. */
function showFederation(federation) {
    $('federation').hidden = !federation;
    if (!federation) return;
    const box = $('federation-status');
    if (!federation.reported) {
        patchChildren(box, [el('p', {}, `Status unavailable: ${federation.unavailable}`)]);
        return;
    }
    const { status: reported, moreObjects, moreNamespaces } = federation.reported;
    const members = reported.clusters.map(memberCells);
    const namespaces = reported.namespaces.map(namespaceCells);
    const objects = reported.objects.map(federatedObjectCells);

    const nodes = [];
    if (reported.paused) nodes.push(el('p', {}, `Paused: ${reported.paused}`));
    nodes.push(table('Members of the federation', ['Cluster', 'State', 'Objects', 'Waiting', 'Orphans'], members));
    if (namespaces.length > 0) nodes.push(table('Namespaces', ['Namespace', 'Survives a cluster loss', 'Reason'], namespaces));
    if (moreNamespaces > 0) nodes.push(el('p.hint', {}, `And ${plural(moreNamespaces, 'more namespace')}.`));
    nodes.push(table('Federated objects, those with problems first', ['Object', 'Synced clusters', 'Other clusters'], objects));
    if (moreObjects > 0) nodes.push(el('p.hint', {}, `And ${plural(moreObjects, 'more object')}.`));
    patchChildren(box, nodes);
}

function memberCells(cluster) {
    const { name, objects, queued, orphans } = cluster;
    return [name, memberState(cluster), count(objects), queued ? count(queued) : null, orphans ? count(orphans) : null];
}

function memberState(cluster) {
    if (cluster.isDead) return 'dead';
    if (!cluster.isReachable) return 'unreachable';
    return cluster.isSynced ? 'synced' : 'not synced';
}

const namespaceCells = ({ name, survives, reason }) => [name, survives === 'afterMove' ? 'after a move' : survives, reason];

function federatedObjectCells({ kind, namespace, name, clusters }) {
    const objectName = namespace ? `${namespace}/${name}` : name;
    const others = clusters.filter(([, state]) => state !== 'synced').map(([cluster, state]) => `${cluster}: ${state}`);
    const synced = clusters.length - others.length;
    return [`${kind} ${objectName}`, synced || null, others.join('; ')];
}

function drainedClusters(clusters) {
    const drained = clusters.filter(cluster => cluster.drained).map(cluster => cluster.name);
    return drained.length ? `drained: ${drained.join(', ')}` : 'none drained';
}

function directiveText({ cluster, service, action, phase, from, until, reason }) {
    return [
        el('strong', {}, `${action} ${cluster}${service ? `/${service}` : ''}`),
        `: ${phase}`,
        ...(from ? [' from ', time(from)] : []),
        ...(until ? [' until ', time(until)] : []),
        reason ? ` (${reason})` : '',
    ];
}

/** Returns the clusters whose internal view a listener serves. */
function clustersWithView() {
    const views = status.listeners.map(listener => listener.view);
    const all = views.includes('by source address') || views.includes('by certificate');
    return status.clusters.map(cluster => cluster.name).filter(name => all || views.includes(`internal to ${name}`));
}

/** Returns the views from which the open service can be queried. Zones of the schema mcs refuse clients outside of all clusters. */
function availableViews() {
    const inside = clustersWithView().map(name => [name, `inside ${name}`]);
    const isOnlyForClusters = !isHost(urlState.service) && serviceZone().startsWith('svc.');
    return isOnlyForClusters && inside.length ? inside : [['', 'outside'], ...inside];
}

/** Returns the name of a zone without the final dot. */
const zoneName = zone => zone.name.replace(/\.$/, '');

/** Returns the part of service names after `SERVICE.NAMESPACE.`, for the first zone with services. */
function serviceZone() {
    const zone = status?.zones.find(zone => zone.schema === 'federation') ?? status?.zones.find(zone => zone.schema === 'mcs');
    if (!zone) return '';
    return zone.schema === 'mcs' ? `svc.${zoneName(zone)}` : zoneName(zone);
}

/** Returns the names of the zones with the schema hosts. */
const hostZones = () => (status?.zones ?? []).filter(zone => zone.schema === 'hosts').map(zoneName);

/** Updates the options of a select element if they changed. A selected option stays, even if it no longer exists. */
function options(select, list, chosen) {
    const all = list.some(([value]) => value === chosen) ? list : [...list, [chosen, chosen]];
    const signature = JSON.stringify(all);
    if (select.dataset.signature !== signature) {
        select.dataset.signature = signature;
        select.replaceChildren(...all.map(([value, text]) => el('option', { value }, text)));
    }
    if (select.value !== chosen && document.activeElement !== select) select.value = chosen;
}

// ---- share of the answers, and history

let traffic = null;
let events = [];
let eventsShown = INITIAL_EVENTS;

const trafficPoller = new Poller(REFRESH_INTERVALS.traffic, async signal => {
    // The events come first, so that none is later than the end of the time axis.
    ({ events } = await request('/history', { since: `${HISTORY_HOURS}h` }, signal));
    traffic = await request('/traffic', {}, signal);
    showEvents();
    drawTraffic();
});
trafficPoller.rejected = message => {
    $('no-events').textContent = message;
};

const sum = numbers => numbers.reduce((total, n) => total + n, 0);
const secondOf = event => Math.floor(Date.parse(event.time) / 1000);
const eventState = event => (event.isRecovery ? 'healthy' : 'down');

function showEvents() {
    $('no-events').textContent = events.length ? '' : `No failover in the last ${HISTORY_HOURS} hours.`;
    patchChildren($('event-list'), events.slice(-eventsShown).reverse().map(eventItem));
    $('more-events').hidden = events.length <= eventsShown;
}

function eventItem(event) {
    return el(
        'li',
        { title: event.examples.map(shortName).join(', ') || null },
        el(`span.s-${eventState(event)}`, {}, mark(eventState(event))),
        el('span.when', {}, ' ', time(event.time), ' '),
        el('strong', {}, `${event.cluster} `),
        event.text,
    );
}

/** Returns the answers of some steps: their `total`, and the `share` of a cluster from 0 to 1. */
function sumSteps(steps) {
    const total = sum(steps.flatMap(step => [...step.answers.values()]));
    return { total, share: name => sum(steps.map(step => step.answers.get(name) ?? 0)) / total };
}

/** Draws one plot for each cluster. All times are those of the server, in seconds since 1970. */
function drawTraffic() {
    if (!status || !traffic) return;
    const { now, stepSeconds } = traffic;
    const steps = Object.entries(traffic.steps).map(([start, answers]) => ({ start: Number(start), answers: new Map(Object.entries(answers)) }));
    const recent = events.filter(event => now - secondOf(event) < PLOT_SPANS.at(-1));
    const needed = Math.max(status.uptimeSeconds, ...recent.map(event => now - secondOf(event)));
    const span = PLOT_SPANS.find(span => span >= needed) ?? PLOT_SPANS.at(-1);
    const columnWidth = Math.max(stepSeconds, span / MAX_PLOT_COLUMNS);
    const plot = { from: now - span, span, columnWidth, columns: plotColumns(steps, columnWidth), events: recent };
    const current = sumSteps(steps.filter(step => step.start >= now - CURRENT_PERIOD));

    const lanes = status.clusters.map(cluster => lane(plot, cluster.name, current));
    patchChildren($('lanes'), lanes);
    patchChildren($('axis'), [plot.from, plot.from + span / 2, now].map(axisLabel));
    $('traffic-text').textContent = steps.length
        ? `Answers of this instance by their first cluster, over ${age(span)}. The numbers cover the last minute.`
        : 'This instance has sent no answer with an address of a cluster in the last hour.';
}

/** Sums the steps in columns of `width` seconds. Each column has its `start`, and the result of `sumSteps`. */
function plotColumns(steps, width) {
    const stepsByColumn = new Map();
    for (const step of steps) {
        const start = step.start - (step.start % width);
        if (!stepsByColumn.has(start)) stepsByColumn.set(start, []);
        stepsByColumn.get(start).push(step);
    }
    return [...stepsByColumn].map(([start, inColumn]) => ({ start, ...sumSteps(inColumn) }));
}

/** Creates the row of one cluster: its name, its share of the `current` answers, and its plot. */
function lane(plot, cluster, current) {
    const background = plotArea(plot, 'all', () => 1);
    const share = plotArea(plot, 'share', column => column.share(cluster));
    const image = svg('svg', { viewBox: `0 0 ${plot.span} 1`, preserveAspectRatio: 'none' }, background, share);
    const markers = plot.events.filter(event => event.cluster === cluster).map(event => eventMarker(plot, event));
    return el(
        'li',
        { 'data-key': cluster },
        el('span', {}, cluster),
        el('strong', {}, current.total ? percent(current.share(cluster)) : '–'),
        el('div.plot', { 'aria-hidden': 'true' }, image, markers),
    );
}

/** Creates a path with one bar for each column. `height` returns the height of a column's bar, from 0 to 1. */
function plotArea(plot, className, height) {
    const bars = plot.columns.map(column => `M${column.start - plot.from} 1v${-height(column)}h${plot.columnWidth}V1z`);
    return svg('path', { class: className, d: bars.join('') });
}

function eventMarker(plot, event) {
    const title = `${time(event.time).textContent} ${event.cluster} ${event.text}`;
    const node = el(`span.event.s-${eventState(event)}`, { title }, mark(eventState(event)));
    node.style.left = `${Math.min(100, (100 * (secondOf(event) - plot.from)) / plot.span)}%`;
    return node;
}

const axisLabel = second => el('span', {}, new Date(1000 * second).toLocaleTimeString([], { timeStyle: 'short' }));

// ---- the map

/** Client location and returned clusters of the explanation in the form, or `null`. */
let route = null;
/** Latitudes of the upper and lower edge. */
const MAP_LATITUDES = { top: 84, bottom: -57 };

const hasCoordinates = place => Number.isFinite(place?.latitude) && Number.isFinite(place?.longitude);
/** Returns `[x, y]` of a place. `scale` is the number of pixels per degree. */
const mapPoint = ({ latitude, longitude }, scale) => [(longitude + 180) * scale, (MAP_LATITUDES.top - latitude) * scale];

function drawMap() {
    if (!status) return;
    const map = $('map');
    const width = map.clientWidth || 360;
    const scale = width / 360;
    const height = (MAP_LATITUDES.top - MAP_LATITUDES.bottom) * scale;
    const shown = status.clusters.map(cluster => [cluster.name, clusterState(cluster), cluster.latitude, cluster.longitude]);
    const signature = JSON.stringify([width, route, shown]);
    if (map.dataset.signature === signature) return;
    map.dataset.signature = signature;

    map.setAttribute('viewBox', `0 0 ${width} ${height}`);
    // The coastlines are in half degrees from 180° west and 90° north.
    $('land').setAttribute('transform', `translate(0 ${-(90 - MAP_LATITUDES.top) * scale}) scale(${scale / 2})`);

    const located = status.clusters.filter(hasCoordinates);
    const clusters = located.map(cluster => ({ name: cluster.name, state: clusterState(cluster), at: mapPoint(cluster, scale) }));
    const client = hasCoordinates(route?.location) ? { name: 'client', state: 'client', at: mapPoint(route.location, scale) } : null;
    const marks = client ? [client, ...clusters] : clusters;
    separateMarks(marks);
    // The client comes last, so that it is drawn over a cluster at the same place.
    $('marks').replaceChildren(...markNodes(marks, width, height).reverse());
    $('routes').replaceChildren(...(client ? routes(client, clusters, width) : []));

    const unlocated = status.clusters.filter(cluster => !hasCoordinates(cluster)).map(cluster => cluster.name);
    const parts = [located.length ? 'Locations of the clusters, as in the table.' : 'No cluster has a known location.'];
    if (located.length && unlocated.length) parts.push(`Not on the map, because the coordinates are unknown: ${unlocated.join(', ')}.`);
    if (client)
        parts.push(`The client of the explanation is in ${route.location.region || 'a known place'}; the thick line leads to the first cluster.`);
    $('map-text').textContent = parts.join(' ');
}

/** Moves marks at the same place next to each other. */
function separateMarks(marks) {
    const taken = [];
    for (const mark of marks) {
        while (taken.some(([x, y]) => Math.hypot(x - mark.at[0], y - mark.at[1]) < 14)) mark.at = [mark.at[0] + 16, mark.at[1]];
        taken.push(mark.at);
    }
}

/** Creates the marks, with names where there is room. The title of each mark has its name, too. */
function markNodes(marks, width, height) {
    // Areas that a further name must not cover.
    const taken = marks.map(({ at: [x, y] }) => ({ left: x - 9, top: y - 9, right: x + 9, bottom: y + 9 }));
    const nodes = [];
    for (const { name, state, at } of marks) {
        const [x, y] = at;
        const group = svg(
            'g',
            { class: `s-${symbolOf(state)}` },
            svg('title', {}, `${name}: ${stateName(state)}`),
            svg('circle', { class: 'halo', cx: x, cy: y, r: 9.5 }),
            svg('use', { href: `#m-${symbolOf(state)}`, x: x - 8, y: y - 8, width: 16, height: 16 }),
        );
        const text = name.length > 24 ? `${name.slice(0, 23)}…` : name;
        const label = labelPlaces(text, x, y).find(({ box }) => isOnMap(box, width, height) && !taken.some(other => overlaps(box, other)));
        if (label) {
            taken.push(label.box);
            group.append(svg('text', { x: label.x, y: label.y, 'text-anchor': label.anchor }, text));
        }
        nodes.push(group);
    }
    return nodes;
}

/** Returns the possible places for the name of a mark, the best first. Each has the estimated `box` that `text` would cover. */
function labelPlaces(text, markX, markY) {
    const width = text.length * 6.8;
    const widthBeforeAnchor = { start: 0, middle: width / 2, end: width };
    const places = [
        [markX + 11, markY + 4, 'start'],
        [markX - 11, markY + 4, 'end'],
        [markX, markY - 13, 'middle'],
        [markX, markY + 21, 'middle'],
        [markX + 11, markY + 18, 'start'],
        [markX + 11, markY - 10, 'start'],
    ];
    return places.map(([x, y, anchor]) => {
        const left = x - widthBeforeAnchor[anchor];
        return { x, y, anchor, box: { left, top: y - 11, right: left + width, bottom: y + 3 } };
    });
}

const isOnMap = (box, width, height) => box.left >= 0 && box.top >= 0 && box.right <= width && box.bottom <= height;
const overlaps = (a, b) => a.left <= b.right && b.left <= a.right && a.top <= b.bottom && b.top <= a.bottom;

/** Creates lines from the client to the returned clusters, the short way around the world. */
function routes(client, clusters, width) {
    const lines = [];
    for (const [rank, name] of route.clusters.entries()) {
        const cluster = clusters.find(cluster => cluster.name === name);
        if (!cluster) continue;
        const [x1, y1] = client.at;
        const [x2, y2] = cluster.at;
        const line = { class: rank === 0 ? 'first' : 'later', x1, y1, x2, y2 };
        if (Math.abs(x2 - x1) <= width / 2) {
            lines.push(svg('line', line));
        } else {
            // One line leaves the map at one edge, and another one enters it at the opposite edge.
            const shift = x2 > x1 ? width : -width;
            lines.push(svg('line', { ...line, x2: x2 - shift }), svg('line', { ...line, x1: x1 + shift }));
        }
    }
    return lines;
}

// ---- services

let services = null;
/** Details of the open service: its selects, its node, and the explanation in it. */
let details = null;

const servicesPoller = new Poller(REFRESH_INTERVALS.services, async signal => {
    const filter = { search: urlState.search, nameState: urlState.nameState, state: urlState.state, cluster: urlState.cluster };
    const page = await request('/services', { ...filter, offset: urlState.offset, limit: PAGE_SIZE }, signal);
    if (page.services.length === 0 && page.matching > 0 && Number(urlState.offset) > 0) {
        updateUrl({ offset: '' });
        return servicesPoller.run();
    }
    services = page;
    services.filter = filter;
    if (urlState.service && !page.services.some(isOpen)) {
        // Show the open service above the list, although it is on another page or does not match the filter.
        const [name, namespace] = urlState.service.split('/').reverse();
        const similar = await request('/services', { search: shortName(urlState.service), limit: 100 }, signal);
        services.pinned = similar.services.find(isOpen) ?? { namespace, name, state: 'deleted', clusters: [] };
    }
    showServices();
});
servicesPoller.rejected = message => {
    $('count').replaceChildren(el('span.error', {}, `Error: ${message}`));
    $('list').replaceChildren();
    $('pages').hidden = true;
};

/** Returns the key of an entry: `NAMESPACE/SERVICE` or a host name. */
const keyOf = service => (service.namespace === undefined ? service.name : `${service.namespace}/${service.name}`);
const isHost = key => !key.includes('/');
/** Returns `SERVICE.NAMESPACE` or the host name. */
const shortName = key => key.split('/').reverse().join('.');
const fullName = key => (isHost(key) ? key : `${shortName(key)}.${serviceZone()}`);
const isOpen = service => keyOf(service) === urlState.service;

/** Returns the entry of the open service from the last response, if it has one. */
function openSummary() {
    if (!services) return undefined;
    return [...services.services, services.pinned].find(service => service && isOpen(service));
}

function showServices() {
    if (!services) return;
    const { total, matching, complete, filter } = services;
    const listed = services.services;
    const first = Number(urlState.offset) || 0;
    const isFiltered = Object.values(filter).some(Boolean);
    const found = `${complete ? '' : 'at least '}${plural(matching, hostZones().length ? 'name' : 'service')}`;
    const text = isFiltered ? `${found} of ${count(total)} ${matching === 1 ? 'matches' : 'match'}` : found;
    const note = complete ? '' : '; the search reached its time limit';
    if ($('count').textContent !== text + note) $('count').textContent = text + note;

    const rows = listed.map(service => ({ ...service, open: isOpen(service) }));
    const { pinned } = services;
    if (pinned && isOpen(pinned) && !listed.some(isOpen)) rows.unshift({ ...pinned, note: 'not on this page of the list', open: true });
    syncChildren($('list'), rows, keyOf, serviceRow);

    $('pages').hidden = matching <= PAGE_SIZE && first === 0;
    $('page').textContent = listed.length ? `${count(first + 1)} to ${count(first + listed.length)}` : '';
    $('previous').disabled = first === 0;
    $('next').disabled = (first + listed.length >= matching && complete) || listed.length < PAGE_SIZE;
    attachDetails();
    if (!performance.getEntriesByName('first list').length) performance.mark('first list');
}

function serviceRow(service, before) {
    const node = before ?? el('li', {}, el('div.head', {}), el('ul.backends', {}));
    const head = node.querySelector(':scope > .head');
    const backends = node.querySelector(':scope > .backends');
    if (!before) {
        const button = el(
            'button',
            { type: 'button', 'aria-expanded': 'false', onclick: () => toggle(keyOf(service)) },
            service.name,
            service.namespace ? el('span', {}, `.${service.namespace}`) : null,
        );
        head.append(el('h3', {}, button), el('span'));
        backends.setAttribute('aria-label', `Clusters of ${shortName(keyOf(service))}`);
    }

    head.lastChild.replaceWith(service.state === 'deleted' ? badge('unknown', 'does not exist') : badge(service.nameState ?? service.state));
    node.querySelector('.note')?.remove();
    const notes = [service.note, ...(service.omissions ?? [])].filter(Boolean);
    if (notes.length) head.after(el('p.note', {}, notes.join('; ')));
    backends.replaceChildren(...service.clusters.map(backendItem));
    backends.hidden = service.clusters.length === 0;
    node.classList.toggle('open', service.open);
    node.querySelector('button').setAttribute('aria-expanded', String(service.open));
    return node;
}

function backendItem(backend) {
    const notes = [];
    if (backend.state !== 'healthy') notes.push(stateName(backend.state));
    if (backend.reason) notes.push(backend.reason);
    if (backend.down || backend.suspect) notes.push(failuresText(backend));
    if (backend.load !== null && backend.load !== undefined) notes.push(`load ${percent(backend.load)}`);
    if (backend.shedPercent > 0 && backend.state !== 'drained') notes.push(`sheds ${backend.shedPercent} %`);
    if (backend.step > 1) notes.push(`step ${backend.step}`);
    if (backend.role) notes.push(backend.role === 'unlisted' ? 'not in the order' : backend.role);
    if (Number.isInteger(backend.pods)) notes.push(`headless, ${plural(backend.pods, 'pod')}`);
    if (backend.exposure === 'clusterOnly' && !['notExported', 'rejected'].includes(backend.state)) notes.push('only inside the cluster');
    const label = el(`span.s-${symbolOf(backend.state)}`, { title: STATES[backend.state]?.[1] }, mark(backend.state));
    return el(
        'li',
        {},
        label,
        el(backend.cluster.length < 30 ? 'span.short' : 'span', {}, backend.cluster),
        notes.length ? el('small', {}, notes.join(', ')) : el('span.hidden', {}, 'healthy'),
    );
}

/** Returns a text such as "1 down, 2 suspect of 4". */
function failuresText({ up, suspect, down }) {
    const parts = [];
    if (down) parts.push(`${down} down`);
    if (suspect) parts.push(`${suspect} suspect`);
    return `${parts.join(', ')} of ${up + suspect + down}`;
}

function toggle(key) {
    if (urlState.service === key) return close();
    updateUrl({ service: key, serviceView: '', serviceType: '' }, true);
    showOpenService();
}

/** Shows the service in `urlState.service`, after it changed. */
function showOpenService() {
    details?.node.remove();
    details = null;
    showServices();
    if (urlState.service) {
        if (!openSummary()) servicesPoller.run();
        explanationPoller.run();
    }
}

function close() {
    const button = rowOf(urlState.service)?.querySelector('button');
    details?.node.remove();
    details = null;
    updateUrl({ service: '', serviceView: '', serviceType: '' }, true);
    showServices();
    if (button?.isConnected) button.focus();
}

const rowOf = key => [...$('list').children].find(node => node.dataset.key === key);

/** Puts the details into the row of the open service. The row may be rebuilt or move. */
function attachDetails() {
    if (!urlState.service || !status) return;
    const node = rowOf(urlState.service);
    if (!node) return;
    if (!details) details = createDetails();
    options(details.view, availableViews(), urlState.serviceView || availableViews()[0][0]);
    if (details.node.parentNode !== node) node.append(details.node);
}

function createDetails() {
    const view = el('select', { onchange: reloadDetails });
    const type = el('select', { onchange: reloadDetails });
    // The empty value stands for the default type.
    const types = isHost(urlState.service) ? ['', 'AAAA', 'HTTPS'] : ['', 'AAAA', 'SRV', 'HTTPS'];
    const typeOptions = types.map(value => [value, value || 'A']);
    options(type, typeOptions, urlState.serviceType);

    const button = el('button', { type: 'button', onclick: explainOpenService }, 'Explain for one client');
    const controls = el('div.controls', {}, el('label', {}, 'Client', view), el('label', {}, 'Type', type), button);
    const body = el('div.scope', {}, el('p.hint', {}, 'Loading'));
    return { view, type, body, node: el('div.detail', {}, controls, body), signature: '' };
}

/** Requests the explanation for the view and the type that the user has selected. */
function reloadDetails() {
    updateUrl({ serviceView: details.view.value, serviceType: details.type.value });
    explanationPoller.run();
}

/** Copies the query of the open service into the explain form, and submits it. */
function explainOpenService() {
    const { service, serviceView, serviceType } = urlState;
    updateUrl({ name: fullName(service), view: serviceView, type: serviceType, client: '', subnet: '' }, true);
    fillInputs();
    explainFromForm(true);
}

const explanationPoller = new Poller(REFRESH_INTERVALS.explanation, async signal => {
    if (!urlState.service || !status) return;
    const key = urlState.service;
    const query = {
        name: fullName(key),
        type: urlState.serviceType || 'A',
        cluster: urlState.serviceView || availableViews()[0][0],
    };
    // The explanation, or the text of an error.
    let result;
    try {
        result = await request('/explain', query, signal);
    } catch (error) {
        if (!(error instanceof RequestRejected)) throw error;
        result = error.message;
    }

    attachDetails();
    if (!details || urlState.service !== key) return;
    const summary = openSummary();
    const signature = JSON.stringify([result, summary]);
    const selection = getSelection();
    // An update would clear the user's text selection.
    const isSelected = details.signature && !selection.isCollapsed && details.body.contains(selection.anchorNode);
    if (details.signature === signature || isSelected) return;
    details.signature = signature;
    const nodes = typeof result === 'string' ? [el('p.error', {}, `Error: ${result}`)] : explanationNodes(result, summary);
    patchChildren(details.body, nodes);
});

// ---- explanations

/** Reasons for an answer without a service, by RCODE. Other answers come from the zone file. */
const MISSING_SERVICE = {
    NXDOMAIN: 'none: the name does not exist in this view',
    SERVFAIL: 'unknown: a cluster that may have it is not synced',
};
const CANDIDATE_COLUMNS = ['Cluster', 'Band', 'Distance', 'Weight', 'Load', 'Shed', 'Ready', 'Addresses', 'Reason'];
const HEALTH_COLUMNS = ['Address', 'Cluster', 'Verdict', 'Probe', 'Votes'];

/** Creates the nodes of an explanation. `summary` is the service in the list, which has the loads, or `null`. */
function explanationNodes(explanation, summary) {
    const { question, location, service, answer } = explanation;
    const overview = pairs([
        ['Question', `${question.name} ${question.type}`],
        ['View', `${explanation.view} (${explanation.viewReason})`],
        ['Location', location ? locationText(location) : null],
        ['Latency', explanation.latency],
        ['Zone', explanation.zone ?? 'none: no zone of this server contains the name'],
        [service?.host ? 'Host name' : 'Service', serviceText(explanation)],
    ]);
    return [overview, ...remarkNodes(explanation), ...(service ? serviceNodes(service, summary) : []), ...answerNodes(answer)];
}

/** Describes the service of an explanation, or says why there is none. Returns `undefined` for an answer from the zone file. */
function serviceText({ service, answer, unexported }) {
    if (service) return `${service.name}, ${service.families.join(' and ') || 'no address'}, TTL ${service.ttl} s`;
    if (answer.rcode === 'NXDOMAIN' && unexported?.length) return 'none: no cluster exports it';
    return MISSING_SERVICE[answer.rcode];
}

/** Creates a paragraph for each reason why the answer may be incomplete or out of date. */
function remarkNodes({ service, unexported, omissions, notes }) {
    const nodes = [];
    for (const { cluster, reason } of unexported ?? []) nodes.push(el('p', {}, badge('notExported'), ` ${cluster}: ${reason}`));
    for (const omission of omissions ?? []) nodes.push(el('p', {}, badge('withheld', 'omitted'), ` ${omission}`));
    for (const note of notes ?? []) nodes.push(el('p.note', {}, note));
    for (const { cluster, contactAgeSeconds, unresponsive, snapshotTime, linkProblem } of service?.contacts ?? []) {
        if (linkProblem) nodes.push(el('p.note', {}, `${cluster}: cannot read its peer: ${linkProblem}`));
        if (snapshotTime) nodes.push(el('p', {}, badge('fromSnapshot'), ` ${cluster}: data of `, time(snapshotTime)));
        else if (unresponsive) nodes.push(el('p', {}, badge('unresponsive'), ` ${cluster}: last contact ${age(contactAgeSeconds)} ago`));
    }
    return nodes;
}

/** Creates the sections about the objects, loads, directives, candidates and probes of a service. */
function serviceNodes(service, summary) {
    const { candidates, loads, directives, health } = service;
    const nodes = [];
    const routed = candidates.filter(candidate => candidate.origin);
    if (routed.length) nodes.push(el('h4', {}, 'Objects'), bulletList('ul.loads', routed.map(originText)));
    if (loads?.length) nodes.push(el('h4', {}, 'Published load'), bulletList('ul.loads', loads.map(loadText)));
    if (directives?.length) nodes.push(el('h4', {}, 'Directives'), bulletList('ul.directives', directives.map(directiveText)));
    nodes.push(candidates.length ? candidateTable(candidates, summary) : el('p', {}, 'No cluster has the service in this view.'));
    if (health?.length) nodes.push(el('h4', {}, 'Health'), table('Probed addresses', HEALTH_COLUMNS, health.map(healthCells)));
    return nodes;
}

function candidateTable(candidates, summary) {
    const hasReturned = candidates.some(candidate => returnedOf(candidate).length);
    const caption = `Candidates in order${hasReturned ? '; addresses with * are in this answer' : ''}`;
    const backends = (summary?.clusters ?? []).filter(backend => backend.load !== null);
    const loads = new Map(backends.map(backend => [backend.cluster, backend.load]));
    const rows = candidates.map(candidate => candidateCells(candidate, loads.get(candidate.cluster)));
    return table(caption, CANDIDATE_COLUMNS, rows);
}

function candidateCells(candidate, load) {
    const shed = `${candidate.shedPercent} %`;
    const returned = returnedOf(candidate);
    const targets = targetsOf(candidate).map(target => targetItem(target, returned.includes(target)));
    return [
        el('strong', {}, candidate.cluster),
        candidate.band === null ? 'none' : String(candidate.band),
        distanceText(candidate),
        String(candidate.weight),
        loadCell(load),
        candidate.overloaded ? [shed, ' ', badge('overloaded')] : shed,
        candidate.ready ? 'yes' : badge('notReady', 'no'),
        targets.length ? el('ul', {}, targets) : null,
        candidate.reason,
    ];
}

function healthCells({ address, cluster, health, effect, probe, votes }) {
    const verdict = [badge(health === 'up' ? 'healthy' : health, health), effect ? el('small', {}, effect) : null];
    return [address, cluster, verdict, probe, votes.length ? bulletList('ul', votes.map(voteText)) : 'none'];
}

function answerNodes(answer) {
    const flags = [answer.rcode];
    if (answer.authoritative) flags.push('authoritative');
    if (answer.truncated) flags.push('truncated');
    const nodes = [el('h4', {}, `Answer: ${flags.join(', ')}`)];

    const lines = [...answer.answers];
    if (answer.authority.length) lines.push('; authority', ...answer.authority);
    if (answer.additional.length) lines.push('; additional', ...answer.additional);
    if (lines.length) nodes.push(el('pre', { tabindex: '0', role: 'group', 'aria-label': 'Records of the answer' }, lines.join('\n')));
    return nodes;
}

/** Returns the hostnames of a candidate's load balancers if they replace the addresses, or else the addresses. */
const targetsOf = candidate => (candidate.aliases?.length ? candidate.aliases : candidate.addresses);
const returnedOf = candidate => [...candidate.returned, ...(candidate.returnedAliases ?? [])];

function targetItem(target, isReturned) {
    const node = el('li', {}, isReturned ? `${target}*` : target);
    if (isReturned) node.classList.add('returned');
    if (target.length < 20) node.classList.add('short');
    return node;
}

function regionText({ region, latitude, longitude }) {
    if (region) return region;
    return Number.isFinite(latitude) ? `${latitude}, ${longitude}` : 'known';
}

function distanceText({ roundTripMilliseconds, distanceKm }) {
    if (roundTripMilliseconds !== undefined) return `${roundTripMilliseconds} ms`;
    return distanceKm === null ? null : `${count(distanceKm)} km`;
}

function locationText({ address, addressSource, matched, scope }) {
    const text = matched
        ? `${matched.milliseconds ? 'measured' : regionText(matched)} (${addressSource} ${address} is in ${matched.prefix}, from ${matched.source})`
        : `unknown (${addressSource} ${address})`;
    return `${text}${scope === null ? '' : `, scope /${scope}`}`;
}

function loadCell(load) {
    if (load === null || load === undefined) return null;
    const bar = el('span');
    bar.style.width = `${Math.round(100 * Math.min(1, load))}%`;
    return [`${percent(load)} `, el('span.meter', { 'aria-hidden': 'true' }, bar)];
}

function originText({ cluster, origin: { routes, gateways, services } }) {
    // An annotated Service is its own backend.
    return `${cluster}: ${[...new Set([...routes, ...gateways, ...services.map(key => `Service ${key}`)])].join(', ')}`;
}

function loadText({ cluster, load, source, expiresSeconds }) {
    return `${cluster}: ${percent(load)}, from ${source}${expiresSeconds === null ? '' : `, expires in ${age(expiresSeconds)}`}`;
}

function voteText({ cluster, vote, ballotAgeSeconds }) {
    if (cluster === null) return `this instance: ${vote}`;
    return ballotAgeSeconds === null ? `${cluster}: ${vote}, no ballot` : `${cluster}: ${vote}, ${age(ballotAgeSeconds)} ago`;
}

// ---- explain form

const formPoller = new Poller(REFRESH_INTERVALS.explanation, async signal => {
    if (!urlState.name || !status) return;
    const { type, client, view, subnet } = urlState;
    const query = { name: urlState.name.trim(), type: type || 'A', client, cluster: view, subnet };
    showExplanation(await request('/explain', query, signal));
});
formPoller.rejected = message => {
    route = null;
    drawMap();
    const text = `Error: ${message}`;
    if ($('explained').textContent !== text) $('explained').replaceChildren(el('p.error', { role: 'alert' }, text));
};

/** Explanation in the form, as JSON. */
let shownExplanation = '';
/** The user has just submitted the form and waits for the result. */
let isSubmitted = false;

function showExplanation(explanation) {
    const signature = JSON.stringify(explanation);
    const selection = getSelection();
    const isSelected = !isSubmitted && !selection.isCollapsed && $('explained').contains(selection.anchorNode);
    const isShown = signature === shownExplanation && $('explained').querySelector('h3');
    const candidates = (explanation.service?.candidates ?? []).filter(candidate => returnedOf(candidate).length);
    const clusters = candidates.map(candidate => candidate.cluster);
    if (!isShown && !isSelected) {
        shownExplanation = signature;
        const title = el('h3', { tabindex: '-1' }, 'Explanation');
        patchChildren($('explained'), [title, ...explanationNodes(explanation, null)]);
        route = { location: explanation.location?.matched, clusters };
        drawMap();
    }
    if (isSubmitted) announce(`${explanation.answer.rcode}; clusters in the answer: ${clusters.join(', ') || 'none'}.`);
    isSubmitted = false;
}

/** Explains the query in the URL. `submitted`: the user has just submitted the form. */
function explainFromForm(submitted) {
    isSubmitted = submitted;
    if (!urlState.name) {
        formPoller.controller?.abort();
        shownExplanation = '';
        $('explained').replaceChildren();
        route = null;
        drawMap();
        return;
    }
    if (submitted) $('explain').scrollIntoView({ block: 'nearest' });
    formPoller.run();
}

// ---- changes

let changes = [];
let lastChange = null;
let changesShown = INITIAL_CHANGES;

const changesPoller = new Poller(REFRESH_INTERVALS.changes, async signal => {
    let response = await request('/changes', { after: lastChange ?? 0 }, signal);
    const isNew = lastChange !== null && response.last !== lastChange;
    // The server was restarted, and its numbers start at 1 again.
    if (lastChange !== null && response.last < lastChange) {
        changes = [];
        response = await request('/changes', { after: 0 }, signal);
    }
    changes = changes.concat(response.changes.map(change => ({ ...change, isNew }))).slice(-MAX_CHANGES);
    lastChange = response.last;
    showChanges();
    if (!isNew) return;
    for (const poller of [trafficPoller, servicesPoller, explanationPoller, formPoller]) poller.soon();
    if (response.changes.length === 1) announce(`Change: ${changeText(response.changes[0])}`);
    else if (response.changes.length) announce(`${plural(response.changes.length, 'change')}; the last: ${changeText(response.changes.at(-1))}`);
});

changesPoller.rejected = message => {
    $('no-changes').hidden = false;
    $('no-changes').textContent = message;
};

const changeText = change => [change.cluster, change.service, change.text].filter(Boolean).join(' ');

function showChanges() {
    const newest = changes.slice(-changesShown).reverse();
    $('no-changes').hidden = changes.length > 0;
    syncChildren($('change-list'), newest, change => String(change.number), changeItem);
    $('more-changes').hidden = changes.length <= changesShown;
}

function changeItem(change) {
    const when = el('span.when', {}, time(change.time), ` ${CHANGE_KINDS[change.kind] ?? change.kind} `);
    const node = el(change.isNew ? 'li.new' : 'li', {}, when);
    if (change.cluster) node.append(el('strong', {}, `${change.cluster} `));
    if (change.service) node.append(el('button.plain', { type: 'button', onclick: () => openService(change.service) }, change.service), ' ');
    node.append(change.text);
    return node;
}

/** Opens a service and moves the focus to it. */
function openService(key) {
    if (urlState.service !== key) {
        updateUrl({ service: key, serviceView: '', serviceType: '' }, true);
        showOpenService();
    }
    if (rowOf(key)) focusService(key);
    else servicesPoller.run().then(() => focusService(key));
}

function focusService(key) {
    const button = rowOf(key)?.querySelector('button');
    button?.scrollIntoView({ block: 'center' });
    button?.focus({ preventScroll: true });
}

// ---- user input

function filterServices(filter) {
    updateUrl({ ...filter, offset: '' });
    fillInputs();
    servicesPoller.run();
    focusSection('services');
}

function focusSection(id) {
    $(id).scrollIntoView({ block: 'start' });
    $(`${id}-title`).focus({ preventScroll: true });
}

/** Copies the state in the URL into the forms. */
function fillInputs() {
    $('search').value = urlState.search;
    selectOption($('nameState'), urlState.nameState);
    selectOption($('state'), urlState.state);
    selectOption($('cluster'), urlState.cluster);
    selectOption($('q-view'), urlState.view);
    $('q-name').value = urlState.name;
    $('q-type').value = urlState.type;
    $('q-client').value = urlState.client;
    $('q-subnet').value = urlState.subnet;
}

/** Selects an option, and adds it first if it is missing. */
function selectOption(select, value) {
    if (![...select.options].some(option => option.value === value)) select.append(el('option', { value }, value));
    select.value = value;
}

/** Moves the start of the list by `step` services. */
function turnPage(step) {
    const offset = Math.max(0, Number(urlState.offset) + step);
    updateUrl({ offset: offset ? String(offset) : '' }, true);
    servicesPoller.run().then(() => focusSection('services'));
}

let searchTimer = null;
$('search').addEventListener('input', () => {
    clearTimeout(searchTimer);
    searchTimer = setTimeout(() => {
        updateUrl({ search: $('search').value.trim(), offset: '' });
        servicesPoller.run();
    }, SEARCH_DELAY);
});
for (const id of ['nameState', 'state', 'cluster']) {
    $(id).addEventListener('change', () => {
        updateUrl({ [id]: $(id).value, offset: '' });
        servicesPoller.run();
    });
}
$('filter').addEventListener('submit', event => event.preventDefault());
$('filter').addEventListener('reset', event => {
    event.preventDefault();
    updateUrl({ search: '', nameState: '', state: '', cluster: '', offset: '' });
    fillInputs();
    servicesPoller.run();
});
$('previous').addEventListener('click', () => turnPage(-PAGE_SIZE));
$('next').addEventListener('click', () => turnPage(PAGE_SIZE));
$('question').addEventListener('submit', event => {
    event.preventDefault();
    updateUrl(
        {
            name: $('q-name').value.trim(),
            type: $('q-type').value.trim(),
            view: $('q-view').value,
            client: $('q-client').value.trim(),
            subnet: $('q-subnet').value.trim(),
        },
        true,
    );
    explainFromForm(true);
});
$('clear-question').addEventListener('click', () => {
    updateUrl({ name: '', type: '', view: '', client: '', subnet: '' }, true);
    fillInputs();
    explainFromForm(false);
    $('q-name').focus();
});
$('more-events').addEventListener('click', () => {
    eventsShown += 50;
    showEvents();
});
$('more-changes').addEventListener('click', () => {
    changesShown += 50;
    showChanges();
});
for (const link of document.querySelectorAll('[data-section]')) {
    link.addEventListener('click', event => {
        event.preventDefault();
        focusSection(link.dataset.section);
    });
}
document.addEventListener('keydown', event => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const isTyping = event.target.matches?.('input, select, textarea');
    if (event.key === '/' && !isTyping) {
        event.preventDefault();
        $('search').focus();
        $('search').select();
    } else if (event.key === 'Escape' && urlState.service && !(event.target.matches?.('input') && event.target.value)) {
        event.preventDefault();
        close();
    }
});
window.addEventListener('popstate', () => {
    const before = urlState;
    urlState = readUrl();
    fillInputs();
    if (before.service !== urlState.service) showOpenService();
    else if (urlState.service) explanationPoller.run();
    if (['name', 'type', 'view', 'client', 'subnet'].some(key => before[key] !== urlState[key])) explainFromForm(false);
    if (LIST_KEYS.some(key => before[key] !== urlState[key])) servicesPoller.run();
});

// ---- colours

const theme = $('theme');
try {
    theme.value = localStorage.getItem('signpost-theme') ?? '';
} catch {
    // Storage may be disabled. The choice is then lost with the page.
}

function applyTheme() {
    document.documentElement.dataset.theme = theme.value;
}

theme.addEventListener('change', () => {
    applyTheme();
    try {
        localStorage.setItem('signpost-theme', theme.value);
    } catch {
        // See above.
    }
});
applyTheme();

// ---- start

for (const [state, [name, meaning]] of Object.entries(STATES)) $('legend').append(el('dt', {}, badge(state, name)), el('dd', {}, meaning));
fillInputs();
new ResizeObserver(drawMap).observe($('map'));

const pollers = [statusPoller, changesPoller, trafficPoller, servicesPoller, explanationPoller, formPoller];

/** Runs the pollers that are due. */
function tick() {
    if (document.visibilityState !== 'visible') return;
    if (connection.lostSince) {
        // During an outage, one request is enough to notice its end.
        statusPoller.tick();
        showConnection();
    } else {
        for (const poller of pollers) poller.tick();
    }
}

document.addEventListener('visibilitychange', tick);
setInterval(tick, 250);
statusPoller.run().then(() => {
    // The list can arrive first, and its wording depends on the zones.
    showServices();
    if (urlState.service) explanationPoller.run();
    if (urlState.name) explainFromForm(false);
});
servicesPoller.run();
changesPoller.run();
trafficPoller.run();
