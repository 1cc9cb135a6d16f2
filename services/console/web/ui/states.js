// Loading, empty and error states, and brief notifications.
import { RequestError } from "../core/api.js";
import { html, nothing, render } from "../core/html.js";
import { signInPath } from "../core/navigation.js";
import { icon } from "./icons.js";

const TOAST_MS = 6000;
let toastTimer = 0;

/** @type {(title: string, text: unknown, actions?: unknown) => unknown} */
export const fullPage = (title, text, actions) => html`<div class="empty full">
  ${icon("home")}<h1>${title}</h1><p>${text}</p><div class="row">${actions}</div></div>`;

/** @type {(title: string, text: unknown, actions?: unknown) => unknown} */
export const empty = (title, text, actions) => html`<div class="empty">
  <strong>${title}</strong><p>${text}</p>${actions && html`<div class="row">${actions}</div>`}</div>`;

/** @type {(title: string, flag: string) => unknown} */
export const notEnabled = (title, flag) =>
  fullPage(title, html`An administrator can enable this page with <code>${flag}</code>.`);

// The link reloads the application, because the session may have ended since it started.
export const signInButton = () =>
  html`<a class="button primary" href=${signInPath()} target="_self">Sign in</a>`;

/** @type {(error: unknown, action?: unknown) => unknown} */
export const failure = (error, action) =>
  error
    ? html`<div class="notice bad" role="alert">${icon("alert")}
      <span>${error instanceof Error ? error.message : error}</span>
      ${error instanceof RequestError && error.status === 401 ? signInButton() : action}</div>`
    : nothing;

/**
 * Renders a resource: a placeholder while it loads, and any error above its last value.
 * @template T
 * @param {import("../core/page.js").Resource<T>} resource
 * @param {(value: T) => unknown} view
 */
export function loaded(resource, view) {
  const { value, error } = resource;
  if (value === undefined && !error) {
    return html`<div class="skeleton" role="status" aria-label="Loading"><i></i><i></i><i></i></div>`;
  }
  const retry = html`<button @click=${() => resource.reload()}>Try again</button>`;
  return html`${failure(error, retry)}${value === undefined ? nothing : view(value)}`;
}

/**
 * Explains why a page lacks the user's own data.
 * @param {Pick<import("../core/page.js").Resource<unknown>, "value" | "error" | "isLate">} own
 */
export function ownDataNotice({ value, error, isLate }) {
  if (value !== undefined || !(error || isLate)) return nothing;
  if (error instanceof RequestError && error.status === 401) return failure(error);
  return html`<p class="notice screen ${error ? "warn" : ""}" role="status">Your shortlist, notes and saved
    valuations ${error ? "are unavailable right now" : "are still loading"}, so this page does not reflect them.</p>`;
}

/** @param {unknown} message */
export function toast(message) {
  const element = /** @type {HTMLElement} */ (document.getElementById("toast"));
  render(html`<p>${message instanceof Error ? message.message : message}</p>`, element);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => render(nothing, element), TOAST_MS);
}
