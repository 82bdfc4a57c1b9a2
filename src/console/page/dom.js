// Builds and updates elements. Strings become text nodes, so no key or value is parsed as markup.

const SVG_TAGS = ['svg', 'path', 'line', 'text', 'rect', 'title'];

/**
 * @param {string} spec A tag, and classes after dots.
 * @param {Record<string, string | number | false | null>} attributes
 * @param {Child[]} children
 */
export function el(spec, attributes, ...children) {
  const [tag, ...classes] = spec.split('.').filter(Boolean);
  const element = SVG_TAGS.includes(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  element.classList.add(...classes);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value !== null) element.setAttribute(name, String(value));
  }
  element.append(...flat(children));
  return element;
}

/**
 * @param {Child[]} children
 * @returns {(Node | string)[]}
 */
function flat(children) {
  return children.flatMap((child) => (Array.isArray(child) ? flat(child) : child ? [child] : []));
}

/** @param {string} id */
export function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Gives an element these children. What is the same stays, and with it focus and selection.
 * @param {string} id
 * @param {Child[]} children
 */
export function show(id, ...children) {
  patch(byId(id), el('div', {}, children));
}

/**
 * @param {Element} shown
 * @param {Element} wanted
 */
function patch(shown, wanted) {
  const children = [...wanted.childNodes];
  while (shown.childNodes.length > children.length) shown.lastChild?.remove();
  children.forEach((child, index) => {
    const old = shown.childNodes[index];
    if (!old) {
      shown.append(child);
    } else if (
      old instanceof Element &&
      child instanceof Element &&
      old.tagName === child.tagName
    ) {
      for (const name of old.getAttributeNames()) {
        if (!child.hasAttribute(name)) old.removeAttribute(name);
      }
      for (const { name, value } of child.attributes) {
        if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      }
      patch(old, child);
    } else if (!old.isEqualNode(child)) {
      old.replaceWith(child);
    }
  });
}

/**
 * A table that scrolls by itself where it is too wide.
 * @param {string[]} columns Headings, each with optional classes after dots.
 * @param {Child[][]} rows
 */
export function table(columns, rows) {
  const parts = columns.map((column) => column.split('.'));
  /** @type {(tag: string, index: number) => string} */
  const spec = (tag, index) => [tag, ...parts[index].slice(1)].join('.');
  const head = parts.map(([title], index) => el(spec('th', index), { scope: 'col' }, title));
  /** @param {Child[]} row */
  const cells = (row) =>
    row.map((cell, index) => el(spec('td', index), { 'data-label': parts[index][0] }, cell));
  const body = el(
    'tbody',
    {},
    rows.map((row) => el('tr', {}, cells(row))),
  );
  return el('div.scroll', {}, el('table', {}, el('thead', {}, el('tr', {}, head)), body));
}

/**
 * A command for a shell, with a button that copies it.
 * @param {string} text
 */
export function command(text) {
  const button = el('button', { type: 'button', 'data-copy': '', 'aria-label': `Copy ${text}` });
  return el('span.command', {}, el('code', {}, text), button);
}

document.addEventListener('click', ({ target }) => {
  const code = target instanceof Element && target.closest('[data-copy]')?.previousSibling;
  if (!code) return;
  // Without TLS there is no `navigator.clipboard`. The selection also shows what was copied.
  getSelection()?.selectAllChildren(code);
  document.execCommand('copy');
});
