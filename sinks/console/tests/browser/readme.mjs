// Takes the screenshots of the README and the manual, with real King County sales.
import { fileURLToPath } from "node:url";
import { browser, follow, press, see, visit } from "./chromium.mjs";
import { startSite, valuationsReady } from "./fixture.mjs";
import { stopAll, urls } from "./site.mjs";

await startSite(/^98/);
await valuationsReady();
const page = await visit(`${urls.local}/opportunities?confidence=high`);
await see(page.locator(".place"), "Seattle");
await page.waitForFunction(
  () => !document.querySelector(".leaflet-tile:not(.leaflet-tile-loaded)"),
);
const save = (name) =>
  page.screenshot({
    path: fileURLToPath(new URL(`../../../../docs/images/${name}.png`, import.meta.url)),
  });
await save("opportunities");
await page.locator(".results .cover").first().click();
await follow(page, "Make your valuation");
await page.getByLabel("Repair costs").fill("40000");
await page.getByLabel("Closing costs").fill("9000");
await page.getByLabel("Margin").fill("10");
await press(page, "Exclude comparable 2");
await see(page, "Edited estimate");
await page.setViewportSize({ width: 1280, height: 960 });
await page.evaluate(() => scrollTo(0, 0));
await save("valuation");
await browser.close();
stopAll();
