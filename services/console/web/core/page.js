// The life cycle of a page: its view, its requests and its live updates all end when it closes.
import { RequestError } from "./api.js";
import { nothing, render } from "./html.js";
import { watch } from "./live.js";

/** The pause between refreshes, so that a bulk change does not cause a request per listing. */
const REFRESH_GAP_MS = 400;
const RETRY_MS = 5000;
/** The search and comps services apply a change slightly after the console reports it. */
const SERVICE_LAG_MS = 2000;

/** How long a page waits for data that it can do without. */
const PROMPT_MS = 400;

/**
 * Data that a page loads and keeps current.
 * @template T
 */
export class Resource {
  /** @type {T | undefined} */
  value;
  /** @type {Error | undefined} */
  error;
  /** Whether `value` is missing or belongs to the previous query. */
  isLoading = true;
  /** Whether a page that waited for the first value has gone on without it. */
  isLate = false;
  #onValue = () => {};
  /** @type {Promise<void>} Resolves with the first value, which may follow several failures. */
  available = new Promise((resolve) => {
    this.#onValue = resolve;
  });
  /** @type {Promise<void> | undefined} */
  #promptly;
  #page;
  #read;
  #request = new AbortController();
  #isBusy = false;
  #isStale = false;

  /**
   * @param {Page} page
   * @param {(signal: AbortSignal) => Promise<T>} read
   */
  constructor(page, read) {
    this.#page = page;
    this.#read = read;
    this.loaded = this.#run();
  }

  /** Waits for the first attempt, but not for a service that hangs. */
  promptly() {
    this.#promptly ??= Promise.race([
      this.loaded,
      new Promise((resolve) => setTimeout(resolve, PROMPT_MS)),
    ]).then(() => {
      this.isLate = this.value === undefined;
    });
    return this.#promptly;
  }

  /** Loads a new query, and abandons the previous one. */
  reload() {
    this.isLoading = true;
    this.error = undefined;
    this.#page.draw();
    return this.#run();
  }

  /** Repeats the query in the background. If that fails, the last value remains. */
  refresh() {
    if (this.#isBusy) this.#isStale = true;
    else this.#run();
  }

  async #run() {
    this.#request.abort();
    this.#request = new AbortController();
    const signal = AbortSignal.any([this.#request.signal, this.#page.signal]);
    this.#isBusy = true;
    this.#isStale = false;
    const [result] = await Promise.allSettled([this.#read(signal)]);
    if (signal.aborted) return;
    this.error = result.status === "rejected" ? result.reason : undefined;
    const status = this.error instanceof RequestError ? this.error.status : 200;
    const isTransient = status === 0 || status === 429 || status >= 500;
    if (result.status === "fulfilled") this.value = result.value;
    else if (this.isLoading || !isTransient) this.value = undefined;
    if (result.status === "fulfilled") this.#onValue();
    this.isLoading = false;
    if (isTransient) setTimeout(() => signal.aborted || this.refresh(), RETRY_MS);
    setTimeout(() => {
      if (signal.aborted) return;
      this.#isBusy = false;
      if (this.#isStale) this.#run();
    }, REFRESH_GAP_MS);
    this.#page.draw();
  }
}

export class Page {
  root = document.createElement("div");
  /** @type {() => unknown} */
  view = () => nothing;
  /** @type {() => {ids?: string[], zips?: string[]}} The listings whose changes refresh the page. */
  topics = () => ({});
  #open = new AbortController();
  signal = this.#open.signal;
  /** @type {Promise<void>[]} */
  #loads = [];

  constructor() {
    addEventListener("redraw", () => this.draw(), { signal: this.signal });
  }

  draw() {
    if (this.signal.aborted) return;
    render(this.view(), this.root);
    const heading = this.root.querySelector("h1")?.textContent;
    document.title = heading ? `${heading} · Platbook` : "Platbook";
    watch(this.topics());
  }

  /**
   * Loads data that refreshes when a watched listing changes (`live`), once more when the services
   * have caught up (`lags`), and periodically while the tab is visible (`pollMs`). It waits
   * briefly for the resource `after`, and refreshes if that arrives later.
   * @template T
   * @param {(signal: AbortSignal) => Promise<T>} read
   * @param {{live?: boolean, lags?: boolean, pollMs?: number,
   *   after?: Pick<Resource<unknown>, "promptly" | "available" | "isLate">}} options
   */
  load(read, { live, lags, pollMs, after } = {}) {
    const { signal } = this;
    const resource = new Resource(this, async (signal) => {
      if (after) await after.promptly();
      return read(signal);
    });
    after?.available.then(() => after.isLate && resource.refresh());
    this.#loads.push(resource.loaded);
    let lagTimer = 0;
    const onChange = () => {
      resource.refresh();
      clearTimeout(lagTimer);
      if (lags) lagTimer = setTimeout(() => resource.refresh(), SERVICE_LAG_MS);
    };
    if (live) addEventListener("listingschange", onChange, { signal });
    if (pollMs) {
      const poll = () => document.hidden || resource.refresh();
      const timer = setInterval(poll, pollMs);
      document.addEventListener("visibilitychange", poll, { signal });
      signal.addEventListener("abort", () => clearInterval(timer));
    }
    return resource;
  }

  loaded() {
    return Promise.all(this.#loads);
  }

  close() {
    this.#open.abort();
  }
}
