// Steps of the analyst's scenarios that concern offers and the comparison.
import assert from "node:assert/strict";
import { audit, exported, follow, press, see } from "./chromium.mjs";
import { home } from "./fixture.mjs";
import { amend, json, takeEmail, until, urls, write } from "./site.mjs";

const money = (amount) => `$${Math.round(amount).toLocaleString("en-US")}`;
const result = (page) => page.locator(".sum div").last();

/** @type {(page: import("./chromium.mjs").Page, values: Record<string, number>) => Promise<void>} */
export const enter = async (page, values) => {
  for (const [label, value] of Object.entries(values))
    await page.getByLabel(label).fill(`${value}`);
};

/** The user has entered $3,000 of closing costs and $6,000 of holding costs for another home. */
export async function checkOffers(page) {
  const { value } = await json(`${urls.comps}/v1/estimates/bargain`);
  await page.goto(`${urls.web}/valuation/bargain`);
  await see(result(page), money(value.price - 9000));
  await enter(page, { "Holding period": 10 });
  await see(result(page), money(value.price - 13_000));
  await press(page, "Use my defaults");
  assert.equal(await page.getByLabel("Holding period").inputValue(), "6");
  await enter(page, { "Holding period": 2 });
  await press(page, "Save as my defaults");
  const visits = `${urls.web}/api/account/entries/visits`;
  await until(async () => (await (await page.request.get(visits)).text()).includes("months=2"));

  // A link of an earlier release has no plan, and does not take the reader's defaults.
  await page.goto(
    `${urls.web}/valuation/bargain?repairs=40000&closing=9000&margin=10&resale=900000`,
  );
  await see(result(page), "$761,000");
  await press(page, "Rent out");
  await enter(page, {
    "Monthly rent": 3000,
    "Property tax": 1350,
    Vacancy: 5,
    "Upkeep and management": 15,
    "Home insurance": 1000,
  });
  await see(page.locator(".sum"), "5.0%");
  await see(result(page), "$2,204/mo");
  await press(page, "Live in");
  await enter(page, { "Purchase price": 400_000, "Down payment": 25, "Mortgage rate": 6 });
  await see(result(page), "$1,995");
}

/** `ruin` is fire-damaged, and cheaper than `bargain`. */
export async function checkRenovation(page) {
  await page.goto(`${urls.local}/compare?ids=bargain,ruin`);
  const row = (label) =>
    page.getByRole("row").filter({ has: page.getByText(label, { exact: true }) });
  await see(row("Caveats"), "“Fire damage”");
  await see(row("Price"), "Lowest, but see caveats");
  assert.equal(await page.locator('.best[data-letter="B"]').count(), 0);
  await see(row("Confidence"), "confidence");
  const { after_repair: repaired } = await json(`${urls.comps}/v1/estimates/ruin`);
  await see(row("Value after repair"), money(repaired.value.price));
  assert.match(await exported(page), /"Edits","Caveats".*Fire damage/s);
  await audit(page, "compare-caveats");

  // These sales have neither the asking prices nor the remarks from which comps derives these.
  const derived = {
    likely_close: { price: 326_700, p10: 310_000, p90: 345_000, ratio: 0.99, sales: 200 },
    caveats: [],
    reasons: [{ kind: "suspect_words", text: "The remarks resemble others: “rehab”" }],
  };
  await page.route(/api\/estimates\/ruin/, async (route) =>
    route.fulfill({ json: { ...(await json(route.request().url())), ...derived } }),
  );
  await page.reload();
  await see(row("Caveats"), "“rehab”");
  await see(row("Price"), "Lowest, but check the remarks");
  await page.goto(`${urls.local}/valuation/ruin?repairs=100000`);
  await see(result(page), money(repaired.value.price - 100_000));
  await see(page.locator(".likely-close"), "$327K");
  await see(page, "breaks even if the work costs");
  await page.getByText("Comparables after repair").click();
  await see(page.locator("details[open]"), "good condition");
  await page.unrouteAll({ behavior: "ignoreErrors" });
}

/** The page is that of a strategy for the homes with seven bedrooms, of which there are none yet. */
export async function checkStrategy(page, email) {
  const large = (id, number, fields) =>
    home(id, { UnparsedAddress: `${number} Birch St`, BedroomsTotal: 7, ...fields });
  const row = (id) => page.locator(`.results [data-home="${id}"]`);
  await write([
    large("taxed", 1, { ListPrice: 1_100_000, TaxAnnualAmount: 12_000 }),
    large("untaxed", 2, { ListPrice: 950_000, TaxAnnualAmount: null }),
  ]);
  await json(`${urls.comps}/v1/estimates/untaxed?min_at=${Date.now()}`);
  await press(page, "Flip with a loan");
  await see(page, "No home meets your margin");
  await see(row("taxed"), "off the asking price");
  await see(row("taxed"), /(below|above|At) market value/);
  await press(page, "Rent out");
  await press(page, "Enter your numbers");
  await page.getByRole("dialog").getByRole("button", { name: "Rental with cash" }).click();
  await page.getByLabel("Rent table").fill("98103, 1,500");
  await press(page, "Rank homes");
  await see(page.getByRole("dialog"), "is not a ZIP and monthly rents");
  await press(page, "Cancel");
  await press(page, "Live in");
  await press(page, "Enter your numbers");
  await enter(page, { "Down payment": 20, "Mortgage rate": 6, "Home insurance": 1200 });
  await audit(page, "strategy-numbers");
  await press(page, "Rank homes");
  await see(page.locator(".results [data-home]").first(), "$6,376");
  await see(row("untaxed"), "at least $4,657");
  assert.match(await exported(page), /^"untaxed",.*,"tax",.*,4657,/m);
  await audit(page, "strategy");
  await press(page, "Your numbers");
  await enter(page, { "Maximum payment": 6000 });
  await press(page, "Rank homes");
  await see(page, "Left out for an unknown cost or value: 1.");
  await press(page, "Save search");
  await page.getByLabel("Name").fill("Budget");
  await press(page, "Save");
  await follow(page, "View saved searches");
  await amend("untaxed", { ListPrice: 940_000 });
  await amend("taxed", { ListPrice: 1_000_000 });
  const links = await takeEmail(email, "Your monthly payment: $5,896");
  assert(!links.some((link) => link.includes("untaxed")));
  await follow(page, "Budget");
  await see(row("taxed"), "$5,896");
  await follow(page, "1 Birch St");
  await see(result(page), "$5,896");
}
