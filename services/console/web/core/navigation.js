// The URL holds a page's query. The history entry holds its scroll position and list length.

export const query = () => new URLSearchParams(location.search);

/** @param {object} state */
export const remember = (state) => history.replaceState({ ...history.state, ...state }, "");

/** @param {string} url */
export function navigate(url) {
  remember({ scroll: scrollY });
  history.pushState(null, "", url);
  dispatchEvent(new PopStateEvent("popstate"));
}

/** @typedef {Record<string, Maybe<string | string[]>>} Changes An empty value removes a parameter. */

/**
 * Changes the query without leaving the page.
 * @param {Changes} changes
 * @param {boolean} replace Whether Back should skip the previous query.
 */
export function setQuery(changes, replace = false) {
  const params = query();
  for (const [name, values] of Object.entries(changes)) {
    params.delete(name);
    for (const value of [values].flat()) if (value) params.append(name, value);
  }
  const url = location.pathname + (params.size ? `?${params}` : "");
  if (replace || `${params}` === `${query()}`) history.replaceState(null, "", url);
  else history.pushState(null, "", url);
}

/** @param {string} id */
export const listingPath = (id) => `/listing/${encodeURIComponent(id)}`;

/** @param {string} id */
export const valuationPath = (id) => `/valuation/${encodeURIComponent(id)}`;

/** @param {string} id */
export const reportPath = (id) => `/report/${encodeURIComponent(id)}`;

export const signInPath = () =>
  location.pathname === "/sign-in"
    ? location.pathname + location.search
    : `/sign-in?${new URLSearchParams({ next: `${location.pathname}?${query()}`.replace(/\?$/, "") })}`;

/** @param {string} url On a site for members, the console's images and tiles need the link's token. */
export function withShare(url) {
  const share = query().get("share");
  return share && /^\/(photos|api)\//.test(url) ? `${url}?${new URLSearchParams({ share })}` : url;
}
