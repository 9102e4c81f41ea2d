// Creation and update of elements.
//
// All data from the server is inserted as text, never as markup, because clusters control names and reasons.

const $ = id => document.getElementById(id);

/** Creates an element. Children that are `null`, `undefined` or `false` are skipped, strings become text. */
function el(tag, attributes, ...children) {
    const [name, ...classes] = tag.split('.');
    const node = document.createElement(name);
    if (classes.length) node.className = classes.join(' ');
    for (const [key, value] of Object.entries(attributes ?? {})) {
        if (key.startsWith('on')) node.addEventListener(key.slice(2), value);
        else if (value === true) node.setAttribute(key, '');
        else if (value !== null && value !== undefined && value !== false) node.setAttribute(key, value);
    }
    node.append(...children.flat().filter(child => child !== null && child !== undefined && child !== false));
    return node;
}

function svg(tag, attributes, ...children) {
    const node = document.createElementNS('http://www.w3.org/2000/svg', tag);
    for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
    node.append(...children);
    return node;
}

/** Items that the nodes of lists were built from, as JSON. */
const signatures = new WeakMap();

/** Updates the children of `parent` to match `items`, and rebuilds only those whose item changed. `build` gets the previous node,
 * which it may reuse. */
function syncChildren(parent, items, key, build) {
    const before = new Map([...parent.children].map(node => [node.dataset.key, node]));
    for (const [index, item] of items.entries()) {
        const name = key(item);
        const signature = JSON.stringify(item);
        let node = before.get(name);
        before.delete(name);
        if (!node || signatures.get(node) !== signature) {
            const built = build(item, node);
            built.dataset.key = name;
            signatures.set(built, signature);
            if (node && node !== built) node.replaceWith(built);
            node = built;
        }
        if (parent.children[index] !== node) parent.insertBefore(node, parent.children[index] ?? null);
    }
    for (const node of before.values()) node.remove();
}

/** Replaces the children of `parent` from index `from` on. Equal nodes stay, and with them selection and focus. */
function patchChildren(parent, nodes, from = 0) {
    const before = [...parent.childNodes];
    for (let index = from; index < nodes.length; index++) {
        if (!before[index]) parent.append(nodes[index]);
        else if (!before[index].isEqualNode(nodes[index])) before[index].replaceWith(nodes[index]);
    }
    for (const node of before.slice(nodes.length)) node.remove();
}

const isEmptyCell = cell => cell === null || cell === '';

/** Creates a table without its empty columns. It has explicit roles, because `display: block` on narrow screens removes the implicit ones. */
function table(caption, allColumns, allRows) {
    const isUsed = allColumns.map((_, n) => n === 0 || allRows.length === 0 || allRows.some(cells => !isEmptyCell(cells[n])));
    const columns = allColumns.filter((_, n) => isUsed[n]);
    const rows = allRows.map(cells =>
        row(
            columns,
            cells.filter((_, n) => isUsed[n]),
        ),
    );
    const headers = columns.map(text => el('th', { scope: 'col', role: 'columnheader' }, text));
    const head = el('thead', { role: 'rowgroup' }, el('tr', { role: 'row' }, headers));
    const body = el('tbody', { role: 'rowgroup' }, rows);
    return el('table.cards', { role: 'table' }, el('caption', {}, caption), head, body);
}

/** Creates a table row. The first cell is its header. A cell is text, a node, a list of both, or `null`. */
function row(columns, cells) {
    const nodes = cells.map((cell, n) => (n === 0 ? el('th', { scope: 'row', role: 'rowheader' }, cell) : dataCell(columns[n], cell)));
    return el('tr', { role: 'row' }, nodes);
}

function dataCell(column, cell) {
    const content = Array.isArray(cell) ? el('div', {}, cell) : cell;
    return el(isEmptyCell(cell) ? 'td.none' : 'td', { role: 'cell', 'data-head': column }, content);
}

/** Creates a list with one item for each of `contents`. */
function bulletList(tag, contents) {
    const items = contents.map(content => el('li', {}, content));
    return el(tag, {}, items);
}

/** Creates a description list from `[name, value]` pairs. Those without a value are omitted. */
function pairs(list) {
    const node = el('dl.pairs');
    for (const [name, value] of list) {
        if (value) node.append(el('dt', {}, name), el('dd', {}, value));
    }
    return node;
}

/** Updates the options of a select element if they changed. A selected option stays, even if it no longer exists. */
function options(select, list, chosen) {
    const all = list.some(([value]) => value === chosen) ? list : [...list, [chosen, chosen]];
    const signature = JSON.stringify(all);
    if (select.dataset.signature !== signature) {
        select.dataset.signature = signature;
        select.replaceChildren(...all.map(([value, text]) => el('option', { value }, text)));
    }
    if (select.value !== chosen && document.activeElement !== select) select.value = chosen;
}
