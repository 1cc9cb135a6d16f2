// Requests a sign-in link, redeems one, or starts single sign-on.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { html, nothing, submitted } from "../core/html.js";
import { query } from "../core/navigation.js";
import { failure, notEnabled } from "../ui/states.js";

/** Why single sign-on or signing out has led to this page, by the parameter that it adds. */
const FAILURES = {
  failed: "Single sign-on did not complete. Please try again.",
  refused: "This site is for members only. Ask an administrator to invite you.",
  unconfirmed: "Your identity provider did not confirm your email address, which members need.",
  unrevoked:
    "This browser is signed out, but the server did not confirm the end of the session. If its cookie may have been copied, sign in and select “Sign out everywhere”.",
};

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  const methods = about.sign_in;
  if (!methods) {
    page.view = () => notEnabled("Sign in", "--sign-in");
    return;
  }
  const next = query().get("next") ?? "/";
  let token = location.hash.slice(1);
  let sentTo = "";
  let isBusy = false;
  /** @type {unknown} */
  let error = Object.entries(FAILURES).find(([name]) => query().has(name))?.[1];

  /** @type {(action: (fields: FormData) => Promise<void>) => (event: Event) => void} */
  const onSubmit = (action) => async (event) => {
    const fields = submitted(event);
    isBusy = true;
    page.draw();
    error = await action(fields).catch((cause) => cause);
    isBusy = false;
    page.draw();
  };

  const sendLink = onSubmit(async (fields) => {
    const email = `${fields.get("email")}`;
    await request("/auth/link", { method: "POST", body: JSON.stringify({ email, next }) });
    sentTo = email;
  });

  // Redeeming takes a click, because some email scanners run a page's scripts.
  const redeem = onSubmit(async () => {
    /** @type {Promise<{next: string}>} */
    const session = request("/auth/session", { method: "POST", body: JSON.stringify({ token }) });
    await session.then(
      ({ next }) => location.replace(next),
      (cause) => {
        if (cause.status !== 404) throw cause;
        token = "";
        throw new Error("This link has expired or was already used. Request a new one.");
      },
    );
  });

  const setUp = onSubmit(async (fields) => {
    const body = JSON.stringify({ token, email: fields.get("email") });
    await request("/auth/setup", { method: "POST", body });
    location.replace("/");
  });

  const content = () => {
    if (token.startsWith("setup-")) {
      return html`<h1>Set up Platbook</h1>
        <p class="muted">Enter the address with which you will sign in. It also receives warnings about this installation.</p>
        <form class="stack" @submit=${setUp}>
          <label>Email <input name="email" type="email" autocomplete="email" required></label>
          <button class="primary" ?disabled=${isBusy}>Become the administrator</button></form>`;
    }
    if (token) {
      return html`<h1>Finish signing in</h1><p class="muted">Continue only if this link was sent to you.</p>
        <form class="stack" @submit=${redeem}><button class="primary" ?disabled=${isBusy}>Continue</button></form>`;
    }
    if (sentTo) {
      return html`<h1>Check your email</h1>
        <p role="status">We sent a link to <b>${sentTo}</b>. It works once and expires in 15 minutes.</p>
        <a href="/sign-in?${new URLSearchParams({ next })}">Use another address</a>`;
    }
    if (query().has("emailed")) {
      return html`<h1>Check your email</h1>
        <p role="status">To confirm your address, open the link that we sent you in this browser. It expires in 15 minutes.</p>`;
    }
    const email = html`<form class="stack" @submit=${sendLink}>
      <label>Email <input name="email" type="email" autocomplete="email" required></label>
      <button class="primary" ?disabled=${isBusy}>Email me a link</button></form>`;
    const provider = html`<a class="button" target="_self"
      href="${methods.origin}/auth/oidc?${new URLSearchParams({ next })}">Use single sign-on</a>`;
    return html`<h1>Sign in</h1>
      <p class="muted">${about.members ? "This site is for members only." : "Save searches and favourites. Your first sign-in creates your account."}</p>
      ${methods.email ? email : nothing}${methods.oidc ? provider : nothing}`;
  };

  page.view = () =>
    html`<div class="container"><div class="panel sign-in">${content()}${failure(error)}</div></div>`;
}
