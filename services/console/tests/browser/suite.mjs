// The browser tests run in order against one installation. The last one breaks it.
import { after, afterEach, before, describe } from "node:test";
import { accountTests } from "./accounts.mjs";
import { analystTests } from "./analyst.mjs";
import { browser, closePages } from "./chromium.mjs";
import { startSite, valuationsReady, writeExamples } from "./fixture.mjs";
import { homeTests } from "./homes.mjs";
import { listingTests } from "./listings.mjs";
import { memberTests } from "./members.mjs";
import { operationsTests } from "./operations.mjs";
import { searchTests } from "./search.mjs";
import { stopAll } from "./site.mjs";

describe("the web application", () => {
  before(async () => {
    await startSite(/98103|98004/);
    await writeExamples();
    await valuationsReady();
  });
  afterEach(closePages);
  after(() => browser.close().finally(stopAll));
  searchTests();
  accountTests();
  listingTests();
  analystTests();
  memberTests();
  homeTests();
  operationsTests();
});
