// CSV files (RFC 4180) that are safe to open in a spreadsheet.

/** @param {Maybe<string | number>} value */
function cell(value) {
  if (typeof value !== "string") return value ?? "";
  // A spreadsheet evaluates a cell that starts with an operator, even if it is quoted. In some
  // locales a semicolon, tab or line break starts a new cell.
  const text = value.replace(/[\t\r\n]+/g, " ").replace(/(^|;)(?=[\s"]*[=+\-@＝＋－＠])/g, "$1'");
  return `"${text.replaceAll('"', '""')}"`;
}

/**
 * @param {string} name
 * @param {Maybe<string | number>[][]} rows
 */
export function downloadCsv(name, rows) {
  // Without the byte order mark, Excel does not read the file as UTF-8.
  const lines = ["\uFEFF", ...rows.map((row) => `${row.map(cell).join(",")}\r\n`)];
  const href = URL.createObjectURL(new Blob(lines, { type: "text/csv" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
