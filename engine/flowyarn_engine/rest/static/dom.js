// A minimal virtual DOM: element descriptions, and patching of the real DOM to match them.
//
// Strings become text nodes and attributes are set by name, so nothing is ever parsed as HTML.
// Nodes are reused between renders, which preserves focus, selection and scroll position.

const SVG = "http://www.w3.org/2000/svg";
const PROPERTIES = new Set(["value", "checked", "disabled", "open", "selected"]);

/** Describe an element. Children may be nested arrays. Null, undefined and false are skipped. */
export function h(tag, props, ...children) {
  return { tag, props: props ?? {}, children: flatten(children) };
}

function flatten(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}

/** Update the children of `parent` to match the descriptions. */
export function draw(parent, ...descriptions) {
  const children = flatten(descriptions);
  const keyed = new Map();
  const unkeyed = [];
  for (const node of parent.childNodes) {
    const key = node.flowProps?.key;
    if (key !== undefined) keyed.set(key, node);
    else unkeyed.push(node);
  }
  const usedNodes = new Set();
  children.forEach((child, position) => {
    const key = child.props?.key;
    const index = unkeyed.findIndex((node) => matches(node, child));
    let node;
    if (key !== undefined) node = matches(keyed.get(key), child) ? keyed.get(key) : undefined;
    else if (index >= 0) [node] = unkeyed.splice(index, 1);
    node = node === undefined ? create(child, parent) : node;
    update(node, child);
    usedNodes.add(node);
    if (parent.childNodes[position] !== node) parent.insertBefore(node, parent.childNodes[position] ?? null);
  });
  for (const node of [...parent.childNodes]) if (!usedNodes.has(node)) node.remove();
}

function matches(node, child) {
  if (node === undefined) return false;
  if (child.tag === undefined) return node.nodeType === Node.TEXT_NODE;
  return node.localName === child.tag;
}

function create(child, parent) {
  if (child.tag === undefined) return document.createTextNode("");
  const svg = child.tag === "svg" || (parent.namespaceURI === SVG && parent.localName !== "foreignObject");
  const node = svg ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
  child.props.mount?.(node);
  return node;
}

function update(node, child) {
  if (child.tag === undefined) {
    const text = String(child);
    if (node.nodeValue !== text) node.nodeValue = text;
    return;
  }
  const oldProps = node.flowProps ?? {};
  for (const name of Object.keys(oldProps)) if (!(name in child.props)) set(node, name, null);
  for (const [name, value] of Object.entries(child.props)) {
    if (oldProps[name] !== value) set(node, name, value);
  }
  node.flowProps = child.props;
  if (child.props.mount === undefined) draw(node, child.children);
}

function set(node, name, value) {
  if (name === "key" || name === "mount") return;
  if (name.startsWith("on")) node[name] = value;
  else if (name === "width%") node.style.width = value === null ? "" : `${value}%`;
  else if (PROPERTIES.has(name)) node[name] = value ?? false;
  else if (value === null || value === undefined || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? "" : value);
}
