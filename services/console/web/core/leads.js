// Decides what a page may say in favour of a home. Every claim rests on the gap between its asking
// price and its market value; a flag, which compares it with the comparables alone, is not enough.
import { doubtOf } from "./doubts.js";
import { percent, shortMoney } from "./format.js";

/**
 * @typedef {"for" | "against" | "neutral"} Side
 * @typedef {{kind: string, text: string, side: Side}} Point
 * @typedef {Pick<Estimate, "reasons" | "caveats"> & Partial<Omit<Estimate, "estimate" | "facts">>} Assessed
 */

/** A value is rounded by up to 1%, so a smaller gap may be nothing else. */
const GAP_MIN = 0.02;
const STRONG_GAP_MIN = 0.05;
/** The market value trusts the comparables less after this many days. */
const FRESH_DAYS = 30;
/** The reasons that pages display separately. */
const SEPARATE = ["discount", "old_sales", "edited", "after_repair"];
/** The reasons that merely state a fact. Any other is a warning, including one that is new. */
const FACTS = ["price_cut", "days_on_market"];

/** @type {(price: Maybe<number>, value: Maybe<number>) => number | null} Positive if below. */
export const gapOf = (price, value) => (price && value ? 1 - price / value : null);

/** @type {(gap: number) => number} The gap as it is displayed. */
const rounded = (gap) => (Math.sign(gap) * Math.round(Math.abs(gap) * 100)) / 100;

/** @param {Maybe<number>} gap */
export const isGap = (gap) => gap != null && rounded(gap) >= GAP_MIN;

/** @type {(gap: number, reference?: string) => string} */
export const gapText = (gap, reference = "market value") =>
  rounded(gap)
    ? `${percent(Math.abs(rounded(gap)))} ${gap < 0 ? "above" : "below"} ${reference}`
    : `At ${reference}`;

/** @type {(gap: number) => string} The label of a map pin: the price relative to the value. */
export const gapLabel = (gap) =>
  `${["+", "", "−"][Math.sign(rounded(gap)) + 1]}${percent(Math.abs(rounded(gap)))}`;

/**
 * Returns the badges that say what kind of lead a home is.
 * @type {(valuation: Assessed) => {text: string, tone: string}[]}
 */
export const verdicts = (valuation) => {
  const { kind, level, value } = valuation;
  if (!kind) return [];
  const repair = kind === "renovation" ? [{ text: "Renovation", tone: "warn" }] : [];
  if (level === "suspect") return [...repair, { text: "May be an error", tone: "warn" }];
  if (repair.length || value?.discount == null) return repair;
  if (!isGap(value.discount)) return [{ text: "Fully priced", tone: "warn" }];
  const doubt = isBidAway(valuation) ? "expect bidding" : doubtOf(valuation, "price");
  if (doubt) return [{ text: `Bargain, but ${doubt}`, tone: "warn" }];
  const isStrong =
    level === "strong" &&
    rounded(value.discount) >= STRONG_GAP_MIN &&
    evidence(valuation).every(({ side }) => side !== "against");
  const texts = isStrong ? ["Bargain", "Strong opportunity"] : ["Bargain"];
  return texts.map((text) => ({ text, tone: "good" }));
};

/** @param {Assessed} valuation Whether the likely closing price leaves nothing of a gap. */
const isBidAway = ({ value, likely_close: close }) =>
  Boolean(close && isGap(value?.discount) && !isGap(gapOf(close.price, value?.price)));

/** @param {Assessed} valuation What the listing says against the home. */
export const caveatReasons = ({ reasons, caveats = [] }) =>
  reasons.filter(({ kind }) => caveats.includes(kind) || kind === "suspect_words");

/** @type {(valuation: Assessed) => Point[]} */
const topComparable = ({ comparables: [best] = [], basis, kind, value, asking_price: asking }) => {
  if (!best) return [];
  const price = `${basis === "sales" ? "sold for" : "asks"} ${shortMoney(best.price)}`;
  const adjusted = best.weak ? "after large adjustments" : "adjusted";
  const text = `Top comparable ${price} (${shortMoney(best.adjusted_price)} ${adjusted})`;
  // The market value has already weighed the comparables, so one of them cannot overrule it.
  const isLead = kind === "renovation" || isGap(value?.discount);
  const support = isLead && !best.weak ? "for" : "neutral";
  const side = isGap(gapOf(asking, best.adjusted_price)) ? support : "against";
  return [{ kind: "comparable", text, side: kind ? side : "neutral" }];
};

/**
 * Returns the evidence about a home, caveats first. Without a `kind` the home is no lead, so its
 * comparables and its time on the market take no side.
 * @type {(valuation: Assessed) => Point[]}
 */
export const evidence = (valuation) => {
  const { kind: lead, activity, days_on_market: own, likely_close: close } = valuation;
  const isPassedOver = lead && (activity?.days_on_market ?? own ?? 0) > FRESH_DAYS;
  /** @type {(reason: Estimate["reasons"][number]) => Point} */
  const sided = ({ kind, text }) => {
    const isFact = FACTS.includes(kind) && !(kind === "days_on_market" && isPassedOver);
    return { kind, text, side: isFact ? "neutral" : "against" };
  };
  const first = caveatReasons(valuation);
  const rest = valuation.reasons.filter(
    (one) => !SEPARATE.includes(one.kind) && !first.includes(one),
  );
  const text = `Likely to sell for ${shortMoney(close?.price)}, which closes the gap`;
  const bidding = lead === "bargain" && isBidAway(valuation) ? [{ kind: "bidding", text }] : [];
  return [...first.map(sided), ...topComparable(valuation), ...[...bidding, ...rest].map(sided)];
};

/**
 * Orders leads by their gaps. Doubtful homes follow the others that have a gap, and homes without
 * one come last. Ties, such as unknown gaps, keep their order.
 * @template {{gap: number | null, doubtful?: boolean}} T
 * @param {T[]} leads
 */
export function bestFirst(leads) {
  /** @param {T} lead */
  const group = ({ gap, doubtful }) => (gap == null ? 2 : isGap(gap) ? Number(!!doubtful) : 3);
  return leads.toSorted((a, b) => group(a) - group(b) || (b.gap ?? 0) - (a.gap ?? 0));
}

/** @type {(value: Maybe<MarketValue>) => string} Warns of a value after repair without evidence. */
export const repairBasis = (value) =>
  value && !value.resales
    ? "The value after repair is a default, because this market has too few quick resales."
    : "";
