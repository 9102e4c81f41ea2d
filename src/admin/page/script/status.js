// Status of the server: summaries, notices, clusters and directives.

let status = null;

const statusPoller = new Poller(REFRESH_INTERVALS.status, async signal => {
    status = await request('/status', { brief: true }, signal);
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
    if (clusterDirectives(cluster.name).some(directive => directive.phase === 'shifting')) return 'draining';
    return 'synced';
}

/** Returns the current directives for a whole cluster. */
const clusterDirectives = name =>
    status.directives.filter(directive => directive.cluster === name && !directive.service && directive.phase !== 'over');

const isOverloaded = name => status.overloads.some(overload => overload.cluster === name);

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
    if (isOverloaded(cluster.name)) nodes.push(badge('overloaded'));
    if (cluster.drained) nodes.push(badge('drained'));
    for (const directive of clusterDirectives(cluster.name)) {
        if (directive.phase === 'shifting') nodes.push(badge('draining'));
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
        voter ? count(voter.counted) : null,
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
    // With the directives and overloads in the items, a row is also rebuilt when only they change.
    const items = clusters.map(cluster => ({ ...cluster, directives: clusterDirectives(cluster.name), overloaded: isOverloaded(cluster.name) }));
    syncChildren($('cluster-table').querySelector('tbody'), items, cluster => cluster.name, clusterRow);

    const notes = clusters.flatMap(cluster => (cluster.notes ?? []).map(note => el('li', {}, `${cluster.name}: ${note}`)));
    for (const { cluster, text } of status.overloads) notes.push(el('li', {}, `${cluster}: ${text}`));
    if (status.overloadsOmitted) notes.push(el('li', {}, plural(status.overloadsOmitted, 'more overload')));
    if (status.namesWithEmptyOrder) {
        notes.push(el('li', {}, `${plural(status.namesWithEmptyOrder, 'name')} without any cluster in one of the orders; see signpost status`));
    }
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
