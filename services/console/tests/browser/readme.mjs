// Takes the screenshots of the README and the manual from `platbook demo`, and audits its pages.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { audit, browser, closePages, follow, press, see, visit } from "./chromium.mjs";
import { enter } from "./offers.mjs";
import { json, startDemo, stopAll, until, write } from "./site.mjs";

const site = await startDemo();
const page = await visit(`${site}/opportunities`);

/** @param {string} name */
async function save(name) {
  await page.waitForFunction(
    () => !document.querySelector(".skeleton, .leaflet-tile:not(.leaflet-tile-loaded)"),
  );
  await page.evaluate(() => scrollTo(0, 0));
  await page.screenshot({
    path: fileURLToPath(new URL(`../../../../docs/images/${name}.png`, import.meta.url)),
  });
}

await see(page.locator(".place"), "Seattle");
await save("opportunities");

const best = async (query) =>
  (await json(`${site}/api/opportunities?${query}`)).opportunities.map(({ card }) => card.id);
const [bargains, renovations] = await Promise.all(["kind=bargain", "kind=renovation"].map(best));
await page.goto(`${site}/listing/${renovations[0]}`);
await follow(page, "Make your valuation");
await enter(page, {
  "Repair costs": 70_000,
  "Closing costs": 6000,
  "Holding period": 6,
  "Holding costs": 900,
  "Financing rate": 11,
  "Selling costs": 6,
  "Profit margin": 12,
});
await press(page, "Exclude comparable 2");
await see(page, "Edited estimate");
await page.setViewportSize({ width: 1280, height: 1100 });
await save("valuation");

// The house of the quick start, after its price cut.
await write([
  {
    ListingKey: "TOUR1",
    StandardStatus: "Active",
    ListPrice: 480_000,
    UnparsedAddress: "100 Example Way",
    City: "Redmond",
    StateOrProvince: "WA",
    PostalCode: "98052",
    Latitude: 47.695,
    Longitude: -122.11,
    PropertyType: "Residential",
    PropertySubType: "Single Family Residence",
    BedroomsTotal: 4,
    BathroomsTotalDecimal: 2.5,
    LivingArea: 2400,
    LotSizeSquareFeet: 9000,
    YearBuilt: 1985,
  },
]);
await until(async () => (await best("zip=98052")).includes("TOUR1"));
await page.setViewportSize({ width: 1280, height: 800 });
await page.goto(`${site}/opportunities?zip=98052`);
await see(page, "100 Example Way");
await save("quickstart");

for (const [name, path] of Object.entries({
  opportunities: "/opportunities",
  renovations: "/opportunities?kind=renovation",
  search: "/",
  fixers: "/?q=fixer+upper+in+kent",
  listing: `/listing/${bargains[0]}`,
  valuation: `/valuation/${renovations[0]}`,
  compare: `/compare?ids=${bargains[0]},${bargains[1]},${renovations[0]}`,
  markets: "/zip",
  market: "/zip/98103",
  saved: "/saved",
  cluster: "/cluster",
})) {
  await page.goto(site + path);
  await audit(page, `demo-${name}`);
  assert.doesNotMatch(await page.locator("main").innerText(), /no data after|newer sales/i, name);
}
await closePages();
await browser.close();
stopAll();
