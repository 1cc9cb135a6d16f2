// The panel of the operations page that says what happened to a listing.
import { request } from "../core/api.js";
import { capitalize } from "../core/format.js";
import { html, nothing, submitted } from "../core/html.js";
import { badge, panel } from "./layout.js";
import { loaded } from "./states.js";

/** @typedef {{state: string, sentences: string[], services: {sentence: string}[]}} Explanation */

/** @type {Record<string, string>} */
const TONES = { live: "good", suspect: "warn", quarantined: "bad" };

/** @param {Explanation} explanation */
const result = ({ state, sentences, services }) =>
  html`<p>${badge(capitalize(state), TONES[state])}</p>
    ${sentences.map((sentence) => html`<p>${sentence}</p>`)}
    ${services.map(({ sentence }) => html`<p>${capitalize(sentence)}</p>`)}`;

/**
 * Returns the panel's view.
 * @param {import("../core/page.js").Page} page
 */
export function explainPanel(page) {
  let id = "";
  /** @type {import("../core/page.js").Resource<Explanation> | undefined} */
  let explanation;
  /** @type {(signal: AbortSignal) => Promise<Explanation>} */
  const read = (signal) => request(`/api/operations/explain/${encodeURIComponent(id)}`, { signal });
  /** @param {Event} event */
  const submit = (event) => {
    id = String(submitted(event).get("listing")).trim();
    if (explanation) explanation.reload();
    else explanation = page.load(read);
    page.draw();
  };
  return () =>
    panel(
      "Explain a listing",
      html`<form class="actions" @submit=${submit}>
        <input name="listing" aria-label="Listing ID" placeholder="Listing ID" pattern=".*\\S.*" required>
        <button>Explain</button></form>
      <div class="explanation" aria-live="polite">${explanation ? loaded(explanation, result) : nothing}</div>`,
    );
}
