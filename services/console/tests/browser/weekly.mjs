// A home leaves a weekly export and returns. The tests run in order, from an empty installation.
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { audit, browser, closePages, follow, press, see, signIn, visit } from "./chromium.mjs";
import { SIGN_IN } from "./fixture.mjs";
import {
  address,
  json,
  kill,
  run,
  start,
  startStore,
  stopAll,
  takeEmail,
  until,
  urls,
} from "./site.mjs";

const ADMIN = "admin@example.com";
const HOMES = 30;
const TAKE_OFF = /Take \d+ absent homes? off the market/;
/** @type {import("playwright-core").Page} */
let page;

const startWeb = (flags = "--uploads uploads") =>
  start(
    "web",
    `console ${SIGN_IN} --operator --search ${urls.search} --alerts ${urls.alerts} --warehouse tables ${flags}`,
  );
const archive = () => run("warehouse --warehouse tables --until-now");
const forSale = async () => (await json(`${urls.search}/v1/search?q=for+sale`)).total;

/** Reviews an export of the homes from `first` on. Only a price cut changes a modification time. */
async function review(first, isCut = true) {
  const row = (n) => {
    const [price, modified] = isCut && n === 0 ? [480_000, "02"] : [500_000, "01"];
    return `w${n},${n + 1} Sample Way,97035,Active,${price},2026-01-${modified}T12:00:00Z\n`;
  };
  const rows = Array.from({ length: HOMES - first }, (_, n) => row(first + n));
  const text = `ListingKey,Address,Zip,Status,ListPrice,ModificationTimestamp\n${rows.join("")}`;
  await page.goto(`${urls.web}/sources`);
  await page
    .getByLabel("Listings file")
    .setInputFiles({ name: "week.csv", mimeType: "text/csv", buffer: Buffer.from(text) });
  await see(page, "The whole file has been checked");
}

async function load(outcome = /^Loaded \d+ of \d+ records/) {
  await press(page, /^Load \d+ records$/);
  await see(page, outcome);
  await press(page, "Done");
  await see(page, "Upload a file");
}

describe("weekly exports", () => {
  before(async () => {
    await Promise.all([startStore([1]), address("web")]);
    await Promise.all([
      archive(),
      start("search", "search --data search"),
      start(
        "alerts",
        `alerts --data alerts --wait 0 --smtp maildir:mail --listing-page ${urls.web}/listing/{id}`,
      ),
    ]);
    await startWeb();
    page = await visit(`${urls.web}/sources`);
    await follow(page, "Sign in");
    await signIn(page, ADMIN);
    await review(0, false);
    await load();
    await page.goto(`${urls.web}/listing/w0`);
    await press(page, /^Favourite/);
    await page.locator("[title=Favourite][aria-pressed=true]").waitFor();
    await review(0);
    await load();
    // Otherwise, alerts could combine the first changes with those of the next export.
    await takeEmail(ADMIN, "$480,000");
  });
  after(() => browser.close().finally(stopAll));

  it("finds the cut between two exports, and shows it on the card", async () => {
    await until(async () => (await json(`${urls.search}/v1/search?min_cuts=1`)).total === 1);
    await page.goto(`${urls.web}/?q=price+cut`);
    await see(page, "Price cut $20K");
  });

  it("leaves an absent home on the market by default", async () => {
    await review(1);
    assert.equal(await page.getByLabel(TAKE_OFF).isChecked(), false);
    await load("Such homes stay on the market.");
    assert.equal(await forSale(), HOMES);
  });

  it("takes it off the market, keeps its history and tells its follower", async () => {
    await review(1);
    await page.getByLabel(TAKE_OFF).check();
    await audit(page, "upload-absent");
    await load("1 home was taken off the market.");
    await until(async () => (await forSale()) === HOMES - 1);
    const links = await takeEmail(ADMIN, "Off the market");
    await archive();
    // A new console has no cached history, and without uploads only the warehouse knows the age.
    await kill("web");
    await startWeb("");
    await until(async () => (await json(`${urls.web}/api/about`)).updated > Date.now() - 600_000);
    await page.goto(links.find((link) => link.includes("/listing/w0")));
    await see(page, "no longer in its source’s export");
    await see(page.locator(".live"), /Updated/);
    for (const event of ["Price cut", "Off the market"]) await see(page.getByRole("table"), event);
    assert.doesNotMatch(await page.locator("main").innerText(), /For sale|Withdrawn|Expired|Sold/);
    await audit(page, "listing-absent");
    await kill("web");
    await startWeb();
  });

  it("brings it back with the next file, although its modification time is unchanged", async () => {
    await review(0);
    await load();
    await until(async () => (await forSale()) === HOMES);
    await takeEmail(ADMIN, "Back on the market");
    await page.goto(`${urls.web}/listing/w0`);
    await see(page.locator(".listing-header"), "For sale");
    for (const event of ["Off the market", "Back on market"])
      await see(page.getByRole("table"), event);
  });

  it("asks again before it takes many homes off the market", async () => {
    await review(12);
    await page.getByLabel(TAKE_OFF).check();
    await see(page, "The file lacks 12 of its source's 30 offers.");
    assert(await page.getByRole("button", { name: "Load", exact: true }).isDisabled());
    await page.getByLabel("This export is complete").check();
    await load("12 homes were taken off the market.");
    await until(async () => (await forSale()) === HOMES - 12);
  });

  it("has no script error or accessibility violation on these pages", closePages);
});
