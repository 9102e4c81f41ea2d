// State of the page in the URL, so that it can be bookmarked and shared.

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
