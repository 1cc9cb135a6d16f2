// The box in which a page other than search takes a place or a description.
import { query } from "../core/navigation.js";
import { asChanges, NO_PLACE, understand } from "../core/understand.js";
import { SearchBox } from "./search-box.js";
import { toast } from "./states.js";

/** @type {(text: string, apply: (filters: URLSearchParams) => void) => Promise<void>} */
export const applyText = (text, apply) =>
  understand(text).then(({ filters, omitted }) => {
    apply(filters);
    if (omitted.length)
      toast(`This page cannot filter by ${omitted.join(", ")}. It shows the whole area.`);
  }, toast);

/**
 * @param {import("../core/page.js").Page} page
 * @param {(filters: URLSearchParams) => void} apply
 */
export function placeBox(page, apply) {
  const box = new SearchBox(page, {
    label: "City or ZIP",
    placeholder: "City or ZIP",
    kinds: ["city", "zip"],
    onSubmit: (text) =>
      applyText(text, (filters) => {
        box.text = "";
        if (!page.signal.aborted) apply(filters);
      }),
  });
  return box;
}

/**
 * Adds another city or ZIP to those of its kind, and replaces any other place.
 * @type {(update: import("./controls.js").Update) => (filters: URLSearchParams) => void}
 */
export const addingPlaces = (update) => (filters) => {
  const kinds = ["zip", "city"].filter((name) => filters.has(name));
  for (const name of kinds)
    for (const old of query().getAll(name)) if (!filters.has(name, old)) filters.append(name, old);
  update({ ...(kinds.length ? NO_PLACE : {}), ...asChanges(filters) });
};
