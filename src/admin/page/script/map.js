// World map with the clusters, and with the client of the explain form.

/** Client location and returned clusters of the explanation in the form, or `null`. */
let route = null;
/** Latitudes of the upper and lower edge. */
const MAP_LATITUDES = { top: 84, bottom: -57 };

const hasCoordinates = place => Number.isFinite(place?.latitude) && Number.isFinite(place?.longitude);
/** Returns `[x, y]` of a place. `scale` is the number of pixels per degree. */
const mapPoint = ({ latitude, longitude }, scale) => [(longitude + 180) * scale, (MAP_LATITUDES.top - latitude) * scale];

function drawMap() {
    if (!status) return;
    const map = $('map');
    const width = map.clientWidth || 360;
    const scale = width / 360;
    const height = (MAP_LATITUDES.top - MAP_LATITUDES.bottom) * scale;
    const shown = status.clusters.map(cluster => [cluster.name, clusterState(cluster), cluster.latitude, cluster.longitude]);
    const signature = JSON.stringify([width, route, shown]);
    if (map.dataset.signature === signature) return;
    map.dataset.signature = signature;

    map.setAttribute('viewBox', `0 0 ${width} ${height}`);
    // The coastlines are in half degrees from 180° west and 90° north.
    $('land').setAttribute('transform', `translate(0 ${-(90 - MAP_LATITUDES.top) * scale}) scale(${scale / 2})`);

    const located = status.clusters.filter(hasCoordinates);
    const clusters = located.map(cluster => ({ name: cluster.name, state: clusterState(cluster), at: mapPoint(cluster, scale) }));
    const client = hasCoordinates(route?.location) ? { name: 'client', state: 'client', at: mapPoint(route.location, scale) } : null;
    const marks = client ? [client, ...clusters] : clusters;
    separateMarks(marks);
    // The client comes last, so that it is drawn over a cluster at the same place.
    $('marks').replaceChildren(...markNodes(marks, width, height).reverse());
    $('routes').replaceChildren(...(client ? routes(client, clusters, width) : []));

    const unlocated = status.clusters.filter(cluster => !hasCoordinates(cluster)).map(cluster => cluster.name);
    const parts = [located.length ? 'Locations of the clusters, as in the table.' : 'No cluster has a known location.'];
    if (located.length && unlocated.length) parts.push(`Not on the map, because the coordinates are unknown: ${unlocated.join(', ')}.`);
    if (client)
        parts.push(`The client of the explanation is in ${route.location.region || 'a known place'}; the thick line leads to the first cluster.`);
    $('map-text').textContent = parts.join(' ');
}

/** Moves marks at the same place next to each other. */
function separateMarks(marks) {
    const taken = [];
    for (const mark of marks) {
        while (taken.some(([x, y]) => Math.hypot(x - mark.at[0], y - mark.at[1]) < 14)) mark.at = [mark.at[0] + 16, mark.at[1]];
        taken.push(mark.at);
    }
}

/** Creates the marks, with names where there is room. The title of each mark has its name, too. */
function markNodes(marks, width, height) {
    // Areas that a further name must not cover.
    const taken = marks.map(({ at: [x, y] }) => ({ left: x - 9, top: y - 9, right: x + 9, bottom: y + 9 }));
    const nodes = [];
    for (const { name, state, at } of marks) {
        const [x, y] = at;
        const group = svg(
            'g',
            { class: `s-${symbolOf(state)}` },
            svg('title', {}, `${name}: ${stateName(state)}`),
            svg('circle', { class: 'halo', cx: x, cy: y, r: 9.5 }),
            svg('use', { href: `#m-${symbolOf(state)}`, x: x - 8, y: y - 8, width: 16, height: 16 }),
        );
        const text = name.length > 24 ? `${name.slice(0, 23)}…` : name;
        const label = labelPlaces(text, x, y).find(({ box }) => isOnMap(box, width, height) && !taken.some(other => overlaps(box, other)));
        if (label) {
            taken.push(label.box);
            group.append(svg('text', { x: label.x, y: label.y, 'text-anchor': label.anchor }, text));
        }
        nodes.push(group);
    }
    return nodes;
}

/** Returns the possible places for the name of a mark, the best first. Each has the estimated `box` that `text` would cover. */
function labelPlaces(text, markX, markY) {
    const width = text.length * 6.8;
    const widthBeforeAnchor = { start: 0, middle: width / 2, end: width };
    const places = [
        [markX + 11, markY + 4, 'start'],
        [markX - 11, markY + 4, 'end'],
        [markX, markY - 13, 'middle'],
        [markX, markY + 21, 'middle'],
        [markX + 11, markY + 18, 'start'],
        [markX + 11, markY - 10, 'start'],
    ];
    return places.map(([x, y, anchor]) => {
        const left = x - widthBeforeAnchor[anchor];
        return { x, y, anchor, box: { left, top: y - 11, right: left + width, bottom: y + 3 } };
    });
}

const isOnMap = (box, width, height) => box.left >= 0 && box.top >= 0 && box.right <= width && box.bottom <= height;
const overlaps = (a, b) => a.left <= b.right && b.left <= a.right && a.top <= b.bottom && b.top <= a.bottom;

/** Creates lines from the client to the returned clusters, the short way around the world. */
function routes(client, clusters, width) {
    const lines = [];
    for (const [rank, name] of route.clusters.entries()) {
        const cluster = clusters.find(cluster => cluster.name === name);
        if (!cluster) continue;
        const [x1, y1] = client.at;
        const [x2, y2] = cluster.at;
        const line = { class: rank === 0 ? 'first' : 'later', x1, y1, x2, y2 };
        if (Math.abs(x2 - x1) <= width / 2) {
            lines.push(svg('line', line));
        } else {
            // One line leaves the map at one edge, and another one enters it at the opposite edge.
            const shift = x2 > x1 ? width : -width;
            lines.push(svg('line', { ...line, x2: x2 - shift }), svg('line', { ...line, x1: x1 + shift }));
        }
    }
    return lines;
}
