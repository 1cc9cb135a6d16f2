// The box in which a page other than search takes a place or a description.
import { understand } from "../core/understand.js";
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
