// The assumptions with which the user's offers start. Without an account, the browser keeps them.
import { entries, hasAccount, setEntry } from "./entries.js";
import { redraw } from "./html.js";
import { browserStorage } from "./storage.js";

const ID = "offer-defaults";

/** @type {string | undefined} The latest defaults, until the account has them. */
let unsaved;
let saving = Promise.resolve();

export const offerDefaults = () =>
  new URLSearchParams(
    unsaved ?? (hasAccount() ? entries.visits.get(ID)?.text : browserStorage.get(ID)) ?? "",
  );

async function save() {
  const text = unsaved;
  if (text === undefined) return;
  if (hasAccount()) await setEntry("visits", ID, { text });
  else browserStorage.set(ID, text);
  if (unsaved === text) unsaved = undefined;
}

/** @param {Record<string, Maybe<string>>} changes An empty value removes a default. */
export function changeDefaults(changes) {
  const defaults = offerDefaults();
  for (const [name, value] of Object.entries(changes)) {
    if (value) defaults.set(name, value);
    else defaults.delete(name);
  }
  unsaved = `${defaults}`;
  redraw();
  // Each keystroke is a change, and an earlier write must not overtake a later one.
  saving = saving.then(save, save);
  return saving;
}
