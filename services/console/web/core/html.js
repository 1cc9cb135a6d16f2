// Rendering primitives. lit-html escapes every interpolated value.
export { repeat } from "../vendor/directives/repeat.js";
export { html, nothing, render } from "../vendor/lit-html.js";

/** Redraws the header and the page after a change to state that they share. */
export const redraw = () => dispatchEvent(new Event("redraw"));

/** @param {Event} event */
export const inputOf = (event) => /** @type {HTMLInputElement} */ (event.target);

/**
 * Handles a form's submission in the page, and returns its fields.
 * @param {Event} event
 */
export function submitted(event) {
  event.preventDefault();
  return new FormData(/** @type {HTMLFormElement} */ (event.target));
}

export const darkMode = matchMedia("(prefers-color-scheme: dark)");

/**
 * Returns a colour of the theme, for drawing on a canvas.
 * @param {string} name
 */
export const colour = (name) => getComputedStyle(document.body).getPropertyValue(`--${name}`);

/** @type {Map<string, Promise<unknown>>} */
const libraries = new Map();

/**
 * Loads a vendored library that defines a global.
 * @param {string} name
 */
export function loadLibrary(name) {
  const loading =
    libraries.get(name) ??
    new Promise((onload, reject) => {
      const onerror = () => reject(new Error(`Cannot load ${name}. Check your connection.`));
      const script = document.createElement("script");
      document.head.append(Object.assign(script, { src: `/vendor/${name}.js`, onload, onerror }));
    });
  libraries.set(name, loading);
  return loading;
}
