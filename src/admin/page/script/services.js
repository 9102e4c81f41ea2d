// List of services and host names.

const PAGE_SIZE = matchMedia('(max-width: 40rem)').matches ? 30 : 100;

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
    if (backend.load !== null && backend.load !== undefined) notes.push(`load ${backend.load.toFixed(2)}`);
    if (backend.passesPercent > 0) notes.push(`passes ${backend.passesPercent} % on`);
    if (backend.drainingPercent > 0 && backend.state !== 'drained') notes.push(`${backend.drainingPercent} % drained`);
    if (backend.step && !['working', backend.state].includes(backend.step)) notes.push(backend.step.replace('reserve', 'in reserve'));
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
