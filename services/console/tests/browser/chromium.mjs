// Browser sessions that record script errors, policy violations and requests to other hosts.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import { PATIENCE_MS, takeEmail, urls } from "./site.mjs";

/** @typedef {import("playwright-core").Page} Page */

// With WEB_FROM_DISK, changes to web/ need no rebuild. SHOTS is a directory for screenshots.
const { PLATBOOK_BROWSER_TOOLS, WEB_FROM_DISK, SHOTS } = process.env;
assert(PLATBOOK_BROWSER_TOOLS, "run this through make, which installs the browser tools");
export const tools = createRequire(`${PLATBOOK_BROWSER_TOOLS}/`);
export const browser = await tools("playwright-core").chromium.launch({
  executablePath: "/usr/bin/chromium",
  args: [
    "--disable-gpu",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
});
/** @type {string[]} */
export const problems = [];

/** @type {(url: string) => Promise<Page>} Opens a page with new cookies and storage. */
export const visit = async (url) => {
  const context = await browser.newContext({
    viewport: { width: 1280, height: 800 },
    reducedMotion: "reduce",
    timezoneId: "America/Los_Angeles",
  });
  context.setDefaultTimeout(PATIENCE_MS / 2);
  context.on("weberror", (error) => problems.push(error.error().stack));
  context.on(
    "console",
    (line) => line.text().includes("Content Security Policy") && problems.push(line.text()),
  );
  context.on(
    "request",
    (request) => request.url().includes("//127.0.0.1:") || problems.push(request.url()),
  );
  if (WEB_FROM_DISK) {
    await context.route(/\.(js|css)$/, (route) => {
      const file = new URL(`../../web${new URL(route.request().url()).pathname}`, import.meta.url);
      return route.fulfill({ path: fileURLToPath(file) });
    });
  }
  const page = await context.newPage();
  await page.goto(url);
  return page;
};

export async function closePages() {
  await Promise.all(browser.contexts().map((context) => context.close()));
  assert.deepEqual(problems.splice(0), []);
}

/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
export const see = (page, text) => page.getByText(text).filter({ visible: true }).first().waitFor();

/** @type {(page: Page, name: string | RegExp) => Promise<void>} */
export const press = (page, name) =>
  page.getByRole("button", { name, exact: true }).first().click();

/** @type {(page: Page, name: string | RegExp) => Promise<void>} */
export const follow = (page, name) => page.getByRole("link", { name, exact: true }).first().click();

/** @type {(page: Page, text: string) => Promise<void>} */
export const search = async (page, text) => {
  await page.locator("[type=search]").fill(text);
  await page.keyboard.press("Enter");
  await page.locator("[aria-busy=false]").waitFor();
};

/** @param {Page} page */
export async function exported(page) {
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Export CSV")]);
  return readFileSync(await download.path(), "utf8");
}

/** @type {(page: Page, email: string) => Promise<string>} Signs in and returns the link used. */
export const signIn = async (page, email) => {
  await page.getByLabel("Email").fill(email);
  await press(page, "Email me a link");
  await see(page, "Check your email");
  const link = (await takeEmail(email, "/sign-in#")).find((url) => url.startsWith(urls.web));
  await page.goto(link);
  await press(page, "Continue");
  await page.locator(".avatar").waitFor();
  return link;
};

/** Runs in the page, and names the empty columns and the map pins that a control covers. */
function layoutFaults() {
  const all = (selector, root = document) => [...root.querySelectorAll(selector)];
  const emptyColumns = all("table:not(.u-legend)").flatMap((table) => {
    const rows = all("tbody tr", table);
    const isEmpty = (_, at) => rows.every((row) => /^\s*–?\s*$/.test(row.cells[at].textContent));
    return rows.length ? all("thead th", table).filter(isEmpty) : [];
  });
  const overlap = (...elements) => {
    const boxes = elements.map((element) => element.getBoundingClientRect());
    const edges = (side) => boxes.map((box) => box[side]);
    const length = (from, to) => Math.min(...edges(to)) - Math.max(...edges(from));
    return length("left", "right") > 1 && length("top", "bottom") > 1;
  };
  const controls = all(".leaflet-control, .map-tools > *, .map-links > *, .map-toggle");
  const covered = all(".pin").filter((pin) =>
    controls.some((control) => overlap(pin, control, pin.closest(".map"))),
  );
  return [
    ...emptyColumns.map((heading) => `empty column ${heading.textContent}`),
    ...covered.map((pin) => `covered pin ${pin.ariaLabel}`),
  ];
}

/**
 * Checks accessibility and layout. CI covers each width and theme once; SHOTS adds the rest.
 * @type {(page: Page, name: string) => Promise<void>}
 */
export const audit = async (page, name) => {
  await page.waitForFunction(
    () => document.querySelector("h1") && !document.querySelector(".skeleton"),
  );
  if (await page.evaluate(() => !window.axe)) await page.evaluate(tools("axe-core").source);
  const variants = [
    [1280, "dark"],
    [360, "light"],
    [360, "dark"],
    [1280, "light"],
  ];
  for (const [width, colorScheme] of variants.slice(SHOTS ? 0 : 2)) {
    const label = `${name}-${width}-${colorScheme}`;
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    const found = await page.evaluate(async () => {
      scrollTo(0, 0);
      await new Promise(requestAnimationFrame);
      const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
      const overflow = document.documentElement.scrollWidth > innerWidth ? ["overflow"] : [];
      return [...overflow, ...violations.map(({ id, nodes }) => `${id} at ${nodes[0].target}`)];
    });
    found.push(...(await page.evaluate(layoutFaults)));
    problems.push(...found.map((problem) => `${label}: ${problem}`));
    if (SHOTS)
      await page.screenshot({
        path: `${SHOTS}/${label}.png`,
        fullPage: !(await page.locator(".explorer").count()),
      });
  }
};
