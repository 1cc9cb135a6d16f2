// Modal forms.
import { html, render, submitted } from "../core/html.js";
import { failure } from "./states.js";

/**
 * Shows a form until `submit` succeeds or the user cancels. An error appears inside the dialog.
 * @param {{title: string, body: unknown, action: string, isDestructive?: boolean,
 *   submit: (fields: FormData) => unknown}} options
 */
export function openDialog({ title, body, action, isDestructive, submit }) {
  const dialog = document.createElement("dialog");
  const close = () => dialog.close();

  /** @param {Event} event */
  async function onSubmit(event) {
    const fields = submitted(event);
    draw(true);
    try {
      await submit(fields);
      close();
    } catch (error) {
      draw(false, error);
    }
  }

  /** @type {(isBusy: boolean, error?: unknown) => void} */
  const draw = (isBusy, error) => {
    const view = html`<form class="stack" @submit=${onSubmit}>
      <h2>${title}</h2>${body}${failure(error)}
      <div class="dialog-actions"><button type="button" @click=${close}>Cancel</button>
        <button class=${isDestructive ? "danger" : "primary"} ?disabled=${isBusy}>${action}</button>
      </div></form>`;
    render(view, dialog);
  };

  dialog.ariaLabel = title;
  addEventListener("popstate", close);
  dialog.addEventListener("close", () => {
    removeEventListener("popstate", close);
    dialog.remove();
  });
  draw(false);
  document.body.append(dialog);
  dialog.showModal();
}
