// The steps of docs/upload.md, for the tests that need an installation with listings.

/**
 * Loads a file with the suggested mapping, from an administrator's empty search page.
 * @param {import("playwright-core").Page} page
 * @param {string | {name: string, mimeType: string, buffer: Buffer}} file
 */
export async function uploadListings(page, file) {
  await page.getByRole("link", { name: "Add listings" }).click();
  await page.getByLabel("Listings file").setInputFiles(file);
  await page.getByRole("button", { name: /^Load [\d,]+ records?$/ }).click();
  await page
    .getByText(/^Loaded [\d,]+ of [\d,]+ records?/)
    .first()
    .waitFor();
}
