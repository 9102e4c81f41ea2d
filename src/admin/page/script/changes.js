// List of recent changes.

const INITIAL_CHANGES = 6;
const MAX_CHANGES = 500;

const CHANGE_KINDS = { cluster: 'Cluster', service: 'Service', health: 'Health', directive: 'Directive', configuration: 'Configuration' };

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
