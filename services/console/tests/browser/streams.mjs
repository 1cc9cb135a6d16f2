// Measures the memory of a console whose 10,000 streams all receive changes.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { get } from "node:http";
import { it } from "node:test";
import { processes, start, startStore, stopAll, until, urls, write } from "./site.mjs";

const STREAMS = 10_000;

it("holds 10,000 live streams within 512 MiB", async (test) => {
  test.after(stopAll);
  await startStore([1]);
  await start("console", "console");
  // Like a page of search results, each stream watches 20 listings.
  const topics = Array.from({ length: 20 }, (_, at) => `id=listing-${at}`).join("&");
  const received = [];
  const open = async () => {
    const [response] = await once(get(`${urls.console}/api/live?${topics}`), "response");
    assert.equal(response.statusCode, 200, "the hard open-file limit must be at least 18,000");
    const at = received.push("") - 1;
    response.on("data", (data) => {
      received[at] += data;
    });
  };
  while (received.length < STREAMS) await Promise.all(Array.from({ length: 100 }, open));
  for (const id of ["listing-1", "listing-2", "listing-3"]) {
    await write([{ ListingKey: id, PostalCode: "98103" }]);
    await until(() => received.every((text) => text.includes(id)));
  }
  assert((await fetch(`${urls.console}/healthz`)).ok);
  const peakMiB =
    /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${processes.console.pid}/status`))[1] / 1024;
  test.diagnostic(`peak resident memory: ${Math.round(peakMiB)} MiB`);
  assert(peakMiB < 512);
});
