// An analyst's work: triage, a home's story, a valuation of one's own, and the alerts that follow.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { it } from "node:test";
import { hashOf } from "../../web/core/seen.js";
import { audit, exported, follow, press, search, see, signIn, visit } from "./chromium.mjs";
import { daysAgo, home, startConsole, valuationsReady } from "./fixture.mjs";
import { checkOffers, checkRenovation, checkStrategy, enter } from "./offers.mjs";
import { amend, json, kill, processes, takeEmail, until, urls, write } from "./site.mjs";

const MARKUP = "<img src=x onerror=window.injected=1> Call first";

const row = (page, id) => page.locator(`.results [data-home="${id}"]`);
const dollars = (text) => Number(text.replace(/\D/g, ""));
const house = (id, number, fields) =>
  home(id, { UnparsedAddress: `${number} Alder St`, ...fields });

async function signedIn(email, path) {
  const page = await visit(`${urls.web}/sign-in?${new URLSearchParams({ next: path })}`);
  await signIn(page, email);
  return page;
}

/** Runs an edit, and returns the estimate that results from it. */
async function edited(page, edit) {
  const figure = () => page.locator(".result").innerText();
  const before = await figure();
  await edit();
  await until(async () => (await figure()) !== before);
  return figure();
}

async function triage(page) {
  await press(page, "New 2");
  await page.getByLabel("Sort").selectOption("price");
  await see(page.locator(".results [data-home]").first(), "1 Alder St");
  await see(row(page, "noisy"), /^New$/);
  await see(row(page, "noisy"), /Flagged/);
  await page.locator("h1").click();
  await page.keyboard.type("jd");
  await page.getByLabel("Location").check();
  await audit(page, "dismiss");
  await page.keyboard.press("Enter");
  await row(page, "noisy").waitFor({ state: "detached" });
  // The next home takes the focus, so the keys continue there.
  await row(page, "keeper").locator(":focus").waitFor();
  await page.keyboard.type("sn");
  await page.getByLabel("Your private note").fill(MARKUP);
  await press(page, "Save note");
  await see(row(page, "keeper"), MARKUP);
  await see(page, "Shortlist 1");
  assert.equal(await page.evaluate(() => window.injected), undefined);
  await audit(page, "triage");
}

async function value(page) {
  await follow(page, "Make your valuation");
  await see(page, "To see your maximum offer");
  assert.equal(await page.locator(".sum").count(), 0);
  await edited(page, () => press(page, "Exclude comparable 1"));
  await edited(page, () => page.getByLabel("Distance").selectOption("0.805"));
  await press(page, "Add comparables");
  await page.getByRole("dialog").getByRole("checkbox").last().check();
  await edited(page, () => press(page, "Add"));
  await press(page, "Correct the facts");
  await page.getByLabel("Living area").fill("2200");
  await audit(page, "facts");
  const estimate = await edited(page, () => press(page, "Apply"));
  await enter(page, {
    "Repair costs": 40_000,
    "Closing costs": 3000,
    "Holding period": 6,
    "Holding costs": 1000,
    "Financing rate": 0,
    "Selling costs": 0,
    "Profit margin": 0,
    "Resale price": 900_000,
  });
  await see(page.locator(".sum div").last(), "$851,000");
  await page.getByLabel("Resale price").clear();
  const worth = await page.locator(".figure").innerText();
  const offer = `$${(dollars(worth) - 49_000).toLocaleString("en-US")}`;
  await see(page.locator(".sum div").last(), offer);
  await press(page, "Save valuation");
  await page.getByRole("button", { name: "Saved" }).waitFor();
  await audit(page, "valuation");
  return { estimate, worth, offer };
}

/** The first link is for the seller. The report then gains the offer, for a partner. */
async function report(page, offer) {
  await follow(page, "Make a report");
  await see(page.locator(".panel", { hasText: "Competing homes" }), "1 Alder St");
  await page.locator(".pin").first().waitFor();
  await audit(page, "report");
  await press(page, "Share");
  const token = new URL(await page.getByLabel("Link").inputValue()).searchParams.get("share");
  const { edits } = await json(`${urls.web}/api/shares/${token}`);
  assert.doesNotMatch(edits + page.url(), /plan|margin|repairs/);
  assert.doesNotMatch(await page.locator("main").innerText(), /Profit|Maximum offer|Bargain/);
  await press(page, "Cancel");
  await see(page, "Without your costs and profit");
  await press(page, "Revoke 2 Alder St");
  await page.getByText("Choose what the report includes").click();
  await page.getByLabel("Prepared by").fill("Alder Homes");
  await page.getByLabel("My costs").check();
  await page.emulateMedia({ media: "print" });
  await see(page, "Prepared by Alder Homes with Platbook");
  await see(page, offer);
  await see(page.locator(".grid"), /Area\s[+-][\d.]+%/);
  assert.equal(await page.locator("nav, input, select").filter({ visible: true }).count(), 0);
  const pdf = await page.pdf({ path: process.env.SHOTS && `${process.env.SHOTS}/report.pdf` });
  assert(`${pdf}`.match(/\/Type \/Page\b/g).length <= 3);
  await page.emulateMedia({ media: "screen" });
}

/** A visit to one ZIP must leave the homes of another new, and its own no longer. */
async function checkNewHomes(page) {
  const visits = `${urls.web}/api/account/entries/visits`;
  const stored = async () => (await page.request.get(visits)).text();
  for (const id of ["noisy", "keeper"])
    await until(async () => (await stored()).includes(hashOf(id)));
  const next = await page.context().newPage();
  await next.goto(`${urls.web}/opportunities?zip=98004&show=new`);
  await see(row(next, "elsewhere"), /^New$/);
  await next.goto(`${urls.web}/opportunities?zip=98103`);
  await see(next, "New 0");
  await next.close();
}

async function checkShortlist(page) {
  await page.goto(`${urls.web}/opportunities?show=shortlist`);
  await see(row(page, "keeper"), "below market value");
  await amend("keeper", { StandardStatus: "Pending" });
  await see(row(page, "keeper"), "Not flagged now");
  await page.reload();
  await see(row(page, "keeper"), /^Pending$/);
  await see(page, "Shortlist 1");
  assert.match(await exported(page), /^"keeper",.*"Pending"/m);
  await audit(page, "shortlist");
}

/** The owner is on the saved page. */
async function checkLink(owner, reader, link) {
  const token = new URL(link).searchParams.get("share");
  const shared = await json(`${urls.web}/api/shares/${token}`);
  assert.deepEqual(Object.keys(shared), ["listing", "edits"]);
  assert.doesNotMatch(shared.edits, /Call|morning/);
  const added = new URLSearchParams(shared.edits).get("include");
  await amend(added, { InternetEntireListingDisplayYN: false });
  await reader.goto(link);
  await see(reader, /1 added comparable\s+is no longer available/);
  await see(reader, "Maximum offer");
  assert.equal(await reader.locator(`.grid [data-home="${added}"]`).count(), 0);
  await amend("keeper", { InternetAutomatedValuationDisplayYN: false });
  await see(reader, /seller/i);
  assert.equal(await reader.locator(".figure, .sum").count(), 0);
  await see(owner, "With your costs and profit");
  await press(owner, "Revoke 2 Alder St, with your costs and profit");
  await see(owner, "The link no longer works");
  await reader.reload();
  await see(reader, "Link not available");
}

export function analystTests() {
  it("walks an analyst's morning from new opportunities to a shared report", async () => {
    await valuationsReady();
    const yesterday = await signedIn("morning@example.com", "/opportunities?zip=98103");
    await see(yesterday, "New 0");
    const visits = `${urls.web}/api/account/entries/visits`;
    await until(async () => (await (await yesterday.request.get(visits)).json()).entries.length);
    const page = await yesterday.context().newPage();
    await yesterday.close();
    const bellevue = {
      City: "Bellevue",
      PostalCode: "98004",
      Latitude: 47.62,
      Longitude: -122.205,
    };
    await write([house("elsewhere", 9, { ...bellevue, LotSizeSquareFeet: 9000, YearBuilt: 1960 })]);
    await until(async () => (await json(`${urls.comps}/v1/estimates/elsewhere`)).level);
    await write([
      house("noisy", 1, { ListPrice: 470_000 }),
      house("keeper", 2, { ListPrice: 475_000 }),
    ]);
    await page.goto(`${urls.web}/opportunities?zip=98103`);
    await triage(page);
    await checkNewHomes(page);
    await follow(page, "2 Alder St");
    const { estimate, worth, offer } = await value(page);
    await report(page, offer);
    await press(page, "Share");
    const link = await page.getByLabel("Link").inputValue();

    const colleague = await signedIn("colleague@example.com", link.replace(urls.web, ""));
    for (const text of [worth, offer, "Edited estimate", "Prepared by Alder Homes"])
      await see(colleague, text);
    await colleague.goto(`${urls.web}/listing/keeper`);
    assert.notEqual(await colleague.locator(".result").innerText(), estimate);
    assert.equal(await colleague.getByText("Call first").count(), 0);

    for (const path of ["listing/keeper", "compare?ids=keeper", "?q=2+Alder+St", "opportunities"]) {
      await page.goto(`${urls.web}/${path}`);
      await see(page, worth);
      await see(page, /edited/i);
      if (path.startsWith("compare")) for (const text of [offer, MARKUP]) await see(page, text);
    }
    await see(page, "Dismissed 1");
    assert((await exported(page)).includes(`,${dollars(estimate)},${dollars(offer)}`));
    await amend("noisy", { ListPrice: 460_000 });
    await see(row(page, "noisy"), "Cheaper than when you dismissed it at $470,000: Location");
    await amend("keeper", { ListPrice: 465_000 });
    await takeEmail("morning@example.com", "/listing/keeper");
    await checkOffers(page);
    await checkShortlist(page);
    // The value has followed the price cut, and the saved offer with it.
    await page.goto(`${urls.web}/valuation/keeper`);
    await see(page, "Edited estimate");
    const current = dollars(await page.locator(".figure").innerText());
    await follow(page, "Saved");
    await see(page, MARKUP);
    await see(page, `$${(current - 49_000).toLocaleString("en-US")}`);
    await audit(page, "saved-work");
    await checkLink(page, colleague, link);
  });

  it("tells a home's story, with its caveats and earlier sale, and ranks a ruin low", async () => {
    await write([
      house("ruin", 3, {
        ListPrice: 330_000,
        PublicRemarks: "Fire damage, uninhabitable. Sold as-is, cash only.",
        ListAgentFullName: "Listing Agent",
        ListAgentDirectPhone: "(206) 555-0100",
        OnMarketDate: daysAgo(120),
        ModificationTimestamp: new Date(Date.now() - 119 * 86_400_000).toISOString(),
        DaysOnMarket: 1,
      }),
      house("before", 3, {
        StandardStatus: "Closed",
        ClosePrice: 612_000,
        CloseDate: daysAgo(300),
      }),
    ]);
    const page = await visit(`${urls.local}/listing/ruin`);
    await see(page.locator(".caveat"), "Fire damage");
    await see(page.locator(".statistics"), /^120$/);
    await see(page.locator(".panel", { hasText: "Other listings" }), "$612,000");
    await see(page.locator('[href="tel:2065550100"]'), "555");
    await see(page.locator(".grid"), /lot · built \d{4}/);
    await see(page.locator(".grid"), "Large adjustments");
    const { confidence_reason: reason } = await json(`${urls.comps}/v1/estimates/ruin`);
    await see(page.locator(".confidence"), reason);
    assert.equal(await page.locator(".badge", { hasText: "confidence" }).count(), 1);
    assert(!(await page.locator(".adjustments dl").first().isVisible()));
    await page.locator(".adjustments summary").first().click();
    await see(page.locator(".adjustments"), "Condition");
    assert.doesNotMatch(await page.locator("main").innerText(), /remaining [-−]/);
    await audit(page, "story");
    await page.setViewportSize({ width: 360, height: 800 });
    assert((await page.locator(".figure").boundingBox()).y < 600);
    await page.setViewportSize({ width: 1280, height: 800 });
    await checkRenovation(page);
    await page.goto(`${urls.local}/opportunities?kind=all&table=1`);
    await see(row(page, "ruin"), "Needs work");
    assert.notEqual(await page.locator("tbody tr").first().getAttribute("data-home"), "ruin");
    await audit(page, "table");
    await press(page, "Asking");
    await until(async () => {
      const prices = (await page.locator("[data-label=Asking]").allInnerTexts()).map(dollars);
      return prices.length > 3 && prices.every((price, at) => !at || prices[at - 1] <= price);
    });
    await page.goto(`${urls.web}/listing/ruin`);
    await see(page, "First seen at");
    assert.doesNotMatch(await page.locator("tr", { hasText: "Listed" }).innerText(), /\$/);
    assert.equal(await page.getByText("555-0100").count(), 0);
  });

  it("saves, edits and pauses an alert with the page's minimum discount", async () => {
    const page = await signedIn("strict@example.com", "/opportunities?min_discount=0.3");
    await search(page, "Seattle WA");
    await page.waitForURL(/city=Seattle/i);
    await press(page, "Save search");
    await page.getByLabel("Name").fill("Deep");
    await press(page, "Save");
    await follow(page, "View saved searches");
    const { estimate } = await json(`${urls.comps}/v1/estimates/noisy`);
    await write([
      house("shallow", 4, { ListPrice: Math.round(estimate * 0.75) }),
      house("deep", 5, { ListPrice: Math.round(estimate * 0.6) }),
    ]);
    const links = await takeEmail("strict@example.com", " mi away");
    assert(links.some((link) => link.includes("/listing/deep")));
    assert(!links.some((link) => link.includes("shallow")));
    await page.locator(".email summary").click();
    await see(page.locator(".email"), /Market value/);
    // The log cannot check whether the comparables are still public.
    assert.doesNotMatch(await page.locator(".email").innerText(), /mi away/);
    await press(page, "Pause Deep");
    await see(page, "Paused");
    await follow(page, "Edit Deep");
    await page.getByLabel("Discount", { exact: true }).selectOption("0.2");
    await row(page, "shallow").waitFor();
    await press(page, "Update search");
    await press(page, "Save");
    await follow(page, "View saved searches");
    await see(page.locator(".entry", { hasText: "Paused" }), /20%/);
  });

  it("ranks offers by a payment, and emails the home that comes to meet it", async () => {
    const email = "budget@example.com";
    await checkStrategy(await signedIn(email, "/strategy?zip=98103&min_beds=7"), email);
  });

  it("finds basements and deals, with estimates in the results and their export", async () => {
    const page = await visit(urls.web);
    await search(page, "basement 98103");
    await see(page.locator(".cards"), /(below|above|At) market value \$\d/);
    const lines = (await exported(page)).trim().split("\n");
    assert.equal(lines.length - 1, dollars(await page.locator("h1").innerText()));
    assert.match(lines[1], /"Asking price",("")?,\d{6}/);
    await search(page, "deals in seattle");
    await page.waitForURL(/opportunities\?city=Seattle/i);
    await row(page, "bargain").waitFor();
  });

  it("lists opportunities with unknown counts while the alerts service hangs", async (test) => {
    test.after(() => processes.alerts.kill("SIGCONT"));
    processes.alerts.kill("SIGSTOP");
    const page = await visit(`${urls.local}/opportunities`);
    await row(page, "bargain").waitFor();
    // Had the list waited for the timeout, the page would report an error instead.
    await see(page, "are still loading");
    await see(page, "Shortlist –");
    processes.alerts.kill("SIGCONT");
    await see(page, "Shortlist 0");
  });

  it("transfers under 10 KB in a minute while no opportunity changes", async (test) => {
    const page = await visit(`${urls.local}/opportunities`);
    await row(page, "bargain").waitFor();
    // The page reads its estimates again once its stream opens, and its list two seconds later.
    const hasSettled = () => {
      const reads = performance.getEntriesByType("resource");
      return (
        reads.filter(({ name }) => name.includes("api/estimates")).length > 1 &&
        reads.every(({ responseEnd }) => performance.now() - responseEnd > 3000)
      );
    };
    await until(() => page.evaluate(hasSettled));
    const sizes = [];
    const requested = [];
    const began = Date.now();
    page.on("requestfinished", (request) => {
      sizes.push(request.sizes());
      requested.push(request.url());
    });
    await until(() => Date.now() - began >= 30_000);
    const parts = (await Promise.all(sizes)).flatMap(Object.values);
    const bytes = 2 * parts.reduce((sum, size) => sum + Math.max(size, 0), 0);
    test.diagnostic(`${sizes.length} requests in half a minute, or ${bytes} bytes per minute`);
    assert(bytes > 0 && bytes < 10_000, requested.join("\n"));
  });

  it("loads streets only after the visitor chooses their server", async () => {
    const paths = [];
    const server = createServer((request, response) => {
      paths.push(request.url);
      response.setHeader("content-type", "image/svg+xml");
      response.end('<svg xmlns="http://www.w3.org/2000/svg" width="256" height="256"/>');
    }).unref();
    await once(server.listen(0, "127.0.0.1"), "listening");
    const host = `127.0.0.1:${server.address().port}`;
    await startConsole(
      "streets",
      `--offer-tiles http://${host}/{z}/{x}/{y}.png --notice <i>Sample`,
    );
    const page = await visit(`${urls.streets}/listing/bargain`);
    await see(page.locator(".leaflet-control-scale"), /\d (ft|mi)/);
    await page.locator('[href*="openstreetmap.org/?mlat=47.672&mlon=-122.348"]').waitFor();
    await see(page.getByRole("complementary"), "<i>Sample");
    await audit(page, "streets");
    assert.deepEqual(paths, []);
    await press(page, `Show streets from ${host}`);
    await page.locator("img.leaflet-tile-loaded").first().waitFor();
    assert.match(paths[0], /^\/\d+\/\d+\/\d+\.png$/);
    await press(page, "Hide streets");
    await until(async () => !(await page.locator("img.leaflet-tile").count()));
    await kill("streets");
  });
}
