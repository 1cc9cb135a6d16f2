// Sends a file to the console, and follows the work that the console does with it.
import { RequestError, request } from "./api.js";

const PATH = "/api/operations/upload";
/** Below the default limit of nginx on a request's body. */
const PIECE_BYTES = 1_000_000;
const ATTEMPTS_MAX = 4;
const RETRY_MS = 2000;
const POLL_MS = 700;
const WORKING = ["suggesting", "checking", "loading"];

export class Uploader {
  /** @type {number | undefined} The bytes sent, while this page is sending a file. */
  sent;
  /** @type {unknown} Why the last action failed. */
  error;
  /** @type {string | undefined} Text in the mapping's editor that has not been applied. */
  draft;
  /** @type {number | undefined} The revision at which the load of an older file was confirmed. */
  confirmed;
  /** @type {{revision: number, choice: "mark" | "mark_confirmed"} | undefined} For absent offers. */
  absent;
  /** The number of actions that are waiting or under way. */
  pending = 0;
  failures = 0;
  #last = Promise.resolve();
  #page;

  /** @param {import("./page.js").Page} page */
  constructor(page) {
    this.#page = page;
    /** @type {import("./page.js").Resource<Uploads | null>} */
    this.state = page.load((signal) => request(PATH, { signal }));
    // A mapping under review is not refreshed, so a colleague's change cannot slip in unseen.
    let previous = "";
    const poll = () => {
      const stage = `${this.state.value?.upload?.stage}`;
      if (stage === "loaded" && previous !== stage) dispatchEvent(new Event("listingsloaded"));
      previous = stage;
      if (WORKING.includes(stage)) this.state.refresh();
    };
    const timer = setInterval(poll, POLL_MS);
    page.signal.addEventListener("abort", () => clearInterval(timer));
  }

  /**
   * Runs actions in order, so that each of several quick edits builds on the one before.
   * @param {() => Promise<unknown>} action
   */
  #enqueue(action) {
    this.pending++;
    this.error = undefined;
    this.#page.draw();
    this.#last = this.#last.then(async () => {
      try {
        if (!this.error) await action();
      } catch (error) {
        this.error = error;
        this.failures++;
      }
      await this.state.reload();
      this.sent = undefined;
      this.pending--;
      this.#page.draw();
    });
  }

  /** @param {object} action Returns the revision that the action has created. */
  async #post(action) {
    const revision = this.state.value?.revision ?? 0;
    await request(`${PATH}?revision=${revision}`, { method: "POST", body: JSON.stringify(action) });
    this.draft = undefined;
    return revision + 1;
  }

  /** Returns the choice for absent offers, which holds only for the revision that was reviewed. */
  absentChoice() {
    return this.absent?.revision === this.state.value?.revision ? this.absent?.choice : undefined;
  }

  /** @param {"load" | "load_older" | "stop" | "discard"} action */
  act(action) {
    const absent = action === "load" ? this.absentChoice() : undefined;
    this.#enqueue(() => this.#post({ action, absent }));
    scrollTo(0, 0);
  }

  /**
   * Changes the mapping or the options. Without a mapping, the console suggests a new one.
   * @param {(mapping: string | null) => string | null} edit
   * @param {Partial<Upload["options"]>} changes
   */
  review(edit, changes = {}) {
    this.#enqueue(() => {
      const upload = this.state.value?.upload;
      const mapping = edit(this.draft ?? upload?.mapping ?? null);
      return this.#post({ action: "review", mapping, options: { ...upload?.options, ...changes } });
    });
  }

  /** @param {File} file */
  send(file) {
    this.#enqueue(async () => {
      const revision = await this.#post({ action: "begin", name: file.name, bytes: file.size });
      this.sent = 0;
      await this.state.reload();
      for (let offset = 0; offset < file.size; offset += PIECE_BYTES) {
        const piece = await file.slice(offset, offset + PIECE_BYTES).arrayBuffer();
        await this.#sendPiece(`${PATH}?revision=${revision}&offset=${offset}`, piece);
        this.sent = offset + piece.byteLength;
        this.#page.draw();
      }
    });
  }

  /**
   * @param {string} path
   * @param {ArrayBuffer} body
   */
  async #sendPiece(path, body) {
    for (let attempt = 1; ; attempt++) {
      try {
        return await request(path, { method: "PUT", body, signal: this.#page.signal });
      } catch (error) {
        const status = error instanceof RequestError ? error.status : 400;
        const isTransient = status === 0 || status === 429 || status >= 500;
        if (!isTransient || attempt === ATTEMPTS_MAX) throw error;
        await new Promise((resume) => setTimeout(resume, RETRY_MS));
      }
    }
  }
}
