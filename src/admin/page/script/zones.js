// Zones and views, as the status reports them.

/** Returns the clusters whose internal view a listener serves. */
function clustersWithView() {
    const views = status.listeners.map(listener => listener.view);
    const all = views.includes('by source address') || views.includes('by certificate');
    return status.clusters.map(cluster => cluster.name).filter(name => all || views.includes(`internal to ${name}`));
}

/** Returns the views from which the open service can be queried. Zones of the schema mcs refuse clients outside of all clusters. */
function availableViews() {
    const inside = clustersWithView().map(name => [name, `inside ${name}`]);
    const isOnlyForClusters = !isHost(urlState.service) && serviceZone().startsWith('svc.');
    return isOnlyForClusters && inside.length ? inside : [['', 'outside'], ...inside];
}

/** Returns the name of a zone without the final dot. */
const zoneName = zone => zone.name.replace(/\.$/, '');

/** Returns the part of service names after `SERVICE.NAMESPACE.`, for the first zone with services. */
function serviceZone() {
    const zone = status?.zones.find(zone => zone.schema === 'federation') ?? status?.zones.find(zone => zone.schema === 'mcs');
    if (!zone) return '';
    return zone.schema === 'mcs' ? `svc.${zoneName(zone)}` : zoneName(zone);
}

/** Returns the names of the zones with the schema hosts. */
const hostZones = () => (status?.zones ?? []).filter(zone => zone.schema === 'hosts').map(zoneName);
