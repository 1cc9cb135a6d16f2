// The browser's part of docs/serve.md. chaos-tests/system/tests/python/journey.py runs one step at a time:
//
//   one-server.mjs administrator LINK EMAIL FILE COLLEAGUE
//   one-server.mjs colleague LINK ZIP
//
// Each prints a line of JSON with its session cookie.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { uploadListings } from "./upload-steps.mjs";

const [step, link, ...values] = process.argv.slice(2);
const site = new URL(link);
const tools = createRequire(`${process.env.PLATBOOK_BROWSER_TOOLS}/`);
const browser = await tools("playwright-core").chromium.launch({
  executablePath: "/usr/bin/chromium",
  args: [
    "--disable-gpu",
    "--no-proxy-server",
    `--host-resolver-rules=MAP ${site.hostname} 127.0.0.1, MAP * ~NOTFOUND`,
  ],
});
// Chromium has no flag for another root, so the caller verifies the certificate.
const context = await browser.newContext({ ignoreHTTPSErrors: true, baseURL: site.origin });
context.setDefaultTimeout(120_000);
const errors = [];
context.on("weberror", (error) => errors.push(error.error().stack));
const page = await context.newPage();

/** @param {string} name */
const press = (name) => page.getByRole("button", { name, exact: true }).first().click();
/** @param {string} text */
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();

/** @type {(email: string, file: string, invited: string) => Promise<object>} */
async function administrator(email, file, invited) {
  await page.locator("input[name=email]").fill(email);
  await press("Become the administrator");
  await uploadListings(page, file);
  await page.goto("/members");
  await page.locator("input[name=email]").fill(invited);
  await press("Invite");
  await see(`Invitation sent to ${invited}`);
  await page.locator("input[name=name]").fill("Reports");
  await page.locator("select[name=purpose]").selectOption("sql");
  await press("Create key");
  return { key: await page.locator("#secret").evaluate((it) => it.value ?? it.textContent) };
}

/** @param {string} zip */
async function colleague(zip) {
  await press("Continue");
  await page.locator(".avatar").waitFor();
  await page.locator("[type=search]").fill(zip);
  await page.keyboard.press("Enter");
  await page.waitForURL(new RegExp(`=${zip}`));
  await see("Example Way");
  await press("Save search");
  await page.getByLabel("Name").fill("Nearby");
  await press("Save");
  await see("Search saved");
}

try {
  await page.goto(link);
  const result = await { administrator, colleague }[step](...values);
  assert.deepEqual(errors, []);
  const cookie = (await context.cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
  process.stdout.write(`${JSON.stringify({ ...result, cookie })}\n`);
} catch (error) {
  process.stderr.write(`${page.url()}\n${await page.locator("body").innerText()}\n`);
  throw error;
} finally {
  await browser.close();
}
