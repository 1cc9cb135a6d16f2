// What the pages of a region and of one ZIP have in common.
import { change } from "../core/format.js";
import { query } from "../core/navigation.js";
import { select } from "./controls.js";

const HOME_TYPES = Object.entries({
  "": "All home types",
  house: "Houses",
  townhouse: "Townhouses",
  condominium: "Condominiums",
  multi_unit: "Two to four units",
  manufactured: "Manufactured",
});

/** @param {import("./controls.js").Update} update */
export const homeTypeMenu = (update) =>
  select("Home type", HOME_TYPES, query().get("home_type"), (type) =>
    update({ home_type: type || null, stage: null, offset: null }),
  );

/** Returns the chosen home type as the end of a query string. */
export function homeTypeParameter() {
  const type = query().get("home_type");
  return type ? `&home_type=${encodeURIComponent(type)}` : "";
}

/** @param {RankedPlace["annual_change_interval"]} range */
export const changeRange = (range) =>
  range
    ? `${change(range.p10)} to ${change(range.p90)}${range.borrowed ? ", wider area" : ""}`
    : "";
