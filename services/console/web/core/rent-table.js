// A table of rents by ZIP and bedrooms, as a user pastes it and as the term `rent_table` holds it.

/** The limits of the server. */
const BYTES_MAX = 3000;
const COLUMNS_MAX = 7;
const RENT_MAX = 100_000;
/** A smaller amount is the start of one that an unquoted comma has split. */
const RENT_MIN = 100;

/** @param {string} line */
const cellsOf = (line) => {
  const plain = line.replace(/"[^"]*"/g, (quoted) => quoted.replace(/[",]/g, ""));
  const cells = plain.split(/[\t;]/.test(plain) ? /[\t;]/ : ",");
  return cells.map((cell) => cell.replace(/[$,\s]|\.00?\s*$/g, ""));
};

/** @param {string} cell */
const isRent = (cell) => /^\d+$/.test(cell) && Number(cell) >= RENT_MIN && Number(cell) <= RENT_MAX;

/**
 * Returns the term for lines of a ZIP and its rents, from a studio upwards.
 * @param {string} text
 * @throws {Error} If a line cannot be read.
 */
export function rentTerm(text) {
  const lines = text.split(/\r?\n/).filter((line) => line.trim());
  // Without a column for studios, every rent would be given to a smaller home.
  if (/^\W*[a-z]/i.test(lines[0] ?? "") && !/studio|effic|0/i.test(cellsOf(`${lines.shift()}`)[1]))
    throw new Error("Rent table: the column after the ZIP must be for studios. It may be empty.");
  const rows = new Map();
  for (const line of lines) {
    const [zip, ...rents] = cellsOf(line);
    while (rents.at(-1) === "") rents.pop();
    const isValid =
      rents.length && rents.length <= COLUMNS_MAX && rents.every((it) => !it || isRent(it));
    if (!/^\d{3,5}$/.test(zip) || !isValid)
      throw new Error(`Rent table: “${line}” is not a ZIP and monthly rents for 0 to 6 bedrooms.`);
    // A spreadsheet drops the leading zeros.
    const key = zip.padStart(5, "0");
    if (rows.has(key)) throw new Error(`Rent table: ${key} has two lines.`);
    rows.set(key, [key, ...rents].join("-"));
  }
  const term = [...rows.values()].join("_");
  if (term.length > BYTES_MAX) throw new Error("Rent table: it has room for about 90 ZIPs.");
  return term;
}

/** @type {(term: Maybe<string>) => string} */
export const rentLines = (term) => (term ?? "").replaceAll("_", "\n").replaceAll("-", ", ");
