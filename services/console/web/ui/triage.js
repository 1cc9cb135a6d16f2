// Dismissing a home, shortlisting it and writing a note, with the mouse or the keyboard.
import { about, hasFavourites, isFavourite, toggleFavourite } from "../core/account.js";
import { entries, hasEntries, isDismissed, setEntry } from "../core/entries.js";
import { money } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { navigate, signInPath } from "../core/navigation.js";
import { title } from "./card.js";
import { openDialog } from "./dialog.js";
import { toast } from "./states.js";

const REASONS = [
  "Too much work",
  "Location",
  "The estimate is too high",
  "Terms of the sale",
  "Already seen",
  "Other",
];
const NOTE_LENGTH_MAX = 4000;

/** @param {() => unknown} action */
export const whenSignedIn = (action) => () => (about.user ? action() : navigate(signInPath()));

/** @param {Card} home */
function dismiss(home) {
  const price = home.listing.Price?.amount;
  openDialog({
    title: `Dismiss ${title(home)}`,
    action: "Dismiss",
    body: html`<fieldset><legend>Reason</legend>${REASONS.map(
      (reason, at) => html`<label class="check">
        <input type="radio" name="reason" value=${reason} ?checked=${!at}>${reason}</label>`,
    )}</fieldset><p class="note">It returns to your list only if its price falls below ${money(price)}.</p>`,
    submit: (fields) => setEntry("dismissals", home.id, { text: `${fields.get("reason")}`, price }),
  });
}

/** @param {Card} home */
function writeNote(home) {
  openDialog({
    title: `Note on ${title(home)}`,
    action: "Save note",
    body: html`<label>Your private note <textarea name="text" rows="6" maxlength=${NOTE_LENGTH_MAX}
      .value=${entries.notes.get(home.id)?.text ?? ""}></textarea></label>`,
    submit(fields) {
      const text = `${fields.get("text")}`.trim();
      return setEntry("notes", home.id, text ? { text } : null);
    },
  });
}

/** @param {Card} home */
export function annotations({ id, listing }) {
  const [note, dismissal] = [entries.notes.get(id), entries.dismissals.get(id)];
  const state = isDismissed(id, listing.Price?.amount)
    ? "Dismissed"
    : "Cheaper than when you dismissed it";
  return html`${dismissal && html`<p class="note">${state} at ${money(dismissal.price)}: ${dismissal.text}</p>`}
    ${note && html`<p class="notice remarks own-note">${note.text}</p>`}`;
}

/** @param {Card} home */
export const noteButton = (home) =>
  html`<button aria-keyshortcuts="n" aria-label="Note on ${title(home)}" ?disabled=${!hasEntries("notes")}
    @click=${whenSignedIn(() => writeNote(home))}>Note</button>`;

/** @param {Card} home */
export function triageButtons(home) {
  if (!about.alerts) return nothing;
  const isGone = isDismissed(home.id, home.listing.Price?.amount);
  const label = isGone ? "Restore" : "Dismiss";
  const toggle = () =>
    isGone ? setEntry("dismissals", home.id, null).catch(toast) : dismiss(home);
  return html`<div class="row triage">
    <button aria-keyshortcuts="s" aria-label="Shortlist ${title(home)}" aria-pressed=${isFavourite(home.id)}
      ?disabled=${!hasFavourites()} @click=${() => toggleFavourite(home.id).catch(toast)}>Shortlist</button>
    ${noteButton(home)}
    <button aria-keyshortcuts="d" aria-label="${label} ${title(home)}" ?disabled=${!hasEntries("dismissals")}
      @click=${whenSignedIn(toggle)}>${label}</button></div>`;
}

/**
 * Lets J and K move through the homes in `.results`, and other letters press their buttons.
 * @param {AbortSignal} signal
 */
export function enableShortcuts(signal) {
  const rows = () => [...document.querySelectorAll(".results [data-home]")];
  /** The last row with the focus. If it leaves the list, the next one takes its place. */
  let position = 0;
  /** @param {number} at */
  const focus = (at) =>
    rows()
      .at(Math.min(Math.max(at, 0), rows().length - 1))
      ?.querySelector("a")
      ?.focus();
  const focused = () => rows().findIndex((row) => row.contains(document.activeElement));
  /** @param {KeyboardEvent} event */
  const onKey = (event) => {
    const isTyping =
      event.target instanceof Element && event.target.closest("input, select, textarea, dialog");
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey || !/^[jksnd]$/i.test(event.key))
      return;
    event.preventDefault();
    const [at, key] = [focused(), event.key.toLowerCase()];
    if (at < 0) focus(position);
    else if ("jk".includes(key)) focus(at + (key === "j" ? 1 : -1));
    else
      rows()
        [at].querySelector(`[aria-keyshortcuts=${key}]:enabled`)
        ?.dispatchEvent(new Event("click"));
  };
  const onFocus = () => {
    if (focused() >= 0) position = focused();
  };
  const onClose = () => document.activeElement?.closest("main") || focus(position);
  addEventListener("keydown", onKey, { signal });
  addEventListener("focusin", onFocus, { signal });
  addEventListener("close", onClose, { signal, capture: true });
}
