// Edits the text of a mapping file line by line, so that its comments and other entries survive.

const HEADING = /^\s*\[([\w.]+)\]/;
const KEY = /^\s*(?:("(?:[^"\\]|\\["\\bfnrt]|\\u[\da-fA-F]{4})*")|'([^']*)'|([\w-]+))\s*=/;

/** @param {string} text A JSON string is valid TOML, except that DEL needs an escape. */
const quoted = (text) => JSON.stringify(text).replaceAll("\x7f", "\\u007f");

/** @param {string} line */
function keyOf(line) {
  const [, escaped, literal, bare] = KEY.exec(line.replaceAll("\t", " ")) ?? [];
  return escaped ? `${JSON.parse(escaped)}` : (literal ?? bare);
}

/**
 * Returns the lines of a table's heading and of its entry, or -1. Keys ignore case, as in a load.
 * @type {(lines: string[], table: string, key: string) => {heading: number, entry: number}}
 */
const locate = (lines, table, key) => {
  let current = "";
  const entry = lines.findIndex((line) => {
    current = HEADING.exec(line)?.[1] ?? current;
    return current === table && keyOf(line)?.toLowerCase() === key.toLowerCase();
  });
  return { heading: lines.findIndex((line) => HEADING.exec(line)?.[1] === table), entry };
};

/**
 * Sets an entry, or removes it if `value` is undefined. The table "" is the top of the file.
 * @type {(text: string, table: string, key: string, value: MappingValue | undefined) => string}
 */
export const withEntry = (text, table, key, value) => {
  const lines = text.split("\n");
  const { heading, entry } = locate(lines, table, key);
  if (value === undefined) return lines.filter((_, at) => at !== entry).join("\n");
  const written = typeof value === "string" ? quoted(value) : JSON.stringify(value);
  const line = `${/^\w+$/.test(key) ? key : quoted(key)} = ${written}`;
  if (entry >= 0) lines[entry] = line;
  else if (heading >= 0 || !table) lines.splice(heading + 1, 0, line);
  else lines.push(`[${table}]`, line, "");
  return lines.join("\n");
};

/**
 * Sets the key. A fallback was suggested for the gaps of the previous one, and goes with it.
 * @type {(text: string, id: MappingValue | undefined) => string}
 */
export const withId = (text, id) =>
  withEntry(withEntry(text, "fields", "fallback_id", undefined), "fields", "id", id);

/** @type {(text: string, table: string, key: string) => boolean} */
export const isGuess = (text, table, key) => {
  const lines = text.split("\n");
  return lines[locate(lines, table, key).entry]?.includes(" # guess") ?? false;
};

/** @param {string} text Returns the possible display flags that the suggestion left undecided. */
export const unclearFlags = (text) =>
  text.split("\n").flatMap((line) => (line.includes(" # decide: ") && keyOf(line.slice(1))) || []);

/** @param {string} pointer */
export const columnName = (pointer) =>
  pointer.slice(1).replaceAll("/", " › ").replaceAll("~1", "/").replaceAll("~0", "~");

/** A typical lot with a smaller number is measured in acres. */
const LOT_SQUARE_FEET_MIN = 50;

/** @param {{pointer: string, examples: string[]}} column Returns the likeliest unit of lot sizes. */
export const lotUnit = ({ pointer, examples }) => {
  if (/sq.?f|square.?f|sf\b|ft/i.test(pointer)) return "square feet";
  if (/acre/i.test(pointer)) return "acres";
  if (/sq.?m|m2|m²/i.test(pointer)) return "square meters";
  const sizes = examples.map((text) => Number.parseFloat(text.replaceAll(",", "")));
  return sizes.some((size) => size >= LOT_SQUARE_FEET_MIN) ? "square feet" : "acres";
};

/**
 * Returns the edit that gives a mapping the keys which a refused load has found in the store.
 * @type {(error: string | null) => ((text: string) => string) | undefined}
 */
export const storedKeys = (error) => {
  const advice = /with id_prefix = (".*") and, under \[fields\], (?:no id|id = (.*))\. If they/;
  const [, prefix, id] = advice.exec(error ?? "") ?? [];
  if (!prefix) return undefined;
  return (text) => {
    const prefixed = withEntry(text, "", "id_prefix", JSON.parse(prefix) || undefined);
    return withId(prefixed, id && JSON.parse(id));
  };
};
