// Explanation of an answer, for the open service and for the explain form.

/** Reasons for an answer without a service, by RCODE. Other answers come from the zone file. */
const MISSING_SERVICE = {
    NXDOMAIN: 'none: the name does not exist in this view',
    SERVFAIL: 'unknown: a cluster that may have it is not synced',
};
const CANDIDATE_COLUMNS = ['Cluster', 'Band', 'Distance', 'Weight', 'Load', 'Passes', 'Ready', 'Addresses', 'Reason'];
const MAX_LOAD = 2;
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
    if (loads?.length) nodes.push(el('h4', {}, 'Load'), bulletList('ul.loads', loads.map(loadText)));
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
    const passes = `${candidate.passesPercent} %`;
    const returned = returnedOf(candidate);
    const targets = targetsOf(candidate).map(target => targetItem(target, returned.includes(target)));
    return [
        el('strong', {}, candidate.cluster),
        candidate.band === null ? 'none' : String(candidate.band),
        distanceText(candidate),
        String(candidate.weight),
        loadCell(load),
        candidate.overloaded ? [passes, ' ', badge('overloaded')] : passes,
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

function locationText({ address, addressSource, privateSubnet, matched, scope }) {
    const text = matched
        ? `${matched.milliseconds ? 'measured' : regionText(matched)} (${addressSource} ${address} is in ${matched.prefix}, from ${matched.source})`
        : `unknown (${addressSource} ${address})`;
    const replaced = privateSubnet ? `, in place of the private client subnet ${privateSubnet}` : '';
    return `${text}${replaced}${scope === null ? '' : `, scope /${scope}`}`;
}

function loadCell(load) {
    if (load === null || load === undefined) return null;
    const bar = el('span');
    bar.style.width = `${Math.round(100 * (load / MAX_LOAD))}%`;
    return [`${load.toFixed(2)} `, el('span.meter', { 'aria-hidden': 'true' }, bar)];
}

function originText({ cluster, origin: { routes, gateways, services } }) {
    // An annotated Service is its own backend.
    return `${cluster}: ${[...new Set([...routes, ...gateways, ...services.map(key => `Service ${key}`)])].join(', ')}`;
}

function loadText({ cluster, service, load, basis, expiresSeconds }) {
    const subject = service ?? 'the whole cluster';
    if (load === null) return `${cluster}: none for ${subject}: ${basis}`;
    return `${cluster}: ${load.toFixed(2)} for ${subject}, ${basis}${expiresSeconds === null ? '' : `, expires in ${age(expiresSeconds)}`}`;
}

function voteText({ cluster, vote, ballotAgeSeconds }) {
    if (cluster === null) return `this instance: ${vote}`;
    return ballotAgeSeconds === null ? `${cluster}: ${vote}, no ballot` : `${cluster}: ${vote}, ${age(ballotAgeSeconds)} ago`;
}
