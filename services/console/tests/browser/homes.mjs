// A user's work on a home that is relisted, and the value of a home without a listing.
import assert from "node:assert/strict";
import { it } from "node:test";
import { audit, follow, press, see, signIn, visit } from "./chromium.mjs";
import { home } from "./fixture.mjs";
import { enter } from "./offers.mjs";
import { amend, json, takeEmail, until, urls, write } from "./site.mjs";

const USER = "relisted@example.com";

async function writeNote(page, text) {
  await press(page, "Note on 77 Again St");
  await page.getByLabel("Your private note").fill(text);
  await press(page, "Save note");
  await page.locator("dialog[open]").waitFor({ state: "detached" });
}

export function homeTests() {
  it("keeps the note and the favourite of a relisted home, and emails its status", async () => {
    const fields = { UnparsedAddress: "77 Again St", ListPrice: 810_000 };
    await write([home("first", fields)]);
    const page = await visit(`${urls.web}/sign-in?next=/listing/first`);
    await signIn(page, USER);
    const stored = async (path) =>
      (await page.request.get(`${urls.web}/api/account/${path}`)).json();
    await writeNote(page, "Cracked foundation");
    const heart = page.getByRole("button", { name: "Favourite 77 Again St" });
    await heart.click();
    await heart.and(page.locator("[aria-pressed=true]")).waitFor();
    await write([home("second", fields)]);
    await amend("first", { StandardStatus: "Canceled" });
    await until(async () => (await stored("favourites")).favourites[0].listings?.[0] === "second");

    await page.goto(`${urls.web}/saved`);
    await press(page, "Edit Favourites");
    await page.getByLabel("Price cuts").uncheck();
    await audit(page, "favourites-alert");
    await press(page, "Save");
    await until(async () => `${(await stored("searches")).searches[0].events}` === "status");
    await follow(page, "77 Again St");
    await page.waitForURL(/listing\/second/);
    await see(page, "Cracked foundation");
    await amend("second", { StandardStatus: "Pending" });
    await takeEmail(USER, "Now Pending");
    await writeNote(page, "");
    await heart.click();
    await until(async () => !(await stored("favourites")).favourites.length);
    assert.deepEqual((await stored("entries/notes")).entries, []);
  });

  it("values a home that has no listing, and a sold one today", async () => {
    const page = await visit(`${urls.local}/home`);
    await page.getByLabel("ZIP").fill("98103");
    await page.getByLabel("Living area").fill("2000");
    const position = page.getByLabel("Latitude, longitude");
    // The map moves to the ZIP once that has been looked up.
    await page.locator('.map a[href*="/47.6"]').waitFor();
    await page.locator(".leaflet-container").click();
    assert.match(await position.inputValue(), /^47\.6\d+, -122\.3\d+$/);
    await page.getByLabel("Year built").fill("26");
    await press(page, "Value this home");
    await see(page.getByRole("alert"), /year.built/i);
    await page.getByLabel("Year built").fill("1926");
    await press(page, "Value this home");
    const [Latitude, Longitude] = (await position.inputValue()).split(",").map(Number);
    const body = JSON.stringify({
      PostalCode: "98103",
      Latitude,
      Longitude,
      LivingArea: 2000,
      YearBuilt: 1926,
    });
    const { value } = await (
      await fetch(`${urls.comps}/v1/estimates`, { method: "POST", body })
    ).json();
    await see(page.locator(".figure"), `$${value.price.toLocaleString("en-US")}`);
    assert.doesNotMatch(await page.locator("main").innerText(), /A flag|not on offer/);
    await enter(page, {
      "Repair costs": 40_000,
      "Holding period": 6,
      "Holding costs": 1000,
      "Financing rate": 0,
      "Selling costs": 0,
      "Profit margin": 0,
    });
    const offer = `$${(value.price - 46_000).toLocaleString("en-US")}`;
    await see(page.locator(".sum div").last(), offer);
    await page.reload();
    await see(page.locator(".outcome"), offer);
    await audit(page, "home");

    await page.goto(`${urls.local}/listing/sold`);
    await follow(page, "Value it today");
    await see(page, "Market value today");
    const today = await json(page.url().replace("/home", "/api/home"));
    assert.deepEqual(today.facts, (await json(`${urls.comps}/v1/estimates/sold`)).facts);
    assert(today.as_of > "2024-12-01" && today.value.price > 0);
  });
}
