// The operations page, before and during an outage.
import assert from "node:assert/strict";
import { it } from "node:test";
import { audit, follow, press, problems, see, signIn, visit } from "./chromium.mjs";
import { explainTests } from "./explain.mjs";
import { kill, processes, urls } from "./site.mjs";

export function operationsTests() {
  explainTests();

  it("verifies services, reports a rejected retry, and runs no script of a report", async () => {
    await fetch(urls.feed, {
      method: "POST",
      headers: {
        "x-amz-target": "AmazonSQS.SendMessage",
        "content-type": "application/x-amz-json-1.0",
      },
      body: JSON.stringify({
        QueueUrl: `${urls.feed}/000000000000/listings`,
        MessageBody: "{broken",
      }),
    });
    const page = await visit(`${urls.local}/cluster`);
    await press(page, "Verify search");
    await press(page, /^Retry ./);
    await press(page, "Retry");
    await see(page.getByRole("dialog").getByRole("alert"), "JSON");
    await press(page, "Cancel");
    await see(page, "Matches the store");
    await page.goto(urls.local + (await page.getByText("run.html").getAttribute("href")));
    await see(page, "A fault run");
    assert.equal(await page.evaluate(() => window.injected), undefined);
    assert.match(problems.pop(), /Content Security Policy/);
  });

  it("shows an administrator a stopped ingester and a lost quorum", async (test) => {
    const page = await visit(`${urls.web}/cluster`);
    await follow(page, "Sign in");
    await signIn(page, "admin@example.com");
    const verdict = page.locator(".verdict");
    await see(verdict, "Healthy").catch(async () => assert.fail(await verdict.innerText()));
    await see(page.locator(".statistics"), /\d s ago/);
    await audit(page, "operations");
    const visitor = await visit(`${urls.web}/listing/bargain`);
    await see(visitor.locator("#header"), /^Updated /);
    processes.node3.kill("SIGSTOP");
    await see(verdict, "Node 3 is unreachable");
    await see(verdict, "Start the node or repair the network");
    await see(verdict, "Reads and writes continue");
    assert.doesNotMatch(await page.locator("main").innerText(), /NaN|undefined/);
    const stopped = Date.now();
    processes.node2.kill("SIGSTOP");
    processes.alerts.kill("SIGSTOP");
    await kill("ingest");
    for (const cause of [
      "Quorum lost on 3 of 3 shards",
      "ingest service is unreachable",
      "alerts service is not",
    ])
      await see(verdict, cause);
    test.diagnostic(`the outage appeared after ${Date.now() - stopped} ms`);
    await page.reload();
    await see(verdict, "Unavailable");
    const times = await page.evaluate(() => {
      const { duration, responseEnd } = performance.getEntriesByName(`${origin}/api/operations`)[0];
      return [duration, responseEnd].map(Math.round);
    });
    test.diagnostic(`during it, the status took ${times[0]} ms, and a whole reload ${times[1]} ms`);
    assert.equal(await page.locator("[data-label=Leader]", { hasText: "None" }).count(), 3);
    await audit(page, "outage");
    await see(visitor.locator("#header"), /Stale: \d+ .*old/);
    await see(visitor, "$480,000");
    await visitor.goto(`${urls.web}/listing/reduced`);
    await see(visitor.locator("main"), /Try again/i);
    await see(visitor.locator("#header"), /Stale: /);
    assert.doesNotMatch(
      await visitor.locator("main").innerText(),
      /attempts|shard|request failed/i,
    );
    await audit(visitor, "stale");
    for (const name of ["node2", "node3"]) processes[name].kill("SIGCONT");
    await see(visitor.locator("#header"), /^Updated /);
  });
}
