// The listings and services that the browser tests share.
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { gunzipSync } from "node:zlib";
import {
  address,
  amend,
  dir,
  json,
  PATIENCE_MS,
  run,
  start,
  startStore,
  until,
  urls,
  write,
} from "./site.mjs";

const DAY_MS = 86_400_000;
/** Sales after this date become active listings that ask their actual sale price. */
const PRESENT = Date.parse("2015-04-01");

/** @param {number} days */
export const daysAgo = (days) => new Date(Date.now() - days * DAY_MS).toISOString().slice(0, 10);

/** @param {string} name */
function readCsv(name) {
  const bytes = readFileSync(new URL(`../../../../ops/demo/data/${name}`, import.meta.url));
  const text = `${name.endsWith(".gz") ? gunzipSync(bytes) : bytes}`.replaceAll('"', "").trim();
  const [columns, ...rows] = text.split(/\r?\n/).map((line) => line.split(","));
  return rows.map((row) => Object.fromEntries(columns.map((column, at) => [column, row[at]])));
}

/**
 * Returns real King County sales, with their dates shifted to the present.
 * @param {RegExp} zips
 */
function kingCounty(zips) {
  const cities = new Map(readCsv("king-county-cities.csv").map((row) => [row.zip, row.city]));
  return readCsv("king-county-sales.csv.gz")
    .filter((sale) => zips.test(sale.zipcode))
    .map((sale) => {
      const age =
        (PRESENT - Date.parse(sale.date.replace(/(....)(..)(..).*/, "$1-$2-$3"))) / DAY_MS;
      const state =
        age < 0
          ? { StandardStatus: "Active", ListPrice: +sale.price, OnMarketDate: daysAgo(60 + age) }
          : { StandardStatus: "Closed", ClosePrice: +sale.price, CloseDate: daysAgo(age + 1) };
      return {
        ListingKey: `${sale.id}-${sale.date.slice(0, 8)}`,
        UnparsedAddress: `Parcel ${sale.id}`,
        ParcelNumber: sale.id,
        City: cities.get(sale.zipcode),
        StateOrProvince: "WA",
        PostalCode: sale.zipcode,
        Latitude: +sale.lat,
        Longitude: +sale.long,
        PropertyType: "Residential",
        PropertySubType: "Single Family Residence",
        BedroomsTotal: +sale.bedrooms,
        BathroomsTotalDecimal: +sale.bathrooms,
        LivingArea: +sale.sqft_living,
        BelowGradeFinishedArea: +sale.sqft_basement,
        LotSizeSquareFeet: +sale.sqft_lot,
        YearBuilt: +sale.yr_built,
        Stories: +sale.floors,
        WaterfrontYN: sale.waterfront === "1",
        ViewYN: sale.view !== "0",
        ...state,
      };
    });
}

/** @type {(id: string, fields?: object) => object} An invented house in Seattle. */
export const home = (id, fields) => ({
  ListingKey: id,
  UnparsedAddress: "10 Sample Way",
  City: "Seattle",
  StateOrProvince: "WA",
  PostalCode: "98103",
  Latitude: 47.672,
  Longitude: -122.348,
  StandardStatus: "Active",
  PropertyType: "Residential",
  PropertySubType: "Single Family Residence",
  ListPrice: 700_000,
  BedroomsTotal: 3,
  BathroomsTotalDecimal: 2,
  LivingArea: 2000,
  LotSizeSquareFeet: 4000,
  YearBuilt: 1926,
  OnMarketDate: daysAgo(0),
  ...fields,
});

export async function writeExamples() {
  const markup = "<img src=x onerror=window.injected=1>";
  await write([
    home("bargain", {
      UnparsedAddress: "25474 Rainier St N",
      OriginalListPrice: 700_000,
      OnMarketDate: daysAgo(90),
      PublicRemarks: "Craftsman with a sunny garden, original fir floors and a rebuilt porch.",
      Appliances: ["Dishwasher", "GasRange"],
      View: ["Lake"],
      GarageSpaces: 1,
      Media: [{ MediaURL: "https://pictures.example/1.jpg" }],
    }),
    home("sold", {
      OriginalListPrice: 699_000,
      ListPrice: 699_000,
      OnMarketDate: "2024-08-01",
      Latitude: 47.66,
    }),
    home("reduced", { ListPrice: 833_000, OnMarketDate: daysAgo(20), Latitude: 47.69 }),
    home("rental", { PropertyType: "Residential Lease", ListPrice: 2400 }),
    home("markup", {
      UnparsedAddress: "=1+1;@A1",
      PublicRemarks: `${markup} curious`,
      ListPrice: 455_000,
      Latitude: 47.665,
    }),
    home("HI.1", {
      ListPrice: "$450,000",
      City: "Honolulu",
      StateOrProvince: "HI",
      PostalCode: "96815",
      Latitude: 21.28,
      Longitude: -157.82,
    }),
  ]);
  // The warehouse keeps only the versions that follow its first snapshot.
  await run("warehouse --warehouse tables --until-now");
  await amend("bargain", { ListPrice: 640_000, PriceChangeTimestamp: `${daysAgo(50)}T12:00:00Z` });
  await amend("bargain", { ListPrice: 480_000, PriceChangeTimestamp: `${daysAgo(10)}T12:00:00Z` });
  await amend("reduced", { ListPrice: 800_000 });
  await amend("sold", { StandardStatus: "Closed", ClosePrice: 660_000, CloseDate: "2024-12-01" });
  await run("warehouse --warehouse tables --until-now");
}

/** @type {(name: string, flags?: string) => Promise<void>} */
export const startConsole = (name, flags = "") =>
  start(
    name,
    `console --operator --reports reports --warehouse tables
    --search ${urls.search} --alerts ${urls.alerts} --comps ${urls.comps}
    --monitor ingest=${urls.ingest} --monitor backup=${urls.backup} ${flags}`,
  );

export const SIGN_IN = `--sign-in --administrator admin@example.com --session-key ${"k".repeat(32)}`;

export const valuationsReady = () =>
  until(async () => {
    const status = await json(`${urls.comps}/v1/comps/status`);
    return status.ready && status.opportunities && !status.pending_markets;
  }, 3 * PATIENCE_MS);

/**
 * Starts every service, with one console that has sign-in (`web`) and one without (`local`).
 * @param {RegExp} zips
 */
export async function startSite(zips) {
  await startStore([1, 2, 3]);
  await write(kingCounty(zips));
  mkdirSync(`${dir}/reports`);
  writeFileSync(`${dir}/reports/run.html`, "<p>A fault run<script>window.injected=1</script>");
  await Promise.all(["web", "comps"].map(address));
  await start("feed", "feed serve --data feed");
  await Promise.all([
    start("ingest", `ingest --queue-url ${urls.feed}/000000000000/listings`),
    start("search", "search --data search"),
    start("comps", "comps --data comps"),
    start("backup", "backup --to backup --every 5"),
    start(
      "alerts",
      `alerts --data alerts --wait 1 --smtp maildir:mail --comps ${urls.comps}
      --listing-page ${urls.web}/listing/{id}`,
    ),
  ]);
  await Promise.all([
    startConsole("web", SIGN_IN),
    startConsole("local", "--disclaimer <b>Unverified"),
  ]);
}
