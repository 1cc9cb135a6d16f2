// A console for members only, from its first administrator to a removal.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { it } from "node:test";
import { audit, follow, press, see, visit } from "./chromium.mjs";
import { home, SIGN_IN, startConsole } from "./fixture.mjs";
import { amend, dir, kill, run, takeEmail, until, urls, write } from "./site.mjs";

const IMAGE =
  '<svg xmlns="http://www.w3.org/2000/svg" width="256" height="256"><path d="M0 90h256M90 0v256" stroke="gray"/></svg>';
/** The key keeps sessions valid across a restart. */
const FIRM = `--members @example.org --session-key ${"k".repeat(32)}`;
const PHOTO = "https://127.0.0.1:1/front.svg";

async function firstAdministrator() {
  await run(`console invite --alerts ${urls.alerts} --public-url ${urls.firm}`);
  // The log also has the links that earlier tests have used.
  const links = readFileSync(`${dir}/command.log`, "utf8").match(/\S+#setup-\w+/g);
  const page = await visit(links.at(-1));
  await page.getByLabel("Email").fill("owner@example.org");
  await audit(page, "setup");
  await press(page, "Become the administrator");
  await follow(page, "Operations");
  await follow(page, "Members");
  return page;
}

/** On a phone, each comparable has a pin or a dot where the map's scale puts it. */
async function checkMap(page) {
  await page.setViewportSize({ width: 360, height: 800 });
  const [response] = await Promise.all([page.waitForResponse(/api\/report/), page.reload()]);
  const { comparables } = (await response.json()).valuation;
  await page.locator(".leader").first().waitFor({ state: "attached" });
  const { marks, scale, width } = await page.evaluate(() => {
    const all = document.querySelectorAll('.pin, .leader:not([fill="none"])');
    const [origin, ...marks] = [document.querySelector(".pin.accent"), ...all]
      .map((mark) => mark.getBoundingClientRect())
      .map((box) => [box.x + box.width / 2, box.y + box.height / 2]);
    const bar = document.querySelector(".leaflet-control-scale-line");
    const offsets = marks.map(([x, y]) => [x - origin[0], origin[1] - y]);
    return { marks: offsets, scale: bar.textContent, width: bar.offsetWidth };
  });
  const metres = Number.parseFloat(scale) * (scale.endsWith("mi") ? 1609.3 : 0.3048);
  const perDegree = (111_195 * width) / metres;
  const { Latitude, Longitude } = home("bargain");
  for (const { id, latitude, longitude } of comparables) {
    const east = (longitude - Longitude) * perDegree * Math.cos((Latitude * Math.PI) / 180);
    const north = (latitude - Latitude) * perDegree;
    assert(
      marks.some(([x, y]) => Math.hypot(x - east, y - north) < 5),
      id,
    );
  }
}

/** A stand-in for a tile server, which records the paths that it is asked for. */
async function tileServer() {
  const paths = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    response.setHeader("content-type", "image/svg+xml");
    response.end(IMAGE);
  }).unref();
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { host: `127.0.0.1:${server.address().port}`, paths };
}

/** Nothing is loaded from other hosts until the owner chooses so, which outlasts the console. */
async function turnOnStreetsAndPhotos(owner, { host, paths }) {
  await owner.goto(`${urls.firm}/listing/fixer`);
  await see(owner, "Comparable sales");
  assert.equal(await owner.locator(".gallery").count(), 0);
  await follow(owner, "Turn on streets");
  await owner.getByLabel("Show streets").check();
  await owner.getByLabel("Tile address").fill(`http://${host}/map.png`);
  await see(owner, new RegExp(`loads its maps from ${host}`));
  await press(owner, "Save settings");
  await see(owner, "must contain {z}, {x} and {y}");
  await owner.getByLabel("Tile address").fill(`http://${host}/{z}/{x}/{y}.png`);
  await owner.getByLabel("Credit").fill("<b>Stand-in");
  await owner.getByLabel("Show listing photos").check();
  await press(owner, "Save settings");
  await see(owner, "Saved. Other members");
  await audit(owner, "settings");
  assert.deepEqual(paths, []);
  await kill("firm");
  await startConsole("firm", FIRM);
  // The browser itself stands in for the photo's host, since pages load only encrypted ones.
  await owner.route(PHOTO, (route) => route.fulfill({ contentType: "image/svg+xml", body: IMAGE }));
  await owner.goto(`${urls.firm}/listing/fixer`);
  await until(() => owner.locator(".gallery img").evaluate((photo) => photo.naturalWidth));
  await owner.locator("img.leaflet-tile-loaded").first().waitFor();
  await see(owner, "<b>Stand-in");
  await audit(owner, "listing-streets");
}

/** Returns what the reader of a new link sees, and what a valuation tells that reader. */
async function readShared(owner, reader) {
  await press(owner, "Share");
  const link = await owner.getByLabel("Link", { exact: true }).inputValue();
  await press(owner, "Cancel");
  await reader.goto(link.replace("/report/", "/valuation/"));
  await reader.waitForURL(link);
  await reader.locator("img.leaflet-tile-loaded").first().waitFor();
  const path = link.replace("/report/", "/api/report/");
  const headers = { "Platbook-Share": new URL(link).searchParams.get("share") };
  const response = await reader.request.get(path.split("?")[0], { headers });
  const { valuation } = await response.json();
  return { text: await reader.locator("main").innerText(), valuation };
}

async function checkSellersReport(owner, seller) {
  await seller.route(PHOTO, (route) =>
    route.fulfill({ contentType: "image/svg+xml", body: IMAGE }),
  );
  await owner.goto(`${urls.firm}/report/fixer`);
  const plain = await readShared(owner, seller);
  await audit(seller, "report-seller");
  await owner.getByText("Choose what the report includes").click();
  await owner.getByLabel("Value after repair").check();
  await see(owner, "Value after repair: $");
  await audit(owner, "report-choices");
  const full = await readShared(owner, seller);
  assert.match(full.text, /Value after repair: \$/);
  assert.doesNotMatch(plain.text, /after repair/i);
  assert.equal(plain.valuation.value.price, full.valuation.value.price);
  const { estimate, value } = full.valuation.after_repair;
  const secrets = new RegExp(`:(${estimate}|${value.price})[,}]|after repair`);
  assert.doesNotMatch(JSON.stringify({ ...plain.valuation, comparables: [], value: 0 }), secrets);
}

/** A ranking, a valuation and the emails of a saved strategy all follow the firm's table. */
async function checkFirmsRents(owner) {
  const enter = async (text) => {
    await owner.goto(`${urls.firm}/settings`);
    await owner.getByLabel("Rent table").fill(text);
    await press(owner, "Save settings");
  };
  await enter("98103, 1,500");
  await see(owner, "is not a ZIP and monthly rents");
  await enter("98103, , , , 2500");
  await see(owner, "Saved. Other members");
  await owner.goto(`${urls.firm}/strategy?plan=rental&zip=98103&min_price=399000&max_price=400000`);
  await press(owner, "Rental with cash");
  await see(owner.locator('[data-home="fixer"]'), "rent $30,000 a year, from the rent table");
  await press(owner, "Save search");
  await press(owner, "Save");
  await see(owner, "Search saved");
  await follow(owner, "8 Cedar St");
  await see(owner.locator(".sum"), "$30,000");
  await enter("98103, , , , 3000");
  await see(owner, "Saved. Other members");
  await amend("fixer", { ListPrice: 399_000 });
  await takeEmail(
    (await (await owner.request.get(`${urls.firm}/api/about`)).json()).email,
    "$36,000",
  );
}

export function memberTests() {
  it("lets an administrator invite a colleague, whose shared link ends with the removal", async () => {
    await startConsole("firm", FIRM);
    const stranger = await visit(`${urls.firm}/listing/bargain`);
    await stranger.getByLabel("Email").fill("partner@example.net");
    await press(stranger, "Email me a link");
    await see(stranger, "ask an administrator to invite");

    const owner = await firstAdministrator();
    await owner.getByLabel("Email").fill("partner@example.net");
    await press(owner, "Invite");
    await see(owner, "Invitation sent");
    await owner.getByLabel("Name").fill("<b>Dashboards");
    await owner.locator("[name=owner]").selectOption("partner@example.net");
    await press(owner, "Create key");
    assert.match(await owner.locator("#secret").innerText(), /^pbk_\w{64}$/);
    await see(owner, "Public data only");
    await owner.getByLabel("Name").fill("Mirror");
    await owner.getByLabel("Include private data").check();
    await press(owner, "Create key");
    await see(owner, "Includes private data");
    assert(!(await owner.getByLabel("Include private data").isChecked()));
    await audit(owner, "members");

    const partner = await visit((await takeEmail("partner@example.net", "has invited you"))[0]);
    await press(partner, "Continue");
    await partner.locator(".avatar").waitFor();
    await partner.goto(`${urls.firm}/valuation/bargain?include=sold&max_km=5`);
    await see(partner, "Add comparables");
    await follow(partner, "Make a report");
    await press(partner, "Share");
    await stranger.goto(await partner.getByLabel("Link", { exact: true }).inputValue());
    await stranger.getByRole("heading", { name: "Comparables" }).first().waitFor();
    await checkMap(stranger);
    await audit(stranger, "guest");
    await stranger.locator(".pin.accent").click();
    await stranger.locator(".preview").waitFor();
    assert.equal(await stranger.locator('main a[href^="/listing/"]').count(), 0);
    await see(stranger, /not for lending\.$/);
    assert.equal(await stranger.getByRole("alert").count(), 0);
    assert.equal(await stranger.getByRole("button", { name: /comparable|Share/ }).count(), 0);

    await press(owner, "Remove: partner@example.net");
    await see(owner, "will stop working: <b>Dashboards");
    await press(owner, "Remove member");
    await see(partner, "Email me a link");
    await stranger.reload();
    await see(stranger, "Link not available");
    await kill("firm");
  });

  it("applies the settings of streets, photos and rents, and shows a seller no value after repair", async () => {
    const Media = [{ MediaURL: PHOTO }];
    const fields = { UnparsedAddress: "8 Cedar St", PublicRemarks: "Needs work.", Media };
    // At this size it does not compete with `bargain`, whose photo has no stand-in.
    await write([home("fixer", { ...fields, LivingArea: 1400, ListPrice: 400_000 })]);
    await startConsole("firm", FIRM);
    const owner = await firstAdministrator();
    await turnOnStreetsAndPhotos(owner, await tileServer());
    await checkSellersReport(owner, await visit(`${urls.firm}/sign-in`));
    await checkFirmsRents(owner);
    await owner.goto(`${urls.firm}/settings`);
    for (const label of ["Show streets", "Show listing photos"])
      await owner.getByLabel(label).uncheck();
    await press(owner, "Save settings");
    await see(owner, "Saved. Other members");
    await see(owner, /loads its maps from 127\.0\.0\.1/);
    await owner.goto(`${urls.firm}/listing/fixer`);
    await see(owner, "Turn on streets");
    assert.equal(await owner.locator(".gallery, img.leaflet-tile").count(), 0);
    await kill("firm");
    // The console that started last decides who gets emails, and later tests use the public one.
    await kill("web");
    await startConsole("web", SIGN_IN);
  });
}
