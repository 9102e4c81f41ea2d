// Start of the page, and the timer that runs the pollers.

for (const [state, [name, meaning]] of Object.entries(STATES)) $('legend').append(el('dt', {}, badge(state, name)), el('dd', {}, meaning));
fillInputs();
new ResizeObserver(drawMap).observe($('map'));

const pollers = [statusPoller, trafficPoller, servicesPoller, explanationPoller, formPoller];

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
trafficPoller.run();
