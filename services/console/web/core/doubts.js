// Decides whether the leading figure of a comparison can be called the best.

/**
 * @typedef {Partial<Pick<Estimate, "caveats" | "reasons" | "confidence" | "level" | "rent">>
 *   & {card?: Card}} Evidence
 * @typedef {"fact" | "price" | "yield"} Figure What a row compares, which determines its doubts.
 */

/** @param {Evidence} evidence The reason is present even if the words themselves are withheld. */
export const hasSuspectWords = ({ reasons = [] }) =>
  reasons.some(({ kind }) => kind === "suspect_words");

/** @type {(card: Maybe<Card>) => string | null} The status of a home that cannot be bought. */
export const unavailableStatus = (card) => {
  const status = card?.listing.StandardStatus;
  return status && !["Active", "Coming Soon"].includes(status) ? status : null;
};

/**
 * Returns the reason not to take a home's figure at face value, if there is one.
 * @type {(evidence: Evidence, figure: Figure) => string | null}
 */
export const doubtOf = (evidence, figure) => {
  const { caveats, confidence, level, rent } = evidence;
  if (caveats?.length) return "see caveats";
  if (evidence.reasons?.some(({ kind }) => kind === "unbuilt")) return "may not be built yet";
  if (hasSuspectWords(evidence)) return "check the remarks";
  // The number of bedrooms is as certain with a poor estimate as with a good one.
  if (figure === "fact") return null;
  if (unavailableStatus(evidence.card)) return "not on offer";
  if (level === "suspect") return "may be an error";
  const isRough = confidence === "low" || (figure === "yield" && rent?.confidence === "low");
  return isRough ? "low confidence" : null;
};

/**
 * Returns the mark of the leading figure in a row. Without evidence, the home's caveats are unknown.
 * @type {(evidence: Maybe<Evidence>, figure: Figure, extreme: string) =>
 *   {tone: "best" | "doubtful" | "", text: string}}
 */
export const leaderMark = (evidence, figure, extreme) => {
  if (!evidence) return { tone: "", text: extreme };
  const doubt = doubtOf(evidence, figure);
  return doubt
    ? { tone: "doubtful", text: `${extreme}, but ${doubt}` }
    : { tone: "best", text: "Best" };
};
