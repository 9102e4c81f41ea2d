// Details of the open service, inside its row of the list.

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
