// The browser's storage. If it is blocked or full, values last until the page is reloaded.

/** @param {"localStorage" | "sessionStorage"} name */
function area(name) {
  /** @type {Map<string, string>} */
  const refused = new Map();
  return {
    /** @param {string} key */
    get(key) {
      try {
        return refused.get(key) ?? window[name].getItem(key);
      } catch {
        return null;
      }
    },
    /** @type {(key: string, value: string) => void} */
    set(key, value) {
      try {
        window[name].setItem(key, value);
        refused.delete(key);
      } catch {
        refused.set(key, value);
      }
    },
  };
}

export const browserStorage = area("localStorage");
export const tabStorage = area("sessionStorage");
