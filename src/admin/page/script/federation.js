// Status of the federation control plane.

/** Shows the clusters and objects of the federation control plane, if the configuration has its address. */
function showFederation(federation) {
    $('federation').hidden = !federation;
    if (!federation) return;
    const box = $('federation-status');
    if (!federation.reported) {
        patchChildren(box, [el('p', {}, `Status unavailable: ${federation.unavailable}`)]);
        return;
    }
    const { status: reported, moreObjects, moreNamespaces } = federation.reported;
    const members = reported.clusters.map(memberCells);
    const namespaces = reported.namespaces.map(namespaceCells);
    const objects = reported.objects.map(federatedObjectCells);

    const nodes = [];
    if (reported.paused) nodes.push(el('p', {}, `Paused: ${reported.paused}`));
    nodes.push(table('Members of the federation', ['Cluster', 'State', 'Objects', 'Waiting', 'Orphans'], members));
    if (namespaces.length > 0) nodes.push(table('Namespaces', ['Namespace', 'Survives a cluster loss', 'Reason'], namespaces));
    if (moreNamespaces > 0) nodes.push(el('p.hint', {}, `And ${plural(moreNamespaces, 'more namespace')}.`));
    nodes.push(table('Federated objects, those with problems first', ['Object', 'Synced clusters', 'Other clusters'], objects));
    if (moreObjects > 0) nodes.push(el('p.hint', {}, `And ${plural(moreObjects, 'more object')}.`));
    patchChildren(box, nodes);
}

function memberCells(cluster) {
    const { name, objects, queued, orphans } = cluster;
    return [name, memberState(cluster), count(objects), queued ? count(queued) : null, orphans ? count(orphans) : null];
}

function memberState(cluster) {
    if (cluster.isDead) return 'dead';
    if (!cluster.isReachable) return 'unreachable';
    return cluster.isSynced ? 'synced' : 'not synced';
}

const namespaceCells = ({ name, survives, reason }) => [name, survives === 'afterMove' ? 'after a move' : survives, reason];

function federatedObjectCells({ kind, namespace, name, clusters }) {
    const objectName = namespace ? `${namespace}/${name}` : name;
    const others = clusters.filter(([, state]) => state !== 'synced').map(([cluster, state]) => `${cluster}: ${state}`);
    const synced = clusters.length - others.length;
    return [`${kind} ${objectName}`, synced || null, others.join('; ')];
}
