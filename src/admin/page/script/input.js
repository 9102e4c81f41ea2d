// Handlers for forms, buttons, keys and the back button.

/** Time between the last keystroke and the search, in milliseconds. */
const SEARCH_DELAY = 120;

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
