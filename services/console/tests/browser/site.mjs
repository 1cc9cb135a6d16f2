// A Platbook installation on loopback, in a temporary directory.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, openSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { setTimeout as pause } from "node:timers/promises";

export const PATIENCE_MS = 60_000;
export const dir = mkdtempSync(`${tmpdir()}/platbook-console-`);
/** @type {Record<string, string>} */
export const urls = {};
/** @type {Record<string, import("node:child_process").ChildProcess>} */
export const processes = {};

export function stopAll() {
  for (const child of Object.values(processes)) child.kill("SIGKILL");
}

process.on("SIGTERM", () => process.exit(1));
process.on("exit", () => {
  stopAll();
  rmSync(dir, { recursive: true, force: true, maxRetries: 5 });
});

/**
 * Repeats `check` until it returns a true value.
 * @type {<T>(check: () => T | Promise<T>, patienceMs?: number) => Promise<T>}
 */
export const until = async (check, patienceMs = PATIENCE_MS) => {
  for (const deadline = Date.now() + patienceMs; ; await pause(150)) {
    const [result] = await Promise.allSettled([Promise.resolve().then(check)]);
    if (result.value) return result.value;
    const outcome = result.reason?.cause ?? result.reason ?? result.value;
    assert(Date.now() < deadline, `timed out waiting for ${check}: ${outcome}`);
  }
};

/**
 * Claims a hundred ports as `free_addresses` in ops/installation/src/ports.rs does, and returns the
 * first. The search starts above 10080, to which `fetch` and browsers refuse to connect.
 */
async function claimPorts() {
  for (let first = 10_100; first < 20_000; first += 100) {
    const claim = createSocket("udp4").bind(first, "127.0.0.1").unref();
    if (await once(claim, "listening").catch(() => false)) return first;
    claim.close();
  }
  assert.fail("no range of ports is free");
}

const firstPort = await claimPorts();
let nextPort = firstPort;

/**
 * Assigns a port that neither another test nor an outgoing connection can take.
 * @param {string} name
 */
export async function address(name) {
  while (!urls[name]) {
    const port = nextPort++;
    assert(port < firstPort + 100, "the claimed ports are used up");
    const server = createServer().listen(port, "127.0.0.1");
    const isFree = await once(server, "listening").catch(() => false);
    await new Promise((closed) => server.close(closed));
    if (isFree) urls[name] ??= `http://127.0.0.1:${port}`;
  }
  return new URL(urls[name]).host;
}

/** @type {(name: string, command: string) => import("node:child_process").ChildProcess} */
const launch = (name, command) => {
  const log = openSync(`${dir}/${name}.log`, "a");
  const env = {
    ...process.env,
    PLATBOOK_ROUTER: urls.router,
    PLATBOOK_PARENT: `${process.pid}`,
    XDG_STATE_HOME: dir,
    AWS_ACCESS_KEY_ID: "test",
    AWS_SECRET_ACCESS_KEY: "test",
    AWS_REGION: "us-east-1",
    AWS_EC2_METADATA_DISABLED: "true",
  };
  processes[name] = spawn(env.PLATBOOK_BIN, command.trim().split(/\s+/), {
    cwd: dir,
    env,
    stdio: ["ignore", log, log],
  });
  return processes[name];
};

/** @param {string} name */
const log = (name) => readFileSync(`${dir}/${name}.log`, "utf8").slice(-2000);

/** @param {string} command */
export async function run(command) {
  const [status] = await once(launch("command", command), "exit");
  assert.equal(status, 0, log("command"));
}

/**
 * Waits until a process is ready. Fails with its log if it ends first or takes too long.
 * @type {(name: string, isReady: () => unknown, patienceMs: number) => Promise<void>}
 */
const awaitReady = async (name, isReady, patienceMs) => {
  const ending = () => processes[name].exitCode ?? processes[name].signalCode;
  await until(() => ending() !== null || isReady(), patienceMs).catch((error) =>
    assert.fail(`${name} is not ready: ${error.message}\n${log(name)}`),
  );
  assert.equal(ending(), null, `${name} ended with ${ending()}\n${log(name)}`);
};

/** @type {(name: string, command: string) => Promise<void>} */
export const start = async (name, command) => {
  launch(name, `${command} --listen ${await address(name)}`);
  await awaitReady(name, async () => (await fetch(`${urls[name]}/readyz`)).ok, 3 * PATIENCE_MS);
};

/** @param {string} name */
export async function kill(name) {
  if (processes[name].kill("SIGKILL")) await once(processes[name], "exit");
}

/** @param {number[]} ids */
export async function startStore(ids) {
  await address("router");
  const nodes = await Promise.all(ids.map((id) => address(`node${id}`)));
  const peers = ids.map((id, at) => `${id}=${nodes[at]}`);
  await Promise.all(
    ids.map((id) =>
      start(`node${id}`, `node --id ${id} --data node${id} --shards 2 --peers ${peers}`),
    ),
  );
  await start("router", `router --nodes ${nodes}`);
}

/** Runs `platbook demo` until it serves, and returns the address of its web application. */
export async function startDemo() {
  launch("demo", `demo --data demo --listen ${await address("router")}`);
  const printed = () => log("demo").match(/web application at (http:\/\/[^/]+)/)?.[1];
  await awaitReady("demo", printed, 15 * PATIENCE_MS);
  return printed();
}

/** @param {string} url */
export async function json(url) {
  const response = await fetch(url);
  assert(response.ok, `${url}: ${response.status}`);
  return response.json();
}

/** @param {object[]} listings */
export async function write(listings) {
  for (let at = 0; at < listings.length; at += 500) {
    const batch = listings.slice(at, at + 500);
    const body = batch.map((listing) => JSON.stringify(listing)).join("\n");
    const headers = { "content-type": "application/x-ndjson" };
    const result = await (
      await fetch(`${urls.router}/v1/listings`, { method: "POST", headers, body })
    ).json();
    assert.equal(result.applied, batch.length, JSON.stringify(result).slice(0, 500));
  }
}

/** @type {(id: string, fields: object) => Promise<void>} */
export const amend = async (id, fields) =>
  write([{ ...(await json(`${urls.router}/v1/listings/${id}`)), ...fields }]);

/**
 * Waits for an email that contains `text`, deletes it, and returns its links.
 * @type {(to: string, text: string) => Promise<string[]>}
 */
export const takeEmail = (to, text) =>
  until(() => {
    for (const name of readdirSync(`${dir}/mail/new`)) {
      const path = `${dir}/mail/new/${name}`;
      const email = readFileSync(path, "utf8")
        .replace(/=\r?\n/g, "")
        .replaceAll("=3D", "=");
      if (!email.includes(`To: ${to}`) || !email.includes(text)) continue;
      rmSync(path);
      return email.match(/http:\/\/[^\s"<>]+/g);
    }
  });
