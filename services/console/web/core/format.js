// Formats values for display. A missing value is a dash.

export const MISSING = "–";
const SQUARE_FEET_PER_ACRE = 43_560;

/** @type {(options: Intl.NumberFormatOptions) => (value: Maybe<number>) => string} */
const formatter = (options) => {
  const format = new Intl.NumberFormat("en-US", options);
  return (value) => (value == null || !Number.isFinite(value) ? MISSING : format.format(value));
};

/** @type {Intl.NumberFormatOptions} */
const DOLLARS = { style: "currency", currency: "USD" };

export const number = formatter({ maximumFractionDigits: 2 });
export const compact = formatter({ notation: "compact", maximumSignificantDigits: 3 });
export const money = formatter({ ...DOLLARS, maximumFractionDigits: 0 });
export const shortMoney = formatter({
  ...DOLLARS,
  notation: "compact",
  maximumSignificantDigits: 3,
});
export const percent = formatter({ style: "percent" });
export const share = formatter({ style: "percent", minimumFractionDigits: 1 });
export const change = formatter({
  style: "percent",
  signDisplay: "exceptZero",
  maximumFractionDigits: 1,
});

/** @type {(count: number, one: string, many?: string) => string} */
export const plural = (count, one, many = `${one}s`) =>
  `${number(count)} ${count === 1 ? one : many}`;

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {string} text */
export const sentence = (text) => capitalize(text).replace(/\.?$/, ".");

/** @param {unknown[]} parts */
export const joined = (parts) => parts.filter(Boolean).join(" · ");

/** @param {Maybe<number>} feet */
export const area = (feet) => (feet == null ? MISSING : `${number(Math.round(feet))} sq ft`);

/** @param {Maybe<number>} feet */
export const lot = (feet) =>
  feet && feet >= SQUARE_FEET_PER_ACRE / 2
    ? plural(feet / SQUARE_FEET_PER_ACRE, "acre")
    : area(feet);

/**
 * Formats a calendar date, which must not shift with the visitor's time zone.
 * @param {Maybe<string | number>} day
 */
export const date = (day) =>
  day
    ? new Date(day).toLocaleDateString("en-US", { dateStyle: "medium", timeZone: "UTC" })
    : MISSING;

/** @param {number} ms */
export const time = (ms) =>
  new Date(ms).toLocaleString("en-US", { dateStyle: "medium", timeStyle: "short" });

/** @param {number} ms A time in the past. */
export const ago = (ms) =>
  Date.now() - ms < 90_000 ? "just now" : `${duration((Date.now() - ms) / 1000)} ago`;

/** @param {Maybe<number>} seconds */
export function duration(seconds) {
  if (seconds == null) return MISSING;
  if (seconds < 90) return `${Math.max(0, seconds).toFixed(seconds < 10 ? 1 : 0)} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800
    ? `${Math.round(seconds / 3600)} h`
    : `${Math.round(seconds / 86_400)} days`;
}
