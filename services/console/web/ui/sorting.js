// Tables that the `sort` parameter orders. A leading minus sign means descending.
import { html, nothing } from "../core/html.js";
import { select } from "./controls.js";

/**
 * Orders rows by a numeric field. Rows without it come last, and ties keep their order.
 * @template T
 * @param {T[]} rows
 * @param {string} sort
 */
export function sorted(rows, sort) {
  /** @param {T} row */
  const key = (row) => {
    const value = row[/** @type {keyof T} */ (sort.replace("-", ""))];
    return typeof value === "number" ? value * (sort[0] === "-" ? -1 : 1) : Number.MAX_VALUE;
  };
  return rows.toSorted((a, b) => key(a) - key(b));
}

/** @param {string} sort */
const reversed = (sort) => (sort[0] === "-" ? sort.slice(1) : `-${sort}`);

/**
 * Returns the headings of a table, and a menu for phones, which do not show them.
 * @param {Record<string, string>} sorts The first order of each sortable column, by its name.
 * @param {string} current
 * @param {(sort: string) => void} choose
 * @param {string[][]} others Further options of the menu.
 */
export function sorting(sorts, current, choose, others = []) {
  /** @param {string} name */
  const heading = (name) => {
    const sort = sorts[name];
    if (!sort) return html`<th scope="col">${name}</th>`;
    const order = current[0] === "-" ? "descending" : "ascending";
    return html`<th scope="col" aria-sort=${[sort, reversed(sort)].includes(current) ? order : nothing}>
      <button class="quiet" @click=${() => choose(sort === current ? reversed(sort) : sort)}>${name}</button></th>`;
  };
  const options = Object.entries(sorts).flatMap(([name, sort]) => {
    const ends = sort.endsWith("_at") ? ["oldest", "newest"] : ["lowest", "highest"];
    return [sort, reversed(sort)].map((one) => [one, `${name}: ${ends[Number(one[0] === "-")]}`]);
  });
  return { heading, menu: select("Sort", [...others, ...options], current, choose) };
}
