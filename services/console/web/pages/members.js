// Lets an administrator invite and remove members, and create and revoke keys.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { time } from "../core/format.js";
import { html, inputOf, nothing, submitted } from "../core/html.js";
import { adminTabs } from "../ui/admin-tabs.js";
import { checkbox } from "../ui/controls.js";
import { openDialog } from "../ui/dialog.js";
import { badge, panel } from "../ui/layout.js";
import { failure, loaded, notEnabled, toast } from "../ui/states.js";

/**
 * @typedef {{email: string, administrator: boolean, editable: boolean,
 *   status: keyof typeof STATUSES}} Person
 * @typedef {{id: string, name: string, purpose: keyof typeof PURPOSES, owner: string,
 *   creator: string, created: number, private: boolean}} Key
 * @typedef {{members: Person[], more: boolean, domains: string[], keys: Key[]}} Roster
 * @typedef {<T>(method: string, path: string, body?: object) => Promise<T>} Change
 */

const PURPOSES = { sql: "SQL queries", read: "Reading listings", load: "Loading listings" };
const STATUSES = {
  active: nothing,
  invited: badge("Not signed in yet"),
  removed: badge("Removed"),
  outsider: badge("Not a member", "warn"),
};

/** @param {string} email */
const memberPath = (email) => `/api/members/${encodeURIComponent(email)}`;

/** @param {Person} person */
const isMember = ({ status }) => status === "active" || status === "invited";

/** @type {(email: string, change: Change) => Promise<unknown>} Returns a notice of the outcome. */
const invite = async (email, change) => {
  /** @type {{emailed: boolean}} */
  const { emailed } = await change("PUT", memberPath(email));
  return emailed
    ? html`<p class="notice" role="status">Invitation sent to ${email}.</p>`
    : html`<p class="notice warn" role="status">${email} is a member, but no email was sent.
        Ask them to sign in at ${about.sign_in?.origin}.</p>`;
};

/** @type {(fields: FormData, change: Change) => Promise<unknown>} Returns a view of the secret. */
const createKey = async (fields, change) => {
  const key = { ...Object.fromEntries(fields), private: fields.has("private") };
  /** @type {{secret: string}} */
  const { secret } = await change("POST", "/api/keys", key);
  const use =
    fields.get("purpose") === "sql"
      ? "Use it as the password of psql or a BI tool."
      : html`Send it to <code>${about.sign_in?.origin}/v1</code> as a bearer token.`;
  const copy = () => navigator.clipboard.writeText(secret).then(() => toast("Key copied."), toast);
  return html`<div class="notice" role="status"><div class="stack">
    <p>Copy the key for <b>${fields.get("name")}</b> now: it is not shown again. ${use}</p>
    <div class="row"><code id="secret">${secret}</code><button @click=${copy}>Copy</button></div></div></div>`;
};

/** @type {(person: Person, keys: Key[], change: Change, admit: () => void) => unknown} */
const personRow = (person, keys, change, admit) => {
  const { email, administrator, status } = person;
  const held = keys.filter(({ owner, creator }) => [owner, creator].includes(email));
  const remove = () =>
    openDialog({
      title: `Remove ${email}?`,
      body: html`<p>This ends their sessions, shared links and emails, and permanently deletes their saved searches, notes and valuations.</p>
        ${held.length ? html`<p>These keys will stop working: ${held.map(({ name }) => name).join(", ")}.</p>` : nothing}`,
      action: "Remove member",
      isDestructive: true,
      submit: () => change("DELETE", memberPath(email)),
    });
  const toggle = () =>
    change("PUT", memberPath(email), { administrator: !administrator }).catch(toast);
  /** @type {(label: string, action: () => unknown) => unknown} */
  const button = (label, action) =>
    html`<button aria-label="${label}: ${email}" @click=${action}>${label}</button>`;
  const role = administrator ? "Make member" : "Make administrator";
  const actions = html`<div class="row">
    ${isMember(person) ? button(role, toggle) : button("Admit", admit)}
    ${status === "removed" ? nothing : button("Remove", remove)}</div>`;
  return html`<div class="entry"><p class="row"><b>${email}</b>
    ${administrator ? badge("Administrator", "good") : nothing}${STATUSES[status]}</p>
    ${person.editable ? actions : nothing}</div>`;
};

/** @type {(key: Key, change: Change) => unknown} */
const keyRow = ({ id, name, purpose, owner, created, private: isPrivate }, change) => {
  const view = isPrivate ? badge("Includes private data", "warn") : badge("Public data only");
  const revoke = () =>
    openDialog({
      title: `Revoke ${name}?`,
      body: html`<p>Programs that use this key are disconnected. This cannot be undone.</p>`,
      action: "Revoke key",
      isDestructive: true,
      submit: () => change("DELETE", `/api/keys/${id}`),
    });
  return html`<div class="entry"><div class="stack"><p class="row"><b>${name}</b>${badge(PURPOSES[purpose])}${purpose === "load" ? nothing : view}</p>
      <p class="note">For ${owner}, since ${time(created)}</p></div>
    <button aria-label="Revoke: ${name}" @click=${revoke}>Revoke</button></div>`;
};

/** @param {Roster} roster */
function admission({ members, domains, more }) {
  const rule = domains.length
    ? `Anyone with an address at ${domains.join(" or ")} can sign in until you remove them. Others need an invitation.`
    : "Only the members on this list can sign in.";
  const outsiders = html`<p class="notice warn">Some accounts are not members. They cannot sign in and get no emails.
    Admit them, or remove them to delete their data.</p>`;
  return html`<p class="muted">${rule} ${more ? "There are more accounts than this list shows." : ""}</p>
    ${members.some(({ status }) => status === "outsider") ? outsiders : nothing}`;
}

/** @param {Person[]} members */
const keyFields = (members) => html`
  <label>Name <input name="name" maxlength="80" autocomplete="off" required></label>
  <label>Purpose <select name="purpose">
    ${Object.entries(PURPOSES).map(([value, text]) => html`<option value=${value}>${text}</option>`)}</select></label>
  <label>Owner <select name="owner">${members
    .filter(isMember)
    .map(
      ({ email }) =>
        html`<option ?selected=${email === about.email?.toLowerCase()}>${email}</option>`,
    )}</select></label>`;

const PRIVATE_CHOICE = html`${checkbox("private", "yes", "Include private data", false)}
  <p class="note">Without this, a key sees what these pages show. With it, the key also sees homes whose sellers have
    opted out, withheld addresses and private remarks such as lockbox codes, and can follow the stream of changes.
    Choose it only if your MLS licence allows that for everyone who uses the program.</p>`;

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.members) {
    page.view = () => notEnabled("Members", "--members");
    return;
  }
  /** @type {import("../core/page.js").Resource<Roster>} */
  const roster = page.load((signal) => request("/api/members", { signal }));
  /** @type {{people?: unknown, keys?: unknown}} The outcome of the last action, in its panel. */
  let notices = {};
  let isBusy = false;
  let isForLoading = false;

  /** @type {Change} */
  const change = async (method, path, body) => {
    notices = {};
    try {
      return await request(path, { method, body: JSON.stringify(body) });
    } finally {
      // Even a request that failed may have taken effect.
      await roster.reload();
    }
  };
  /** @type {(place: keyof typeof notices, outcome: Promise<unknown>) => Promise<void>} */
  const report = async (place, outcome) => {
    isBusy = true;
    page.draw();
    notices = { [place]: await outcome.catch(failure) };
    isBusy = false;
    page.draw();
  };
  /** @param {string} email */
  const admit = (email) => report("people", invite(email, change));
  /** @param {Event} event */
  const onInvite = (event) => admit(`${submitted(event).get("email")}`);
  /** @param {Event} event */
  const onCreate = (event) => {
    const fields = submitted(event);
    // The next key must not inherit the grant.
    const choice = /** @type {HTMLInputElement | null} */ (
      page.root.querySelector("[name=private]")
    );
    if (choice) choice.checked = false;
    report("keys", createKey(fields, change));
  };
  /** @param {Event} event */
  const onChoose = (event) => {
    isForLoading = new FormData(inputOf(event).form ?? undefined).get("purpose") === "load";
    page.draw();
  };

  /** @param {Roster} found */
  function view(found) {
    const people = html`${admission(found)}<form class="row" @submit=${onInvite}>
        <label>Email <input name="email" type="email" autocomplete="off" required></label>
        <button class="primary" ?disabled=${isBusy}>Invite</button></form>${notices.people}
      ${found.members.map((person) => personRow(person, found.keys, change, () => admit(person.email)))}`;
    const keys = html`<p class="muted">A key lets a program or BI tool do one thing, until you revoke it or remove its owner or creator.</p>
      <form class="stack" @submit=${onCreate} @change=${onChoose}><div class="row">${keyFields(found.members)}</div>
        ${isForLoading ? nothing : PRIVATE_CHOICE}
        <div class="row"><button class="primary" ?disabled=${isBusy}>Create key</button></div></form>${notices.keys}
      ${found.keys.map((key) => keyRow(key, change))}`;
    return html`${panel("People", people)}${panel("Keys", keys)}`;
  }

  page.view = () =>
    html`<div class="container stack members"><h1>Members</h1>${adminTabs()}${loaded(roster, view)}</div>`;
}
