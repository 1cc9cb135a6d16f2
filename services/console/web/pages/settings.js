// Lets an administrator enter the firm's rents, and turn on street maps and photos. It says what
// those two reveal to whom.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { html, inputOf, nothing, submitted } from "../core/html.js";
import { query } from "../core/navigation.js";
import { rentTerm } from "../core/rent-table.js";
import { RENT_TABLE } from "../core/terms.js";
import { adminTabs } from "../ui/admin-tabs.js";
import { checkbox } from "../ui/controls.js";
import { panel } from "../ui/layout.js";
import { rentField } from "../ui/rent-field.js";
import { failure, loaded, notEnabled } from "../ui/states.js";

/** @typedef {{streets: Streets | null, last_streets?: Streets, photos: boolean, rent_table: string, fixed_by: string[]}} Settings */

const OPENSTREETMAP = "https://tile.openstreetmap.org/{z}/{x}/{y}.png";

const saved = html`<p class="notice good" role="status">Saved. Other members see the change when they next load a page.</p>`;

/** @param {string} flag */
const fixed = (flag) =>
  html`<p>This is always on, because the server is configured with <code>${flag}</code>.</p>`;

/** @type {(settings: Settings, tiles: string, onInput: (event: Event) => void) => unknown} */
const streetFields = ({ streets, last_streets: last }, tiles, onInput) => {
  const shown = streets ?? last;
  const host = tiles.split("/")[2]?.replace("{s}.", "") || "the tile server";
  return html`${checkbox("streets", "on", "Show streets on maps", streets !== null)}
    <p class="notice"><span>Each browser then loads its maps from <b>${host}</b>. That server learns the
      visitor’s IP address, this site’s address, and which areas the visitor looks at, closely enough to
      guess the homes that interest you. It receives no names, prices or notes. The same applies to
      readers of a shared report with a map, who can also see any key in the address below.</span></p>
    <label>Tile address <input name="tiles" value=${shown?.tiles ?? OPENSTREETMAP} @input=${onInput}
      autocomplete="off" spellcheck="false"></label>
    <label>Credit shown on maps <input name="attribution" maxlength="200" value=${shown?.attribution ?? ""}></label>
    <p class="note">OpenStreetMap’s server is for light use, and is credited automatically. For another
      provider, enter the address and the credit that it gives you.</p>`;
};

/** @param {Settings} settings */
const photoFields = ({ photos }) => html`${checkbox("photos", "on", "Show listing photos", photos)}
  <p class="notice"><span>Each browser then loads photos from the hosts that the listings name, usually
    your MLS or its image service. Those hosts learn the visitor’s IP address, and which homes the visitor
    sees and when. The same applies to readers of a shared report with photos.</span></p>
  <p class="note">Check that your feed’s licence permits linking to its photos. Only photos with an
    https:// address load. This setting adds no photos to emails.</p>`;

/** @param {Settings} settings */
const rentFields = ({ rent_table: table }) => html`${rentField(table)}
  <p class="note">Every member’s cash flow uses these rents where a listing states none, on pages and in
    the emails of saved strategies. A member who enters a table uses that one instead.</p>`;

/** @type {(fields: FormData, stored: Settings) => object} What a flag decides stays as stored. */
const chosen = (fields, stored) => {
  const [tiles, attribution] = ["tiles", "attribution"].map((name) => `${fields.get(name)}`.trim());
  const streets = fields.has("streets") ? { tiles, attribution: attribution || null } : null;
  return {
    streets: stored.fixed_by.includes("--tiles") ? stored.streets : streets,
    photos: stored.fixed_by.includes("--pictures") ? stored.photos : fields.has("photos"),
    rent_table: rentTerm(`${fields.get(RENT_TABLE)}`),
  };
};

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.members) {
    page.view = () => notEnabled("Settings", "--members");
    return;
  }
  /** @type {import("../core/page.js").Resource<Settings>} */
  const settings = page.load((signal) => request("/api/settings", { signal }));
  /** @type {string | undefined} The tile address as it is being typed. */
  let typed;
  /** @type {unknown} Why the last attempt to save failed. */
  let refusal;

  /** @param {Event} event */
  function onInput(event) {
    typed = inputOf(event).value;
    page.draw();
  }

  /** @type {(event: Event, stored: Settings) => Promise<void>} */
  const save = async (event, stored) => {
    const fields = submitted(event);
    try {
      const body = JSON.stringify(chosen(fields, stored));
      await request("/api/settings", { method: "PUT", body });
      // Only a new document has a security policy that admits the tile server.
      location.assign("/settings?saved");
    } catch (error) {
      refusal = error;
      page.draw();
    }
  };

  /** @param {Settings} stored */
  function view(stored) {
    /** @type {(flag: string, fields: unknown) => unknown} */
    const unlessFixed = (flag, fields) => (stored.fixed_by.includes(flag) ? fixed(flag) : fields);
    const tiles = typed ?? (stored.streets ?? stored.last_streets)?.tiles ?? OPENSTREETMAP;
    return html`<form class="stack" @submit=${(/** @type {Event} */ event) => save(event, stored)}>
      ${panel("Street maps", unlessFixed("--tiles", streetFields(stored, tiles, onInput)))}
      ${panel("Photos", unlessFixed("--pictures", photoFields(stored)))}
      ${panel("The firm’s rents", rentFields(stored))}
      ${failure(refusal)}<div class="row"><button class="primary">Save settings</button></div></form>`;
  }

  page.view = () => html`<div class="container stack settings"><h1>Settings</h1>${adminTabs()}
    ${query().has("saved") && !refusal ? saved : nothing}${loaded(settings, view)}</div>`;
}
