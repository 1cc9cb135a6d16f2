// Rewords the advice of `platbook load` for a page that has controls instead of command-line flags.

/** @type {[RegExp, string][]} The remedies for which the page has a control. */
const REMEDIES = [
  [/translate it under \[values.status\].* file/, "choose what each means under Meanings"],
  [/set \w+ = "[^"]*" under \[fields\] in a --mapping file/, "choose it under Fields"],
  [/Under \[display\] in .*/, "Say under Meanings what a yes in it does."],
  [/set TransactionType = "For Rent" under \[constants\]/, "choose For Rent under Meanings"],
  [/give each MLS its own id_prefix in a --mapping file/, "give each MLS its own ID prefix"],
  [/with --sheet/, "under File options"],
  [/a --mapping file/g, "the mapping file below"],
  [/--rejects saves all of them/, "all can be downloaded after the load"],
  [/pass --accept [\w-]+/g, "confirm that under Meanings"],
  [/on the command line (?=pass --)/g, ""],
  [/pass --overwrite/g, "choose Overwrite under File options"],
  [
    /(pass|with|use|set) --(time-zone|encoding)( [\w/-]*[A-Z\d][\w/-]*)?/g,
    "$1 the $2 under File options",
  ],
  [/specify --decimal comma or --decimal point/, "choose the decimal separator under Meanings"],
  [/ without --long and --ultra/, " with the default settings"],
  [/if the export is complete, pass --max-absent \d+/, "upload the file again to confirm that"],
  [/--as-of/g, "“Exported at”"],
];
/** Text from the file is in quotes, and may well contain two hyphens. */
const FLAG = /(^|[\s`(])--[a-z]/;

/** @param {string} message Advice that only a terminal can follow is left out. */
export const withoutFlags = (message) => {
  const text = REMEDIES.reduce((text, [from, to]) => text.replace(from, to), message);
  const [finding, ...remedies] = text.split(/(?=; |\. [A-Z])/);
  const kept = remedies.filter((clause) => !FLAG.test(clause.replace(/"[^"]*"/g, "")));
  return finding + kept.join("");
};
