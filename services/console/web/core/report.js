// The choices of a report. Its URL holds the author's costs only while the offer is included.
import { tabStorage } from "./storage.js";
import { TERMS } from "./terms.js";

export const SECTIONS = {
  photos: "Photos",
  map: "Map",
  comparables: "Comparables",
  competitors: "Competing homes",
  repair: "Value after repair",
  offer: "My costs, profit and maximum offer",
};
export const AUTHOR_CHARS_MAX = 100;

/** @param {URLSearchParams} choices */
export const sectionsOf = (choices) =>
  (choices.get("sections") ?? "photos,map,comparables,competitors").split(",");

/**
 * Returns all that the reader of a report receives.
 * @type {(edits: URLSearchParams, sections: string[], author: Maybe<string>) => URLSearchParams}
 */
export const reportQuery = (edits, sections, author) => {
  const kept = [...edits].filter(([name]) => sections.includes("offer") || !TERMS.includes(name));
  const choices = new URLSearchParams(kept);
  choices.set("sections", sections.join());
  if (author) choices.set("by", author.slice(0, AUTHOR_CHARS_MAX));
  return choices;
};

/** @type {(id: string, terms: URLSearchParams) => void} Passes unsaved terms to a report. */
export const holdTerms = (id, terms) => tabStorage.set(`terms-${id}`, `${terms}`);

/** @param {string} id */
export const heldTerms = (id) => tabStorage.get(`terms-${id}`);
