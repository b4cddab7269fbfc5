// Builds elements. A string always becomes text, so no name and no content can add markup.

/** @typedef {Node | string | number | false | null | undefined | Children} Child Absent children are left out. */
/** @typedef {Child[]} Children */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => unknown)>} Attributes */

const FOCUSABLE = 'a, button, input, select, textarea, [tabindex]';

/**
 * An element. An attribute such as `onclick` takes a listener, and `false` leaves an attribute out.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} attributes
 * @param {Children} children
 */
export const h = (tag, attributes = {}, ...children) => filled(document.createElement(tag), attributes, children);

/** @param {string} tag @param {Attributes} attributes @param {Children} children */
export const svg = (tag, attributes, ...children) =>
  filled(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/**
 * Replaces the children of an element, unless the new ones look the same. So a refresh keeps a selection of text.
 * @param {Element} parent
 * @param {Children} children
 */
export function update(parent, ...children) {
  const next = filled(/** @type {Element} */ (parent.cloneNode()), {}, children);
  if (!next.isEqualNode(parent)) replace(parent, [...next.childNodes]);
}

/**
 * Replaces the children of an element. The keyboard's focus goes to the new control of the same name.
 * @param {Element} parent
 * @param {Children} children
 */
export function replace(parent, ...children) {
  const controls = () => /** @type {HTMLElement[]} */ ([...parent.querySelectorAll(FOCUSABLE)]);
  /** @param {Element} control */
  const nameOf = control => control.ariaLabel ?? control.textContent;
  const focused = controls().find(control => control === document.activeElement);
  parent.replaceChildren();
  append(parent, children);
  if (focused)
    controls()
      .find(control => nameOf(control) === nameOf(focused))
      ?.focus();
}

/**
 * Lets the browser save the content of a URL.
 * @param {string} href
 * @param {string} file
 */
export const save = (href, file) => h('a', { href, download: file }).click();

/** @template {Element} E @param {E} element @param {Attributes} attributes @param {Children} children */
function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name.slice('on'.length), value);
    else if (isPresent(value)) element.setAttribute(name, value === true ? '' : String(value));
  }
  append(element, children);
  return element;
}

/** @param {Element} element @param {Child} child */
function append(element, child) {
  if (Array.isArray(child)) child.forEach(each => append(element, each));
  else if (isPresent(child)) element.append(child instanceof Node ? child : String(child));
}

/** @param {unknown} value */
const isPresent = value => value !== false && value !== null && value !== undefined;
