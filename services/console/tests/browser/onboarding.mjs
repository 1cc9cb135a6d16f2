// Uploads, sources and emails about findings. The tests run in order, from an empty installation.
import assert from "node:assert/strict";
import { readdirSync, readFileSync, renameSync } from "node:fs";
import { after, before, describe, it } from "node:test";
import { audit, browser, closePages, follow, press, see, signIn, visit } from "./chromium.mjs";
import { SIGN_IN } from "./fixture.mjs";
import {
  dir,
  json,
  kill,
  processes,
  start,
  startStore,
  stopAll,
  takeEmail,
  until,
  urls,
} from "./site.mjs";
import { uploadListings } from "./upload-steps.mjs";

const ADMIN = "admin@example.com";
const MANUAL = readFileSync(new URL("../../../../docs/upload.md", import.meta.url), "utf8");
/** @type {import("playwright-core").Page} */
let page;

const startIngest = () => start("ingest", `ingest --queue-url ${urls.feed}/000000000000/listings`);
const startWeb = (every = 60) =>
  start(
    "web",
    `console ${SIGN_IN} --operator --search ${urls.search} --alerts ${urls.alerts}
    --monitor ingest=${urls.ingest} --uploads uploads --findings findings.json --doctor-every ${every}`,
  );

/** @type {(name: string, text: string, encoding?: BufferEncoding) => object} */
const file = (name, text, encoding) => ({
  name,
  mimeType: "text/csv",
  buffer: Buffer.from(text, encoding),
});
/** @type {(...parts: Parameters<typeof file>) => Promise<void>} */
const choose = (...parts) => page.getByLabel("Listings file").setInputFiles(file(...parts));
/** @type {(name: string, label: string) => Promise<unknown>} */
const pick = (name, label) =>
  page.getByRole("combobox", { name, exact: true }).selectOption({ label });
/** @param {string} id */
const stored = (id) => json(`${urls.router}/v1/listings/${id}`);
/** @param {string} body */
const enqueue = (body) =>
  fetch(urls.feed, {
    method: "POST",
    headers: {
      "x-amz-target": "AmazonSQS.SendMessage",
      "content-type": "application/x-amz-json-1.0",
    },
    body: JSON.stringify({ QueueUrl: `${urls.feed}/000000000000/listings`, MessageBody: body }),
  });

describe("an empty installation", () => {
  before(async () => {
    await Promise.all([startStore([1]), start("feed", "feed serve --data feed")]);
    await Promise.all([
      startIngest(),
      start("search", "search --data search"),
      start("alerts", "alerts --data alerts --smtp maildir:mail"),
    ]);
    await startWeb();
    page = await visit(`${urls.web}/sources`);
    await see(page, "Only administrators");
    await follow(page, "Sign in");
    await signIn(page, ADMIN);
  });
  after(() => browser.close().finally(stopAll));

  it("leads its administrator to a first load", async () => {
    await see(page, "There are no listings yet");
    await see(page, "No message since it started");
    await audit(page, "sources-empty");
    await page.goto(urls.web);
    await uploadListings(
      page,
      file("--one.csv", "ListingKey,Zip,Status,ListPrice\nfirst,97218,Active,455000\n"),
    );
    await follow(page, "Search homes");
    await see(page, "$455,000");
    await page.goto(`${urls.web}/sources`);
    await press(page, "Done");
  });

  it("loads the manual's example with a corrected mapping", async () => {
    await choose("homes.csv", MANUAL.match(/```csv\n(.*?)```/s)[1]);
    const area = page.locator(".field-coverage li", { hasText: "Living area" });
    await see(area, /^0%$/);
    await see(page, "1 of 4 listings have an unrecognised status");
    await audit(page, "upload-review");
    await see(page, "choose what each means under Meanings");
    await page.route("**/upload?*", (route) => route.abort(), { times: 1 });
    await pick("Column for Living area", "Beds");
    await see(page, "Cannot reach the server");
    assert.equal(await page.getByLabel("Column for Living area").inputValue(), "");
    await pick("Column for Living area", "Htd");
    await pick("Status “K”", "Pending");
    await see(area, "100%");
    await see(page, "1480 sq ft");
    await assert.rejects(stored("2401"), /404/);
    await press(page, "Load 4 records");
    await see(page, "Loaded 4 of 4 records.");
    const home = await stored("2403");
    assert.deepEqual([+home.LivingArea, home.StandardStatus], [1120, "Pending"]);
    await press(page, "Done");
    await choose("next-week.csv", MANUAL.match(/```csv\n(.*?)```/s)[1]);
    await see(page, "This is the mapping of homes.csv");
    await see(area, "100%");
    await pick("Reuse an earlier mapping", "None");
    await see(area, /^0%$/);
    await page.getByRole("combobox", { name: "Reuse an earlier mapping" }).selectOption("0");
    await see(area, "100%");
    await press(page, "Discard");
  });

  it("says what a file would change, and loads an older one only if that is confirmed", async () => {
    const week = (...states) =>
      `MLS #,Zip,Status,List Price\n${states.map((state, n) => `w${n},97035,${state}\n`).join("")}`;
    const [offer, sale] = ["Active,500000", "Closed,500000"];
    const first = week(...Array(12).fill(offer));
    const figures = async () =>
      (await page.locator(".upload-changes dd:not(.note)").allInnerTexts()).join(" ");
    const load = async (count) => {
      await press(page, `Load ${count} records`);
      await see(page, `Loaded ${count} of ${count} records.`);
    };
    await choose("week-1.csv", first);
    await load(12);
    await press(page, "Done");

    await choose(
      "week-2.csv",
      week(...Array(5).fill(sale), "Active,480000", ...Array(4).fill(offer)),
    );
    await see(page, /2 stored offers are absent/);
    // New, cheaper, sold, reopened and absent.
    assert.equal(await figures(), "0 1 5 0 2");
    await load(10);
    assert.equal(await figures(), "0 1 5 0 2");
    await press(page, "Done");

    await choose("week-1.csv", first);
    await see(page, "Loading it would reopen 5 sold homes");
    assert(await page.getByRole("button", { name: "Load 12 records" }).isDisabled());
    assert.doesNotMatch(await page.locator("main").innerText(), /--allow-older/);
    await audit(page, "upload-older");
    await page.getByLabel("Load this older file anyway").check();
    await load(12);
    // The price rise is shown before the absent homes.
    assert.equal(await figures(), "0 0 0 5 1 0");
    assert.equal((await stored("w0")).Status, "Active");
    await press(page, "Done");
  });

  it("points out a column of taxes, and counts the taxes and the fees", async () => {
    const rows = "t1,97218,Active,455000,3800,\nt2,97218,Active,460000,,250\n";
    await choose("costs.csv", `ListingKey,Zip,Status,ListPrice,TAXES,HOA/MONTH\n${rows}`);
    const coverage = (hasText) => page.locator(".field-coverage li", { hasText });
    await see(coverage("Property tax"), "50%");
    await pick("Column for Property tax", "Automatic");
    await see(page, "If the column “TAXES” holds it");
    await see(coverage("Property tax"), /^0%$/);
    await see(coverage("HOA fee"), "50%");
    await pick("Column for Property tax", "TAXES");
    await see(coverage("Property tax"), "50%");
    assert.equal(await page.getByText("If the column “TAXES”").count(), 0);
    await press(page, "Discard");
  });

  it("reads a pool, a lot and a rent from any column, and keeps the IDs of stored homes", async () => {
    const header = "ML#,Zip,Status,ListPrice,Address,Swim,Grounds,Tenants\n";
    await choose("yard.csv", `${header}y1,97218,Active,455000,3 Sample Way,Y,0.5,3100\n`);
    const row = (hasText) => page.locator(".mapping-fields tr", { hasText });
    await see(page, "The whole file has been checked");
    await pick("Column for Pool, yes or no", "Swim");
    await see(row("Pool, yes or no"), "100%");
    await pick("Column for Lot size", "Grounds");
    await see(row("Lot size"), "21780 sq ft");
    await pick("Column for Rent that tenants pay now", "Tenants");
    await see(row("Rent that tenants pay now"), "100%");
    await press(page, "Discard");
    await choose("again.csv", MANUAL.match(/```csv\n(.*?)```/s)[1]);
    await see(page, "The whole file has been checked");
    await page.getByLabel("ID prefix").fill("x-");
    await page.keyboard.press("Tab");
    await see(page.getByRole("alert"), "already stored under other keys");
    assert.doesNotMatch(await page.locator("main").innerText(), / --[a-z]/);
    await press(page, "Use the stored IDs");
    await see(page, "The whole file has been checked");
    assert.equal(await page.getByLabel("ID prefix").inputValue(), "");
    await press(page, "Discard");
  });

  it("does not load what the command would refuse, and reports rejected records", async () => {
    await choose("empty.csv", "");
    await see(page, "The file is empty");
    await choose(
      "mislabelled.xml",
      `<?xml version="1.0" encoding="ISO-8859-1"?><RETS ReplyCode="0">
      <COLUMNS>\tListingKey\tZip\tCity\t</COLUMNS><DATA>\tr\t97218\tCañon\t</DATA></RETS>`,
    );
    await see(page, "Nothing can be loaded");
    await pick("Encoding", "UTF-8");
    await see(page, "Cañon");
    await press(page, "Discard");
    const rows = [..."abcde", ""].map((id) => `${id},97218,Active,1850,Y,<b>Caf\xe9\n`);
    await choose(
      "<i>homes.csv",
      `ListingKey,Zip,Status,Price,Private,City\n${rows.join("")}`,
      "latin1",
    );
    await see(page, "Nothing can be loaded");
    await pick("Encoding", "Windows-1252");
    await see(page, "<b>Café");
    await see(page.getByRole("alert"), "Private");
    await audit(page, "upload-refused");
    await pick("A yes in “Private”", "hides address");
    await pick("Column for Listing ID", "ListingKey");
    await pick("Sale or rent", "For Sale");
    await see(page, "fail the check low-prices");
    assert(await page.getByRole("button", { name: "Load", exact: true }).isDisabled());
    await page.getByText("Edit the text").click();
    const editor = page.getByLabel("Mapping text");
    const text = await editor.inputValue();
    await editor.fill("[fields");
    await press(page, "Apply and check");
    await see(page, "mapping.toml: line 1");
    await editor.fill(text.replace('"For Sale"', '"For Rent"'));
    await press(page, "Apply and check");
    await press(page, "Load 5 records");
    await see(page, "Loaded 5 of 6 records · 1 rejected.");
    await audit(page, "upload-loaded");
    const [download] = await Promise.all([
      page.waitForEvent("download"),
      follow(page, "Download the rejections"),
    ]);
    assert.equal(JSON.parse(readFileSync(await download.path())).line, 7);
    await press(page, "Done");
  });

  it("finishes a load that was stopped, and whose console was killed", async () => {
    const rows = Array.from(
      { length: 300 },
      (_, n) => `m${n},97218,Active,400000,${"x".repeat(4000)}\n`,
    );
    await choose("two-pieces.csv", `ListingKey,Zip,Status,ListPrice,Filler\n${rows.join("")}`);
    await see(page, "The whole file has been checked");
    processes.router.kill("SIGSTOP");
    await press(page, "Load 300 records");
    await press(page, "Stop");
    await press(page, "Resume");
    await see(page, "0 of 300 records");
    await audit(page, "upload-loading");
    await kill("web");
    processes.router.kill("SIGCONT");
    await startWeb(1);
    await see(page, "Loaded 300 of 300 records.");
    assert.equal((await stored("m299")).Filler.length, 4000);
    await press(page, "Done");
    await until(() => `${readdirSync(`${dir}/uploads`).sort()}` === "mappings.json,uploads.json");
  });

  it("shows the freshness of a queue and its held-back messages", async () => {
    await enqueue('{"ListingKey":"queued","PostalCode":"97218","ListPrice":300000}');
    await enqueue('{"ListingKey":"cut-off","ListPrice":');
    for (const text of [/Last message .* ago/, "1 message since it started", "Listing cut-off"])
      await see(page, text);
    await audit(page, "sources");
    await follow(page, "Health");
    await see(page.locator(".verdict"), "There are quarantined messages");
    await takeEmail(ADMIN, "Warning: There are quarantined messages");
    await see(page, "Run at least three nodes");
    assert.doesNotMatch(readFileSync(`${dir}/findings.json`, "utf8"), /three nodes/);
  });

  it("emails a finding once, although the relay fails and the console is killed", async () => {
    const cause = "The ingest service is unreachable";
    renameSync(`${dir}/mail`, `${dir}/away`);
    await kill("ingest");
    await see(page, `Findings cannot be emailed to ${ADMIN}`);
    await audit(page, "findings");
    await kill("web");
    renameSync(`${dir}/away`, `${dir}/mail`);
    await startWeb(1);
    await takeEmail(ADMIN, `Problem: ${cause}`);
    await until(
      () => !JSON.parse(readFileSync(`${dir}/findings.json`)).state.recipients[ADMIN].attempts,
    );
    await kill("web");
    await startWeb(1);
    await startIngest();
    await takeEmail(ADMIN, "Cleared: The ingest service");
    for (const name of readdirSync(`${dir}/mail/new`))
      assert.doesNotMatch(
        readFileSync(`${dir}/mail/new/${name}`, "utf8"),
        /: The ingest|: There are/,
      );
  });

  it("has no script error or accessibility violation on these pages", closePages);
});
