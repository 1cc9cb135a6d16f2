// Opportunities, listings, comparisons and markets, and their live updates.
import assert from "node:assert/strict";

import { it } from "node:test";
import { gapLabel, gapText, isGap } from "../../web/core/leads.js";
import { audit, exported, follow, press, search, see, visit } from "./chromium.mjs";
import { home, startConsole } from "./fixture.mjs";
import { amend, json, kill, until, urls, write } from "./site.mjs";
import { checkTypes } from "./types.mjs";

/** The cards lead with their gaps, which are those of their pins and decide their order. */
async function checkGaps(page) {
  const { briefs } = await json(`${urls.web}/api/leads?zip=98103`);
  const gaps = [];
  for (const card of await page.locator(".opportunity").all()) {
    const id = await card.getAttribute("data-home");
    const text = (await card.innerText()).replace(/\s+/g, " ");
    const { price, value, doubtful } = briefs.find((brief) => brief.id === id);
    const gap = 1 - price / value;
    assert(text.includes(`${gapText(gap)} Asking`), text);
    assert(isGap(gap) || !/Bargain|Strong/.test(text), text);
    if (!doubtful && isGap(gap)) gaps.push(gap);
  }
  assert(gaps.length > 1 && gaps.every((gap, at) => !at || gap <= gaps[at - 1]), `${gaps}`);
  await see(page.locator(".pin"), gapLabel(gaps[0]));
}

export function listingTests() {
  it("receives responses of the types that its scripts assume", checkTypes);

  it("lets an analyst find an opportunity, inspect its comparables, compare and export", async () => {
    const page = await visit(`${urls.web}/opportunities`);
    await search(page, "98103");
    await write([home("fresh", { ListPrice: 461_000 })]);
    await see(page, "$461,000");
    await audit(page, "opportunities");
    const csv = await exported(page);
    assert.match(csv, /^"bargain",.*,480000,/m);
    assert.match(csv, /"(strong|possible)",[\d.]+,"\d{4}-\d\d-\d\d"/);
    await checkGaps(page);
    await see(page, " adjusted)");
    assert(csv.includes(`"'=1+1;'@A1`), csv);
    await follow(page, "25474 Rainier St N");
    await see(page, "Comparable sales");
    // Only the warehouse has this intermediate price.
    await see(page.locator("tr", { hasText: "Price cut" }), "$640,000");
    await until(async () => (await page.locator(".pin").count()) === 11);
    assert.equal(await page.locator(".pin.dot").count(), 0);
    await audit(page, "listing");
    const estimate = await page.locator(".result").innerText();
    await press(page, "Exclude comparable 1");
    await until(async () => (await page.locator(".result").innerText()) !== estimate);
    const edited = await page.locator(".figure").innerText();
    await follow(page, "Compare side by side");
    await see(page, edited);
    await see(page, `edited from ${estimate}`);
    await see(page.locator(".best"), "$480,000");
    await see(page, "Home A");
    await see(page, "Similar homes");
    await audit(page, "compare");
    await press(page, /^Add /);
    await see(page, "Compare 5 homes");
    const comparison = await exported(page);
    assert.match(comparison, /"Estimate low","Estimate high",.*"Discount to estimate"/);
    assert.equal(comparison.trim().split("\n").length, 6);
  });

  it("labels sold prices and rents, and compares markets", async () => {
    const page = await visit(`${urls.web}/listing/sold`);
    await see(page, "$660,000 Sold price");
    await see(page.locator("tr", { hasText: "Dec 1, 2024" }), "$660,000");
    await see(page.locator("tr", { hasText: "Aug 1, 2024" }), "$699,000");
    await follow(page, "Markets");
    await press(page, "Median price");
    await see(page.locator("tbody tr").first(), "Seattle");
    await press(page, "Median price");
    await see(page.locator("tbody tr").first(), "Bellevue");
    await audit(page, "markets");
    assert.match(await exported(page), /"Months of supply".*\r\n,"Bellevue","all"/);
    await search(page, "seattle wa");
    await follow(page, "98103");
    await page.getByLabel("Another ZIP").fill("98004 ");
    await press(page, "Compare");
    await see(page, "98004 · Bellevue");
    await see(page.locator("time-chart"), "98004");
    await see(page, "−$220K");
    await see(page, "−$33K");
    await page.getByText(/median of three months, with\s+\d+ to \d+ closings/).click();
    await see(page.locator("details tbody"), "Incomplete");
    await page.getByText(/median of three months/).click();
    await audit(page, "market");
    await press(page, "For rent");
    await see(page.locator(".statistics"), "$2,400/mo");
  });

  it("updates more tabs than a browser has connections, through rejections and restarts", async () => {
    const url = `${urls.local}/compare?ids=rental`;
    const first = await visit(`${urls.local}/nothing`);
    await first.route(/api\/live/, (route) => route.fulfill({ status: 429 }));
    await first.goto(url);
    await see(first, "Disconnected");
    await first.unrouteAll();
    const tabs = [first];
    while (tabs.length < 7) {
      tabs.push(await first.context().newPage());
      await tabs.at(-1).goto(url);
    }
    const allSee = (text) => Promise.all(tabs.map((tab) => see(tab, text)));
    await allSee("$2,400/mo");
    await amend("rental", { ListPrice: 2300 });
    await allSee("$2,300/mo");
    await tabs.shift().close();
    await kill("local");
    await allSee("Disconnected");
    await amend("rental", { ListPrice: 2200 });
    await startConsole("local");
    await allSee("$2,200/mo");
  });

  it("ranks more ZIPs of a city than a facet holds, and says when some are left out", async () => {
    const homes = (City, first, length) =>
      Array.from({ length }, (_, at) => ({
        ListingKey: `${City}-${first + at}`,
        City,
        PostalCode: `${first + at}`,
        StandardStatus: "Active",
        ListPrice: 300_000,
      }));
    const all = [
      ...homes("Chicago", 60601, 52),
      { ...homes("Chicago", 0, 1)[0], PostalCode: null },
      ...homes("Houston", 77001, 50),
      ...homes("Houston", 77339, 1),
    ];
    await write(all);
    const cities = `${urls.search}/v1/search?city=Chicago&city=Houston`;
    await until(async () => (await json(cities)).total === all.length);
    const page = await visit(`${urls.web}/zip?city=Chicago`);
    await see(page, "60652");
    assert.equal(await page.locator("tbody tr").count(), 52);
    assert.equal(await page.getByText("may be incomplete").count(), 0);
    await page.goto(`${urls.web}/zip?city=Houston`);
    await see(page, /Only 50 ZIPs .* Enter a missing ZIP/);
  });

  it("shows the count and median of 6,000 homes during 1,000 price changes", async (test) => {
    const homes = Array.from({ length: 6000 }, (_, at) => ({
      ListingKey: `large-${String(at).padStart(4, "0")}`,
      PostalCode: "10001",
      StandardStatus: "Active",
      ListPrice: 300_000 + at * 100,
    }));
    // The homes on the first page are as large as real records.
    const remarks = { PublicRemarks: "Bright and spacious. ".repeat(600) };
    await write(homes.map((one, at) => (at < 30 ? home("", { ...one, ...remarks }) : one)));
    const page = await visit(`${urls.web}/zip/10001`);
    const figures = page.locator(".statistics");
    await see(figures, "$599,950");
    const bytes = await page.evaluate(() =>
      performance
        .getEntriesByType("resource")
        .filter(({ name }) => /\/api\/(?!map)/.test(name))
        .reduce((sum, entry) => sum + entry.decodedBodySize, 0),
    );
    test.diagnostic(`the first view transferred ${bytes} bytes of listing data`);
    assert(bytes > 0 && bytes < 300_000);
    for (const [step, median] of ["$574,950", "$549,950", "$524,950", "$499,950"].entries()) {
      await write(
        homes
          .slice(5000 + step * 250)
          .slice(0, 250)
          .map((one) => ({ ...one, ListPrice: 200_000 })),
      );
      await see(figures, median);
      assert.equal(await figures.locator("dd").first().innerText(), "6,000");
    }
    await amend("large-0001", { MlgCanView: false });
    await amend("large-0002", { PostalCode: "10002" });
    await fetch(`${urls.router}/v1/listings/large-0003`, { method: "DELETE" });
    await see(figures, "5,997");
    const first = await json(`${urls.web}/api/zips/98103`);
    const rest = await json(`${urls.web}/api/zips/98103?after=${first.next}`);
    assert.deepEqual([first.hits.length + rest.hits.length, rest.next], [first.total, null]);
  });
}
