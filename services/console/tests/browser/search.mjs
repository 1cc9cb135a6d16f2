// The search page and its map.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { it } from "node:test";
import { audit, press, search, see, visit } from "./chromium.mjs";
import { home, startConsole } from "./fixture.mjs";
import { amend, dir, json, kill, until, urls, write } from "./site.mjs";

/** @type {(page: import("./chromium.mjs").Page, filters: string) => Promise<void>} */
const seeCount = async (page, filters) => {
  const { total } = await json(`${urls.search}/v1/search?market=sale&${filters}`);
  assert(total > 0, filters);
  await see(page, new RegExp(`^${total} homes?$`));
};

export function searchTests() {
  it("turns text into removable filters, and keeps filters when a suggestion is chosen", async () => {
    const page = await visit(urls.web);
    const box = page.getByLabel("Search homes");
    await box.fill("3 bed seattle under 600k");
    await seeCount(page, "status=Active&city=Seattle&min_beds=3&max_price=600000");
    await audit(page, "search");
    await press(page, "Filters");
    assert.equal(await page.getByLabel("Bedrooms, minimum").inputValue(), "3");
    assert(await page.getByRole("checkbox", { name: /^Seattle/ }).isChecked());
    await page.getByLabel("Bedrooms, minimum").fill("2");
    await press(page, "Show homes");
    await seeCount(page, "status=Active&city=Seattle&min_beds=2&max_price=600000");
    assert.equal(await box.inputValue(), "seattle under 600k");
    await press(page, "Filters");
    await page.getByRole("textbox", { name: "Listing office" }).fill("Oak, Elm & Co.");
    await page.getByRole("textbox", { name: /^Source/ }).fill("Metro MLS");
    await press(page, "Show homes");
    await press(page, "Remove Listed by Oak, Elm & Co.");
    assert.deepEqual(new URL(page.url()).searchParams.getAll("source"), ["Metro MLS"]);
    for (let step = 0; step < 3; step++) await page.goBack();
    await press(page, /Remove 3/);
    await seeCount(page, "status=Active&city=Seattle&max_price=600000");
    await search(page, "sold 98103");
    await seeCount(page, "status=Closed&zip=98103");
    for (const text of [
      "25474 Rainier St N, Seattle, WA 98103",
      "25474 Rainier Street N",
      "lake view",
    ]) {
      await search(page, text);
      await see(page, "25474 Rainier St N, Seattle");
    }
    await search(page, "bellevue craftsman");
    await press(page, /Search without .Bellevue/);
    await see(page.locator("mark"), "Craftsman");
    await press(page, "Filters");
    await audit(page, "filters");
    await page.getByLabel("Bedrooms, minimum").fill("4");
    await press(page, "Show homes");
    await see(page, "No homes match");
    await box.fill("bel");
    await see(page.getByRole("listbox"), "Bellevue");
    await page.locator(".live").click();
    await page.getByRole("listbox").waitFor({ state: "hidden" });
    await box.fill("bell");
    await see(page.getByRole("listbox"), "Bellevue");
    await box.press("ArrowDown");
    await box.press("Enter");
    assert.match(await box.inputValue(), /^Bellevue/);
    await seeCount(page, "status=Active&city=Bellevue&min_beds=4");
  });

  it("restores results and scroll position, and refuses a sixth home to compare", async () => {
    const page = await visit(`${urls.web}/?zip=98103&utm_source=email`);
    await page.getByLabel("Sort").selectOption("Price: high to low");
    await press(page, "Show more");
    await press(page, "Show more");
    const link = page.locator(".cover").nth(55);
    await page.locator(".card .estimate").nth(55).waitFor();
    await link.hover();
    const before = { text: await link.innerText(), scroll: await page.evaluate(() => scrollY) };
    const prices = (await page.locator(".price b").allInnerTexts()).map(
      (text) => +text.replace(/\D/g, ""),
    );
    assert.deepEqual(
      prices,
      prices.toSorted((a, b) => b - a),
    );
    await link.click();
    await see(page, "Price history");
    await page.goBack();
    await page.waitForFunction((scroll) => scrollY === scroll, before.scroll);
    assert.equal(await link.innerText(), before.text);
    for (let at = 0; at < 6; at++) await page.getByTitle("Compare").nth(at).click();
    await see(page, "Remove one first");
    assert.equal(await page.getByTitle("Compare").first().getAttribute("aria-pressed"), "true");
    await page.setViewportSize({ width: 360, height: 800 });
    assert(
      (await page
        .locator(".card")
        .first()
        .evaluate((card) => card.offsetTop)) < 320,
    );
    await page.getByText("Open comparison").click();
    await see(page, "Compare 5 homes");
    await audit(page, "compare-five");
  });

  it("frames results on a labelled map, links pins to cards, and searches a drawn area", async () => {
    const page = await visit(`${urls.web}/?zip=98103`);
    await see(page.locator(".place"), "Seattle");
    await page.waitForFunction(() =>
      [...document.querySelectorAll("canvas.leaflet-tile")].some((tile) =>
        tile.getContext("2d").getImageData(0, 0, 256, 256).data.some(Boolean),
      ),
    );
    await page.locator(".card").first().hover();
    await page.locator(".pin[data-linked]").waitFor();
    await press(page, "Draw area");
    for (const [x, y] of [
      [100, 200],
      [500, 200],
      [300, 450],
    ])
      await page.locator(".map").click({ position: { x, y } });
    await press(page, "Apply area");
    await seeCount(page, `status=Active&${new URL(page.url()).searchParams}`);
    await press(page, "Zoom in");
    await press(page, "Search this area");
    await press(page, "Remove ZIP 98103");
    await search(page, "Honolulu");
    await press(page, /^\$450K/);
    await page.locator(".preview").click();
    await page.reload();
    await see(page, "$450,000");
    assert.equal(page.url(), `${urls.web}/listing/HI.1`);
  });

  it("uses the configured outlines, tiles and field mapping", async () => {
    const ring = [
      [-122.35, 47.67],
      [-122.34, 47.67],
      [-122.34, 47.68],
      [-122.35, 47.67],
    ];
    writeFileSync(`${dir}/outlines.json`, JSON.stringify({ type: "Polygon", coordinates: [ring] }));
    writeFileSync(`${dir}/fields.toml`, '[fields]\nprice = "/Offer/Amount"');
    await write([home("mapped", { Offer: { Amount: "$712,345" } })]);
    await startConsole(
      "custom",
      `--config fields.toml --outlines outlines.json
      --tiles ${urls.local}/icon.svg?{z}/{x}/{y} --map-attribution <Census>`,
    );
    const page = await visit(`${urls.custom}/listing/mapped`);
    await see(page, "$712,345");
    await see(page, "<Census>");
    await page.locator(".leaflet-outlines-pane canvas").waitFor();
    await page.locator("img.leaflet-tile-loaded").first().waitFor();
    await kill("custom");
  });

  it("shows the disclaimer as text, if there is one", async () => {
    await see((await visit(`${urls.local}/zip`)).getByRole("contentinfo"), "<b>Unverified");
    const page = await visit(`${urls.web}/zip`);
    await page.getByRole("heading", { level: 1 }).waitFor();
    assert.equal(await page.getByRole("contentinfo").count(), 0);
    assert.equal(await page.getByRole("complementary").count(), 0);
  });

  it("filters by source, and links a listing to the others of its office", async () => {
    const office = { ListOfficeName: "Peña & Co" };
    const pulled = { ...office, "@platbook.source": "north" };
    await write([home("pulled", pulled), home("loaded", office)]);
    await until(async () => (await json(`${urls.search}/v1/search?office=pena+co`)).total === 2);
    const page = await visit(`${urls.web}/?source=north`);
    await see(page, /^1 home$/);
    await see(page, "Source: north");
    await page.locator(".cover").click();
    await page.getByRole("link", { name: "Peña & Co" }).click();
    await see(page, /^2 homes$/);
    await see(page, "Listed by Peña & Co");
    for (const id of ["pulled", "loaded"])
      await fetch(`${urls.router}/v1/listings/${id}`, { method: "DELETE" });
  });

  it("escapes listing text, drops hidden and deleted results, and reports errors", async () => {
    await write(["gone", "hidden"].map((id) => home(id, { PublicRemarks: "A curious house" })));
    await until(async () => (await json(`${urls.search}/v1/search?q=curious`)).total === 3);
    const page = await visit(`${urls.web}/?q=curious`);
    await see(page, "onerror=window.injected");
    await page.keyboard.press("Tab");
    assert.equal(await page.locator(":focus").innerText(), "Skip to content");
    await fetch(`${urls.router}/v1/listings/gone`, { method: "DELETE" });
    await amend("hidden", { InternetEntireListingDisplayYn: false });
    await see(page, /^1 home$/);
    await page.locator(".cover").click();
    await see(page, "<img src=x");
    assert.equal(await page.evaluate(() => window.injected), undefined);
    assert.deepEqual((await json(`${urls.web}/api/timeline/hidden`)).events, []);
    assert.equal((await fetch(`${urls.web}/api/estimates/hidden`)).status, 404);
    assert.equal((await fetch(`${urls.web}/api/opportunities?%76iew=full`)).status, 400);
    await page.goto(`${urls.web}/?zip=12`);
    await see(page.getByRole("alert"), "ZIP");
    await audit(page, "error");
  });
}
