// Share of the answers by cluster, and the history of failovers.

const INITIAL_EVENTS = 4;
const HISTORY_HOURS = 24;
/** Lengths of the plot's time axis in seconds. The plot uses the shortest one that covers the data of the last hour. */
const PLOT_SPANS = [300, 600, 1200, 1800, 3600];
const MAX_PLOT_COLUMNS = 60;
/** Period of the percentages beside the plot, in seconds. */
const CURRENT_PERIOD = 60;

let traffic = null;
let events = [];
let eventsShown = INITIAL_EVENTS;

const trafficPoller = new Poller(REFRESH_INTERVALS.traffic, async signal => {
    const lastEvent = events.at(-1);
    // The events come first, so that none is later than the end of the time axis.
    ({ events } = await request('/history', { since: `${HISTORY_HOURS}h` }, signal));
    if (traffic) announceNewEvent(lastEvent);
    traffic = await request('/traffic', {}, signal);
    showEvents();
    drawTraffic();
});
trafficPoller.rejected = message => {
    $('no-events').textContent = message;
};

const sum = numbers => numbers.reduce((total, n) => total + n, 0);
const secondOf = event => Math.floor(Date.parse(event.time) / 1000);

function eventState(event) {
    if (event.isRecovery) return 'healthy';
    return event.overload ? 'overloaded' : 'down';
}

/** Tells screen readers of the newest event, unless it is the `known` one. */
function announceNewEvent(known) {
    const event = events.at(-1);
    if (event && event.time !== known?.time) announce(`${event.cluster} ${event.text}`);
}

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
