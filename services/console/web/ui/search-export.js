// Exports the results of a search.
import { readPages } from "../core/api.js";
import { downloadCsv } from "../core/csv.js";
import { number, plural } from "../core/format.js";
import { listingPath } from "../core/navigation.js";
import { estimatesOf } from "../core/values.js";
import { toast } from "./states.js";

const ROWS_MAX = 2000;

/** @type {Record<string, (home: Card) => Maybe<string | number>>} */
const COLUMNS = {
  id: (home) => home.id,
  address: (home) => home.address,
  zip: (home) => home.zip,
  status: ({ listing }) => listing.StandardStatus,
  price: ({ listing }) => listing.Price?.amount,
  price_kind: ({ listing: { Price: price } }) => price && price.label + price.unit,
  close_date: ({ listing }) => listing.CloseDate,
  estimate: ({ valuation }) => valuation?.estimate,
  edited_estimate: ({ valuation }) => valuation?.edited?.estimate,
  caveats: ({ valuation }) => valuation?.caveats?.join(" "),
  beds: ({ listing }) => listing.BedroomsTotal,
  baths: ({ listing }) => listing.Baths,
  sqft: ({ listing }) => listing.LivingArea,
  lot_sqft: ({ listing }) => listing.LotSizeSquareFeet,
  year_built: ({ listing }) => listing.YearBuilt,
  days_on_market: (home) => home.days_on_market,
  url: (home) => location.origin + listingPath(home.id),
  suspect_words: ({ valuation }) => valuation?.suspect_words?.join(", "),
  value: ({ valuation }) => valuation?.value?.price,
};

/** @type {(params: string, signal: AbortSignal) => Promise<void>} */
export const exportSearch = async (params, signal) => {
  toast("Preparing the export…");
  /** @type {SearchResults[]} */
  const pages = await readPages(`/api/search?${params}`, ROWS_MAX, signal);
  const homes = [
    ...new Map(pages.flatMap((page) => page.hits).map((hit) => [hit.id, hit])).values(),
  ];
  const estimates = await estimatesOf(homes, signal);
  const rows = homes.map((home) =>
    Object.values(COLUMNS).map((value) => value({ ...home, valuation: estimates.get(home.id) })),
  );
  downloadCsv("homes.csv", [Object.keys(COLUMNS), ...rows]);
  toast(`Exported ${number(rows.length)} of ${plural(pages[0].total, "home")}.`);
};
