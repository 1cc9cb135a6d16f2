// The homes selected for comparison, which the browser's tabs share.
import { redraw } from "./html.js";

export const COMPARED_MAX = 5;
const KEY = "compared";

/** @returns {string[]} */
function stored() {
  try {
    return JSON.parse(localStorage.getItem(KEY) ?? "[]").map(String);
  } catch {
    return [];
  }
}

export let compared = stored();

/** @param {string[]} ids */
export function setCompared(ids) {
  compared = ids;
  try {
    localStorage.setItem(KEY, JSON.stringify(ids));
  } catch {
    // If the browser blocks storage, the selection lasts until the tab closes.
  }
  redraw();
}

export const comparePath = (ids = compared) =>
  ids.length ? `/compare?ids=${ids.map(encodeURIComponent)}` : "/compare";

addEventListener("storage", () => {
  compared = stored();
  redraw();
});
