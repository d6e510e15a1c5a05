// Builds and updates elements. Strings always become text nodes, because names, reasons and console output are untrusted.

export const $ = (id) => document.getElementById(id);

const HANDLERS = ['onclick', 'oninput', 'onsubmit'];

const nodes = (kids) => kids.flat(Infinity).filter((kid) => kid || kid === 0)
  .map((kid) => (kid instanceof Node ? kid : document.createTextNode(kid)));

export function h(tag, attributes, ...kids) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value == null) continue;
    if (HANDLERS.includes(name)) element[name] = value;
    // The content security policy allows `setProperty`, but forbids the `style` attribute.
    else if (name.startsWith('--')) element.style.setProperty(name, value);
    else if (name.startsWith('aria-') || typeof value !== 'boolean') element.setAttribute(name, value);
    else element.toggleAttribute(name, value);
  }
  element.append(...nodes(kids));
  return element;
}

export function icon(name, tone = '') {
  const [svg, use] = ['svg', 'use'].map((tag) => document.createElementNS('http://www.w3.org/2000/svg', tag));
  svg.setAttribute('class', `i ${tone}`);
  svg.setAttribute('aria-hidden', 'true');
  use.setAttribute('href', `#i-${name}`);
  svg.append(use);
  return svg;
}

/** Sets an element's children. Only differences are applied, which preserves focus, scroll position and typed text. */
export function show(parent, ...kids) {
  const wanted = nodes(kids);
  const present = [...parent.childNodes];
  present.slice(wanted.length).forEach((node) => node.remove());
  wanted.forEach((node, at) => (present[at] ? update(present[at], node) : parent.append(node)));
}

function update(old, node) {
  if (old.nodeName !== node.nodeName || old.id !== node.id) {
    old.replaceWith(node);
  } else if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== node.data) old.data = node.data;
  } else {
    for (const name of new Set([...old.getAttributeNames(), ...node.getAttributeNames()])) {
      const value = node.getAttribute(name);
      if (name === 'open' || old.getAttribute(name) === value) continue;
      if (name === 'style') old.style.cssText = node.style.cssText;
      else if (value === null) old.removeAttribute(name);
      else old.setAttribute(name, value);
    }
    for (const name of HANDLERS) old[name] = node[name];
    show(old, [...node.childNodes]);
  }
}
