// The valuations that lists and maps add to their homes.
import { about, isGuest } from "./account.js";
import { readEstimates } from "./estimates.js";

/** How long the preview of a pin waits for its valuation. */
const PREVIEW_MS = 1500;

/**
 * Values the homes for sale. A sold one would need a model of its own for its closing date.
 * @type {(homes: Card[], signal: AbortSignal) => Promise<Map<string, Estimate>>}
 */
export const estimatesOf = (homes, signal) => {
  const offers = homes.filter(
    ({ listing }) =>
      about.comps && listing.Market === "sale" && listing.StandardStatus !== "Closed",
  );
  return readEstimates(
    offers.map(({ id }) => id),
    signal,
  );
};

/** @type {(homes: Card[]) => Promise<Card[]>} Adds the valuations if they arrive promptly. */
export const withValues = async (homes) => {
  if (isGuest()) return homes;
  const found = await estimatesOf(homes, AbortSignal.timeout(PREVIEW_MS)).catch(() => null);
  return homes.map((home) => ({ ...home, valuation: found?.get(home.id) }));
};

/**
 * Returns a function that adds valuations to the homes of one list. The list does not wait for
 * them, and they are read again when a home or a price changes.
 * @type {(page: import("./page.js").Page) => (homes: Card[]) => Card[]}
 */
export const followValues = (page) => {
  /** @type {Card[]} */
  let shown = [];
  const estimates = page.load((signal) => estimatesOf(shown, signal));
  /** @param {Card[]} homes */
  const keyOf = (homes) => `${homes.map(({ id, listing }) => [id, listing.Price?.text])}`;
  return (homes) => {
    const hasChanged = keyOf(homes) !== keyOf(shown);
    shown = homes;
    if (hasChanged) estimates.refresh();
    return homes.map((home) => ({ ...home, valuation: estimates.value?.get(home.id) }));
  };
};
