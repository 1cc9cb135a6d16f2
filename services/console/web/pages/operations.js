// The health of the cluster and its services, for administrators.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { capitalize, compact, duration, MISSING, number, plural, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { adminTabs } from "../ui/admin-tabs.js";
import { chart } from "../ui/chart.js";
import { explainPanel } from "../ui/explain.js";
import { findingList, quarantineView } from "../ui/findings.js";
import { icon } from "../ui/icons.js";
import { badge, panel, statistics, table } from "../ui/layout.js";
import { fullPage, loaded, signInButton, toast } from "../ui/states.js";

const POLL_MS = 2000;
/** A verdict must not stay on the screen while the console itself is stalled. */
const TIMEOUT_MS = 6000;
const SHARDS_LISTED = 16;
const TONES = { healthy: "good", degraded: "warn", unavailable: "bad" };
/** @type {Record<Shard["state"], [label: string, tone: string]>} Worst first. */
const SHARD_STATES = {
  no_quorum: ["No quorum", "bad"],
  no_leader: ["No leader", "bad"],
  under_replicated: ["Under-replicated", "warn"],
  healthy: ["Healthy", "good"],
};

/** @type {<T extends object>(part: Part<T>) => T | null} */
const available = (part) => (part && !("error" in part) ? part : null);

/** @type {<T extends object>(title: string, part: Part<T>, view: (value: T) => unknown) => unknown} */
const section = (title, part, view) =>
  part &&
  panel(
    title,
    "error" in part
      ? html`<details class="muted"><summary>Cannot be read right now</summary>${part.error}</details>`
      : view(part),
  );

/** @type {(columns: string[], rows: unknown[][], ifEmpty: string) => unknown} */
const list = (columns, rows, ifEmpty) =>
  rows.length ? table(columns, rows) : html`<p class="muted">${ifEmpty}</p>`;

/** @param {Operations["cluster"]} cluster */
const degradedImpact = (cluster) =>
  cluster && "nodes" in cluster && cluster.nodes.some((node) => node.read_only)
    ? "Reads continue, but a read-only node may reject writes."
    : "Reads and writes continue: every shard has a leader and a quorum.";

/** @param {Operations} status */
function verdict({ health: { verdict, causes, findings }, cluster, doctor }) {
  if (doctor?.checked === null && !causes.length)
    return html`<p class="notice" role="status">The first check is running.</p>`;
  const found = findings.filter(({ severity }) => severity !== "unchecked");
  const hasWarnings = !causes.length && found.length;
  return html`<div class="verdict ${TONES[verdict]}" role="status">
    ${icon(causes.length ? "alert" : "check")}<div><h2>${capitalize(verdict)}${hasWarnings ? ", with warnings" : ""}</h2>
      ${causes.length ? nothing : html`<p>All nodes, shards and monitored services are working.</p>`}
      ${findingList(found)}
      ${verdict === "degraded" ? html`<p>${degradedImpact(cluster)}</p>` : nothing}
    </div></div>`;
}

/** @param {Operations} status */
function checks({ at, health, doctor }) {
  const unchecked = health.findings.filter(({ severity }) => severity === "unchecked");
  const emails = doctor?.recipients.length
    ? `Findings are emailed to ${doctor.recipients.join(", ")}.`
    : "There is no administrator’s address to email findings to.";
  return html`${unchecked.length ? html`<details><summary>${plural(unchecked.length, "check")} could not be made</summary>${findingList(unchecked)}</details>` : nothing}
    ${doctor?.checked ? html`<p class="note"><code>platbook doctor</code> ran ${duration(at - doctor.checked)} ago. ${emails}</p>` : nothing}`;
}

/** @param {Operations} status */
function overview({ at, cluster, services, samples }) {
  const { nodes, shards } = available(cluster) ?? {};
  const backup = services.find(({ name }) => name.startsWith("backup"));
  const hasIngester = services.some(({ name }) => name.startsWith("ingest"));
  const backupAge = backup?.complete_until
    ? `${duration(at - backup.complete_until)} ago`
    : MISSING;
  return statistics([
    [
      "Nodes reachable",
      nodes ? `${nodes.filter((node) => node.reachable).length} of ${nodes.length}` : MISSING,
    ],
    [
      "Unavailable shards",
      shards
        ? `${shards.filter((shard) => shard.leader == null).length} of ${shards.length}`
        : MISSING,
    ],
    ["Queue backlog", number(samples.at(-1)?.backlog), !hasIngester && "No ingester is monitored"],
    ["Changes per second", compact(samples.at(-1)?.changes)],
    ["Last backup", backupAge, !backup && "No backup is monitored"],
  ]);
}

/** @param {Operations} status */
function charts({ samples }) {
  /** @type {(title: string, metrics: Record<string, Metric>) => unknown} */
  const plot = (title, metrics) => {
    /** @type {import("../ui/chart.js").Series[]} */
    const series = Object.entries(metrics).map(([label, metric]) => ({
      label,
      points: samples.map((sample) => [sample.at, sample[metric]]),
    }));
    return panel(
      title,
      chart(`${title}, last 15 minutes`, {
        series,
        unit: "second",
        format: compact,
        fromZero: true,
      }),
    );
  };
  return html`<div class="columns thirds">
    ${plot("Throughput per second", { Reads: "reads", Writes: "writes", Changes: "changes" })}
    ${plot("p99 latency (ms)", { Reads: "read_p99_ms", Writes: "write_p99_ms" })}
    ${plot("Queued messages", { Waiting: "backlog" })}</div>`;
}

/** @param {ClusterNode} node */
function nodeState(node) {
  if (!node.reachable) return badge("Unreachable", "bad");
  if (node.damage) return badge(`Corrupt: ${node.damage}`, "bad");
  if (node.read_only) return badge("Disk nearly full", "bad");
  return node.draining ? badge("Draining", "warn") : badge("Healthy", "good");
}

/** @param {{nodes: ClusterNode[], shards: Shard[]}} cluster */
function nodesView({ nodes, shards }) {
  const rows = nodes.map((node) => [
    html`Node ${node.id}<p class="note">${node.address} ${node.zone}</p>`,
    nodeState(node),
    plural(shards.filter((shard) => shard.leader === node.id).length, "shard"),
  ]);
  return table(["Node", "State", "Leads"], rows);
}

/** @param {{shards: Shard[]}} cluster */
function shardsView({ shards }) {
  const order = Object.keys(SHARD_STATES);
  const rows = shards
    .toSorted((a, b) => order.indexOf(a.state) - order.indexOf(b.state))
    .map((shard) => {
      const applied = shard.replicas.flatMap((replica) => replica.applied ?? []);
      return [
        html`Shard ${shard.id}<p class="note">Nodes ${shard.replicas.map(({ node }) => node).join(", ")}</p>`,
        badge(...SHARD_STATES[shard.state]),
        shard.leader == null ? "None" : `Node ${shard.leader}`,
        `${shard.running} of ${shard.voters}`,
        applied.length > 1
          ? plural(Math.max(...applied) - Math.min(...applied), "entry", "entries")
          : MISSING,
      ];
    });
  const columns = ["Shard", "State", "Leader", "Replicas", "Lag"];
  const rest = rows.splice(SHARDS_LISTED);
  return html`${table(columns, rows)}
    ${rest.length ? html`<details><summary>${rest.length} more</summary>${table(columns, rest)}</details>` : nothing}`;
}

/** @param {Operations} status */
function servicesView({ services, search }) {
  const rows = services.map(({ name, url, problem, lag_seconds: lag }) => [
    html`${capitalize(name)}<p class="note">${new URL(url).host}</p>`,
    problem ? badge(capitalize(problem.replace(/^is /, "")), "bad") : badge("Healthy", "good"),
    duration(lag),
  ]);
  return html`${list(["Service", "State", "Lag"], rows, "Checking…")}
    ${search?.next && html`<p class="notice">Rebuilding the search index: ${plural(search.next.listings, "listing")} so far.</p>`}`;
}

/** @param {Maybe<Verification>} run */
function outcome(run) {
  if (!run) return "Not verified yet";
  if (run.error) return badge(`Failed: ${run.error}`, "bad");
  if (!run.found) return "Verifying…";
  const { different, listings } = run.found;
  return html`${different ? badge(plural(different, "difference"), "bad") : badge("Matches the store", "good")}
    <p class="note">${plural(listings, "listing")}, ${time(run.began)}</p>`;
}

/** @param {Operations} status */
function verifications(status) {
  const names = /** @type {const} */ (["search", "comps", "warehouse"]);
  const rows = names
    .filter((name) => about[name])
    .map((name) => {
      const start = () =>
        request(`/api/operations/verify/${name}`, { method: "POST" }).then(
          () => toast("Verification started."),
          toast,
        );
      return [
        capitalize(name),
        outcome(name === "warehouse" ? status.warehouse : status[name]?.verified),
        about.operate
          ? html`<button aria-label="Verify ${name}" @click=${start}>Verify</button>`
          : html`<code>platbook ${name} verify</code>`,
      ];
    });
  return list(["Service", "Result", "Action"], rows, "No service keeps a copy of the listings.");
}

/** @param {Operations} status */
function details(status) {
  const quarantine = section("Quarantine", status.quarantine, quarantineView);
  const groups = section("Consumer groups", status.groups, (all) => {
    const rows = all.map((group) => [
      group.name,
      group.lag == null ? MISSING : number(+group.lag),
      duration(group.lag_seconds),
    ]);
    return list(["Group", "Changes behind", "Lag"], rows, "No consumer groups.");
  });
  const suspects = section("Suspect listings", status.suspects, ({ items }) =>
    list(
      ["Listing", "Reason"],
      items.map((item) => [item.id, item.reason]),
      "No suspect listings.",
    ),
  );
  const reports = section("Chaos test reports", status.reports, (all) => {
    const rows = all.map(({ name, at }) => [
      html`<a href="/api/operations/reports/${encodeURIComponent(name)}" target="_blank">${name}</a>`,
      time(at),
    ]);
    return list(["Report", "Written"], rows, "No reports yet.");
  });
  const busy = status.busy.map(([zip, changes]) => [
    html`<a href="/zip/${zip}">${zip}</a>`,
    number(changes),
  ]);
  return html`<div class="columns">
    <div class="stack">${section("Nodes", status.cluster, nodesView)}
      ${section("Shards", status.cluster, shardsView)}${groups}${suspects}${reports}</div>
    <div class="stack">${panel("Services", servicesView(status))}
      ${panel("Verification", verifications(status))}${quarantine}
      ${panel("Busiest ZIPs", list(["ZIP", "Changes per minute"], busy, "No changes in the last minute."))}</div></div>`;
}

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.administrator) {
    const reason = html`This page requires the <code>operate</code> permission.`;
    page.view = () => fullPage("Operations", reason, about.user ? nothing : signInButton());
    return;
  }
  /** @type {(signal: AbortSignal) => Promise<Operations>} */
  const read = (signal) =>
    request("/api/operations", {
      signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]),
    });
  const status = page.load(read, { pollMs: POLL_MS });
  const explain = explainPanel(page);
  /** @param {Operations} found */
  const view = (found) => html`${
    status.error
      ? html`<p class="notice warn">Health is unknown. These figures are from ${time(found.at * 1000)}.</p>`
      : [verdict(found), checks(found)]
  }
    ${overview(found)}${charts(found)}${explain()}${details(found)}`;
  page.view = () =>
    html`<div class="container stack"><h1>Operations</h1>${adminTabs()}${loaded(status, view)}</div>`;
}
