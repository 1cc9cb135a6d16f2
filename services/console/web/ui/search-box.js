// A text box that suggests places, following the ARIA combobox pattern.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { capitalize } from "../core/format.js";
import { html, inputOf, nothing } from "../core/html.js";
import { icon } from "./icons.js";

const TYPING_PAUSE_MS = 200;
const SUGGESTIONS_MAX = 6;

export class SearchBox {
  text = "";
  /** @type {Suggestion[]} */
  #suggestions = [];
  #active = -1;
  #timer = 0;
  /** Incremented to discard the suggestions that are still loading. */
  #turn = 0;
  #page;
  #options;

  /**
   * @param {import("../core/page.js").Page} page
   * @param {{label: string, placeholder: string, kinds?: string[],
   *   onType?: (text: string) => void, onSubmit: (text: string) => void}} options
   */
  constructor(page, options) {
    this.#page = page;
    this.#options = options;
    page.signal.addEventListener("abort", () => clearTimeout(this.#timer));
  }

  /** @param {Suggestion[]} suggestions */
  #show(suggestions) {
    this.#turn++;
    this.#suggestions = suggestions.slice(0, SUGGESTIONS_MAX);
    this.#active = -1;
    this.#page.draw();
  }

  /** @param {number} turn */
  async #suggest(turn) {
    const text = this.text.trim();
    /** @type {{suggestions: Suggestion[]}} */
    let found = { suggestions: [] };
    try {
      if (text && about.search) found = await request(`/api/suggest?q=${encodeURIComponent(text)}`);
    } catch {
      // The box works without suggestions, and the search itself reports an outage.
    }
    const { kinds } = this.#options;
    if (turn === this.#turn)
      this.#show(found.suggestions.filter(({ kind }) => kinds?.includes(kind) ?? true));
  }

  /** @param {Event} event */
  #onInput = (event) => {
    this.text = inputOf(event).value;
    this.#show(this.#suggestions);
    const turn = this.#turn;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      this.#options.onType?.(this.text);
      this.#suggest(turn);
    }, TYPING_PAUSE_MS);
  };

  /** @param {KeyboardEvent} event */
  #onKey = (event) => {
    const count = this.#suggestions.length;
    if (!count) return;
    if (event.key === "Escape") this.#show([]);
    else if (event.key === "ArrowDown") this.#active = (this.#active + 1) % count;
    else if (event.key === "ArrowUp")
      this.#active = (Math.max(this.#active, 0) + count - 1) % count;
    else return;
    event.preventDefault();
    this.#page.draw();
  };

  /** @type {(at: number) => (event: Event) => void} */
  #choose = (at) => (event) => {
    event.preventDefault();
    clearTimeout(this.#timer);
    this.text = this.#suggestions[at]?.text ?? this.text;
    this.#options.onSubmit(this.text.trim());
    this.#show([]);
  };

  view() {
    const { label, placeholder } = this.#options;
    const options = this.#suggestions.map(
      ({ kind, text }, at) => html`
      <li role="option" id="suggestion-${at}" aria-selected=${at === this.#active}
        @mousedown=${this.#choose(at)}>${text}
        <small>${kind === "zip" ? "ZIP" : capitalize(kind)}</small></li>`,
    );
    return html`<form class="search-box" role="search" @submit=${this.#choose(this.#active)}>
      ${icon("search")}
      <input type="search" role="combobox" aria-label=${label} placeholder=${placeholder}
        autocomplete="off" aria-autocomplete="list" aria-controls="suggestions"
        aria-expanded=${options.length > 0}
        aria-activedescendant=${this.#active < 0 ? nothing : `suggestion-${this.#active}`}
        .value=${this.text} @input=${this.#onInput} @keydown=${this.#onKey}
        @blur=${() => this.#show([])}>
      <ul id="suggestions" role="listbox" aria-label="Places" ?hidden=${!options.length}>${options}</ul>
    </form>`;
  }
}
