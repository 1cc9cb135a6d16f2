// Checks web/types.d.ts against real responses, by compiling them as values of those types.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { copyFileSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { dir, json, urls } from "./site.mjs";

const RESPONSES = {
  about: "About",
  "search?q=rainier": "SearchResults",
  "estimates/bargain?plan=resale&months=6": "Valuation",
  "estimates/rental": "Valuation",
  "opportunities?limit=2": "Opportunities",
  leads: "{briefs: Lead[]}",
  "offers?plan=home&down=20&mortgage=6&limit=2": "{offers: RankedOffer[]}",
  "timeline/bargain": "Timeline",
  "markets/98103": "MarketReport",
  "rankings?zip=98103": "Ranking",
  operations: "Operations",
};

/** A response may have fields that no page reads. */
const OPEN = `type Open<T> = T extends unknown[] ? {[K in keyof T]: Open<T[K]>}
  : T extends object ? {[K in keyof T]: Open<T[K]>} & Record<string, unknown> : T;`;

export async function checkTypes() {
  const root = `${dir}/types`;
  const modules = `${process.env.PLATBOOK_BROWSER_TOOLS}/node_modules`;
  mkdirSync(root);
  symlinkSync(modules, `${root}/node_modules`);
  copyFileSync(new URL("../../web/types.d.ts", import.meta.url), `${root}/types.d.ts`);
  writeFileSync(`${root}/open.d.ts`, OPEN);
  const files = ["types.d.ts", "open.d.ts"];
  for (const [path, type] of Object.entries(RESPONSES)) {
    const body = JSON.stringify(await json(`${urls.local}/api/${path}`), null, 1);
    files.push(`${path.replace(/\W/g, "-")}.ts`);
    writeFileSync(`${root}/${files.at(-1)}`, `(${body}) satisfies Open<${type}>;`);
  }
  const compilerOptions = { strict: true, noEmit: true, skipLibCheck: true, lib: ["es2023"] };
  writeFileSync(`${root}/tsconfig.json`, JSON.stringify({ compilerOptions, files }));
  const { status, stdout } = spawnSync(`${modules}/.bin/tsc`, { cwd: root, encoding: "utf8" });
  assert.equal(status, 0, stdout);
}
