// The responses of the console's API, and the globals of the vendored libraries.

declare const topojson: typeof import("topojson-client");
declare const protomapsL: { leafletLayer(options: object): L.Layer };

type Maybe<T> = T | null | undefined;
type Point = [latitude: number, longitude: number];
type Market = "sale" | "lease" | "land";
type Stage = "active" | "pending" | "closed" | "other" | "off_market";

interface About {
  search: boolean;
  alerts: boolean;
  comps: boolean;
  warehouse: boolean;
  operate: boolean;
  administrator: boolean;
  members?: boolean;
  /** The firm's rents, in the form of the term. It may be empty. */
  rent_table: string;
  user: string | null;
  email: string | null;
  disclaimer: string | null;
  notice?: string | null;
  /** When the listings were last changed or uploaded, in Unix milliseconds. */
  updated?: number | null;
  sign_in: { email: boolean; oidc: boolean; origin: string } | null;
  /** Whether pages show any photos. */
  photos: boolean;
  map: {
    outlines: boolean;
    attribution: string | null;
    tiles?: string;
    tiles_attribution?: string | null;
    offered_tiles?: string;
    archive_zoom?: number;
  };
}

interface Streets {
  tiles: string;
  attribution: string | null;
}

interface Price {
  amount: number;
  label: string;
  unit: string;
  text: string;
}

interface Listing {
  Price?: Price;
  Market: Market;
  Pictures: string[];
  Features: string[];
  StandardStatus?: string;
  PropertyType?: string;
  PropertySubType?: string;
  PublicRemarks?: string;
  ListOfficeName?: string;
  CloseDate?: string;
  BedroomsTotal?: number;
  Baths?: number;
  LivingArea?: number;
  LotSizeSquareFeet?: number;
  YearBuilt?: number;
  GarageSpaces?: number;
  TaxAnnualAmount?: number;
  Latitude?: number;
  Longitude?: number;
  [field: string]: unknown;
}

interface Card {
  id: string;
  address: string;
  street: string | null;
  zip: string;
  listing: Listing;
  price_per_sqft: number | null;
  price_cut: number | null;
  cuts: number;
  back_on_market: boolean;
  monthly_fee: number | null;
  days_on_market: number | null;
  highlights?: string[];
  /** Added by the pages that show estimates on cards. */
  valuation?: Estimate;
}

interface Term {
  kind: string;
  text: string;
  label: string;
  params: Record<string, string[]>;
  q_without: string;
  negated: boolean;
  synonyms?: string;
  /** Terms of the same group are alternatives. */
  group: number;
}

interface SearchResults {
  total: number;
  hits: Card[];
  cursor?: string;
  interpretation?: Term[];
  facets?: Record<string, { name: string; listings: number }[]>;
  relaxations?: { label: string; q: string; total: number }[];
}

interface Suggestion {
  kind: string;
  text: string;
  listings: number;
}

interface Cluster {
  lat: number;
  lon: number;
  listings: number;
  min_price?: number;
  bounds: [south: number, west: number, north: number, east: number];
}

interface Places {
  labels: { kind: string; name: string; at: Point }[];
  homes: Point[];
}

type Facts = Record<string, string | number | boolean | null>;

interface Comparable {
  facts: Facts;
  added: boolean;
  weak?: boolean;
  gross_adjustment: number;
  id: string;
  source: "store" | "file";
  address: string;
  latitude: number;
  longitude: number;
  distance_km: number;
  zip_only?: boolean;
  relation: string;
  price: number;
  date: string | null;
  area: number;
  beds: number | null;
  baths: number | null;
  adjustments: Record<string, number>;
  net_adjustment: number;
  adjusted_price: number;
  weight: number;
}

interface Estimate {
  card: Card;
  notice: string;
  estimate: number;
  p10: number;
  p90: number;
  value: MarketValue | null;
  inputs: Inputs | null;
  /** The result of the terms in the request, or in a list that of the user's saved ones. */
  offer?: Outcome;
  asking_price: number | null;
  discount: number | null;
  score: number | null;
  confidence: "high" | "medium" | "low";
  confidence_reason?: string;
  likely_close?: Record<"price" | "p10" | "p90" | "ratio" | "sales", number> | null;
  level: "strong" | "possible" | "suspect" | null;
  basis: "sales" | "asking";
  as_of: string | null;
  recentring: number;
  reasons: { kind: string; text: string }[];
  caveats?: string[];
  suspect_words?: string[];
  kind: "bargain" | "renovation" | null;
  flagged_at: number | null;
  days_on_market: number | null;
  activity?: RankedOffer["activity"] | null;
  facts: Facts;
  after_repair:
    | (Pick<Estimate, "estimate" | "p10" | "p90" | "value" | "discount" | "level" | "confidence"> &
        Partial<Pick<Estimate, "comparables" | "others" | "recentring">>)
    | null;
  renovated?: MarketValue | null;
  rent:
    | (Pick<Estimate, "estimate" | "p10" | "p90" | "confidence"> & { gross_yield: number | null })
    | null;
  overrides: { unedited_estimate: number | null; unavailable?: number } | null;
  /** The result of the user's saved edits, which lists add. */
  edited?: Estimate;
  comparables: Comparable[];
  others: { count: number; weight: number; adjusted_price: number | null };
}

type Valuation =
  | Estimate
  | ({ estimate: null; abstained: { detail: string }; facts: Facts | null } & Pick<
      Estimate,
      | "card"
      | "rent"
      | "reasons"
      | "caveats"
      | "suspect_words"
      | "asking_price"
      | "inputs"
      | "offer"
    >);

type MarketValue = Record<"price" | "p10" | "p90" | "asking_weight" | "resales", number> & {
  discount: number | null;
};

type Cost = Record<"stated" | "local", number | null>;

interface Inputs {
  price: number | null;
  value: { price: number } | null;
  after_repair: { price: number } | null;
  rent: number | null;
  tax: Cost;
  fee: Cost;
  needs_repair: boolean;
  land_lease: boolean;
}

/** The names depend on the plan, as the OpenAPI document of comps describes. */
type Figures = Record<string, number | null>;

/** The result of the user's terms for a home. Each list has names of terms. */
interface Outcome {
  plan: "resale" | "rental" | "home";
  missing: string[];
  unknown: string[];
  estimated: string[];
  doubts?: string[];
  figures: Figures | null;
}

interface RankedOffer {
  id: string;
  asking_price: number;
  market_value: MarketValue | null;
  activity: { days_on_market: number | null; cuts: number; back_on_market: boolean };
  doubts: string[];
  offer: Outcome;
}

/** An opportunity without its valuation. */
interface Lead {
  id: string;
  at: Point | null;
  price: number;
  discount: number;
  area: number | null;
  flagged_at: number;
  /** The next three are absent if comps has not valued the home for this list. */
  value?: number;
  after_repair?: number | null;
  doubtful?: boolean;
}

type EntryKind = "notes" | "dismissals" | "valuations" | "visits";

interface Entry {
  id: string;
  text: string;
  price: number | null;
  updated: number;
  /** The listings of the home, starting with the current one. */
  listings?: string[];
  /** The listings under which the entry and any earlier ones are stored. */
  stored?: string[];
}

type PlaceFigure =
  | "price"
  | "annual_change"
  | "inventory"
  | "months_of_supply"
  | "days"
  | "sale_to_list"
  | "opportunities";
type RankedPlace = Record<PlaceFigure, number | null> & {
  zip: string | null;
  city: string | null;
  sales: number;
  annual_change_interval?: { p10: number; p90: number; borrowed: boolean } | null;
};

interface Ranking {
  cities: RankedPlace[];
  zips: RankedPlace[];
  until: string | null;
  pending: number;
  unchecked: number;
  partial: boolean;
}

interface Opportunities {
  total: number;
  opportunities: Estimate[];
  cursor?: string;
  notice: string;
}

/** A period in which the warehouse has missed changes, in milliseconds. Null is unknown. */
interface HistoryGap {
  from: number | null;
  until: number | null;
}

interface Timeline {
  events: { day: string | null; event: string; price: Price | null }[];
  incomplete: boolean;
  gaps?: HistoryGap[];
  stored_at?: number | null;
  contact?: Record<"agent" | "phone" | "email" | "office_phone" | "attribution", string | null>;
}

interface Summary {
  count: number;
  price_cuts: number;
  median_price: number | null;
  median_price_per_sqft: number | null;
  median_days: number | null;
}

interface MarketReport {
  zip: string;
  city: string | null;
  market: Market;
  markets: Record<Market, number>;
  stage: Stage;
  stages: Partial<Record<Stage, Summary>>;
  months_of_supply: number | null;
  recent_sales: (Summary & { until: string }) | null;
  histogram: { from: number; width: number; counts: number[] } | null;
  total: number;
  hits: Card[];
  cuts: Card[];
  months: Month[];
}

type TrendColumn = "median_close_price" | "median_close_price_per_area" | "closed" | "new";
type Month = { month: string; sales?: number; incomplete?: boolean } & Partial<
  Record<TrendColumn, number | null>
>;

interface SavedSearch {
  name: string;
  email: string;
  when: string;
  events: string[];
  ended: boolean;
  paused?: boolean;
  favourites?: boolean;
  keywords?: string[];
  strategy?: string;
  confirmed: boolean;
  undeliverable?: string;
  next_digest?: number;
  [filter: string]: unknown;
}

interface Email {
  subject: string;
  text: string;
  to: string;
  at: number;
  result: string;
  withheld?: boolean;
}

/** A part of the operations page, which may have failed independently. */
type Part<T> = T | { error: string } | null;

interface Verification {
  error?: string;
  began: number;
  found?: { different: number; listings: number };
}

interface ClusterNode {
  id: number;
  address: string;
  zone: string | null;
  reachable: boolean;
  draining: boolean;
  read_only?: boolean;
  damage?: unknown;
}

interface Shard {
  id: number;
  leader: number | null;
  voters: number;
  running: number;
  replicas: { node: number; applied?: number | null }[];
  state: "healthy" | "under_replicated" | "no_leader" | "no_quorum";
}

interface ProcessStatus {
  name: string;
  url: string;
  problem: string | null;
  lag_seconds: number | null;
  complete_until: number | null;
}

type Metric = "changes" | "reads" | "writes" | "read_p99_ms" | "write_p99_ms" | "backlog";

interface Finding {
  severity: "outage" | "problem" | "warning" | "unchecked";
  cause: string;
  detail: string | null;
  remedy: string;
}

interface Quarantine {
  items: {
    message_id: string;
    listing_id?: string;
    quarantined: number;
    code: string;
    detail: string;
  }[];
  more: boolean;
}

interface Operations {
  at: number;
  health: {
    verdict: "healthy" | "degraded" | "unavailable";
    causes: string[];
    findings: Finding[];
  };
  doctor?: { checked: number | null; recipients: string[] } | null;
  services: ProcessStatus[];
  samples: ({ at: number } & Record<Metric, number | null>)[];
  cluster: Part<{ nodes: ClusterNode[]; shards: Shard[] }>;
  groups: Part<{ name: string; lag?: number | string; lag_seconds?: number }[]>;
  quarantine: Part<Quarantine>;
  suspects: Part<{ items: { id: string; reason: string }[] }>;
  reports: Part<{ name: string; at: number }[]>;
  search: { verified?: Verification | null; next?: { listings: number } | null } | null;
  comps: { verified?: Verification | null } | null;
  warehouse: Verification | null;
  busy: [zip: string, changes: number][];
}
