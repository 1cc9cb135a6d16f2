// The operations page's explanation of a listing.
import { it } from "node:test";
import { audit, press, see, visit } from "./chromium.mjs";
import { urls } from "./site.mjs";

export function explainTests() {
  it("explains a listing with its copies, an unknown ID and an invalid one", async () => {
    const page = await visit(`${urls.local}/cluster`);
    const result = page.locator(".explanation");
    const explain = async (id) => {
      await page.getByLabel("Listing ID").fill(id);
      await press(page, "Explain");
    };
    await explain(" bargain ");
    await see(result, "Listing bargain is live in ZIP");
    await see(result, "It is an offer because its status is Active");
    await see(result, "Search has the current revision");
    await see(result, "Comps has the current revision");
    await see(result, /Alerts should have revision \d+, judging by its position/);
    await audit(page, "explain");
    await explain("<b>a/b?</b>");
    await see(result, "Listing <b>a/b?</b> is unknown");
    await see(result, "Search has no copy");
    await see(result, "Comps has no copy");
    await explain("x".repeat(256));
    await see(result, "255");
  });
}
