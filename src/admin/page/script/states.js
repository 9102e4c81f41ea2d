// States of services and clusters, with their symbols and badges.

/** Name and meaning of each state of a service or a cluster. */
const STATES = {
    serving: ['serving', 'All clusters that should get the traffic of the name work.'],
    failed_over: ['failed over', 'A cluster that would get traffic has failed or is drained, and another one has taken over.'],
    down: ['down', 'A name has no working cluster for some or all of its clients. In one cluster: all external addresses failed their probes.'],
    notReady: ['not ready', 'No endpoint is ready, the gateway of a host name is not ready, or there is no address.'],
    suspect: ['suspect', 'Some external addresses are down or reported down, or most services of the cluster became unready at once.'],
    overloaded: ['overloaded', 'The cluster passes clients on to clusters that have room, if there are any.'],
    drained: ['drained', 'Omitted from answers because of a directive.'],
    draining: ['draining', 'A gradual drain has moved a part of the answers to other clusters.'],
    healthy: ['healthy', 'Included in answers.'],
    withheld: ['withheld', 'The configuration does not allow the addresses of the load balancer to be published.'],
    rejected: ['rejected', 'A route claims the host name, but the claim is not allowed or the route has no Gateway.'],
    notExported: ['not exported', 'The cluster has the service but does not export it, or the host name is in no zone.'],
    fromSnapshot: ['from snapshot', 'Restored from disk at the start, and not yet confirmed by the API server.'],
    unresponsive: ['unresponsive', 'The API server has sent nothing for 60 s. The last known addresses stay in the answers, last in their bands.'],
    failing: ['failing', 'Some probed addresses of the cluster are suspect or down.'],
    failed: ['failed', 'No probed address of the cluster works.'],
    notSynced: [
        'not synced',
        'No data yet. Names that only this cluster could have are answered with SERVFAIL, and with NXDOMAIN if this takes longer.',
    ],
    synced: ['synced', 'All objects were read, and changes are watched.'],
};

/** States with a symbol of their own in body.html. */
const SYMBOLS = ['healthy', 'down', 'notReady', 'suspect', 'overloaded', 'drained', 'draining', 'notExported', 'fromSnapshot', 'client'];
const SHARED_SYMBOLS = {
    serving: 'healthy',
    failed_over: 'failedOver',
    withheld: 'notExported',
    rejected: 'notExported',
    notSynced: 'down',
    failing: 'suspect',
    failed: 'down',
    synced: 'healthy',
    unresponsive: 'fromSnapshot',
};
const symbolOf = state => SHARED_SYMBOLS[state] ?? (SYMBOLS.includes(state) ? state : 'unknown');
const mark = state => svg('svg', { class: 'mark', 'aria-hidden': 'true' }, svg('use', { href: `#m-${symbolOf(state)}` }));
const stateName = state => STATES[state]?.[0] ?? String(state);
const badge = (state, text) => el(`span.state.s-${symbolOf(state)}`, { title: STATES[state]?.[1] }, mark(state), text ?? stateName(state));
