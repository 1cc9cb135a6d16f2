// The dialog that creates or edits the alert for the user's favourites.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { html } from "../core/html.js";
import { checkbox } from "./controls.js";
import { openDialog } from "./dialog.js";
import { EVENTS, FREQUENCIES, searchPath } from "./save-search.js";

const DEFAULT_EVENTS = ["price", "status"];

/**
 * @param {() => unknown} onSaved
 * @param {string} name
 * @param {Partial<SavedSearch>} [old] The fields that a `PUT` of the existing alert accepts.
 */
export function editFavouritesAlert(onSaved, name = "Favourites", old = undefined) {
  const chosen = old?.events ?? DEFAULT_EVENTS;
  const boxes = [...new Set([...DEFAULT_EVENTS, ...chosen])].map((event) =>
    checkbox("events", event, EVENTS[event], chosen.includes(event)),
  );
  const frequencies = Object.entries(FREQUENCIES).map(
    ([key, text]) => html`<option value=${key} ?selected=${key === old?.when}>${text}</option>`,
  );
  openDialog({
    title: "Emails about your favourites",
    action: "Save",
    body: html`<fieldset><legend>Email me about</legend><div class="checks">${boxes}</div></fieldset>
      <label>Frequency <select name="when">${frequencies}</select></label>
      <label>Email <input name="email" type="email" value=${about.email ?? old?.email ?? ""} ?readonly=${about.sign_in} required></label>`,
    async submit(fields) {
      if (!fields.has("events")) throw new Error("Choose at least one kind of update.");
      // The first favourite creates the alert without knowing the user's time zone.
      const hasZone = old && (old.quiet || old.when !== "instant");
      const body = JSON.stringify({
        ...old,
        favourites: true,
        email: fields.get("email"),
        events: fields.getAll("events"),
        when: fields.get("when"),
        time_zone: hasZone ? old.time_zone : Intl.DateTimeFormat().resolvedOptions().timeZone,
      });
      const headers = old ? undefined : { "If-None-Match": "*" };
      await request(searchPath(name), { method: "PUT", headers, body });
      onSaved();
    },
  });
}
