// Form that explains the answer for one client.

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
