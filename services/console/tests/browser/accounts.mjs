// Sign-in, saved searches and the boundaries between users.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { it } from "node:test";
import { audit, follow, press, search, see, signIn, tools, visit } from "./chromium.mjs";
import { home, SIGN_IN, startConsole } from "./fixture.mjs";
import { address, dir, json, kill, takeEmail, until, urls, write } from "./site.mjs";

/** @type {(path: string, method?: string, headers?: object, body?: object) => Promise<Response>} */
const call = (path, method, headers, body) =>
  fetch(new URL(path, urls.web), {
    method,
    headers,
    body: JSON.stringify(body),
    redirect: "manual",
  });

/** @type {(expected: number, ...request: Parameters<typeof call>) => Promise<void>} */
const expectStatus = async (expected, ...request) =>
  assert.equal((await call(...request)).status, expected, JSON.stringify(request));

/** @param {string} email */
async function session(email) {
  await expectStatus(202, "/auth/link", "POST", {}, { email });
  const token = (await takeEmail(email, "/sign-in#"))
    .find((url) => url.includes("#"))
    .split("#")[1];
  return {
    cookie: (await call("/auth/session", "POST", {}, { token })).headers
      .get("set-cookie")
      .split(";")[0],
  };
}

/** The claims of each login. The guest has those of Entra ID. */
const CLAIMS = {
  admin: { email_verified: true },
  unverified: { email_verified: false },
  guest: { email: "guest@example.com", xms_edov: true, acct: 1 },
};

/** Starts an independent provider. The login name is the subject. */
async function startProvider() {
  const { default: Provider } = await import(tools.resolve("oidc-provider"));
  await Promise.all(["provider", "sso"].map(address));
  const provider = new Provider(urls.provider, {
    clients: [
      {
        client_id: "platbook",
        client_secret: "s:e+c/ret",
        redirect_uris: [`${urls.sso}/auth/callback`],
      },
    ],
    pkce: { required: () => true },
    claims: { email: ["email", "email_verified", "xms_edov", "acct"] },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: "admin@example.com", ...CLAIMS[sub] }),
    }),
  });
  // Its login page would load a font from another host.
  provider.use(async (context, next) => {
    await next();
    if (typeof context.body === "string")
      context.body = context.body.replace(/@import url\(.*?\);/g, "");
  });
  provider.listen(new URL(urls.provider).port, "127.0.0.1").unref();
}

export function accountTests() {
  it("lets a buyer search, sign in, save the search, follow the email and unsubscribe", async () => {
    const page = await visit(urls.web);
    await search(page, "3 bed seattle under 600k craftsman ");
    await press(page, "Save search");
    await see(page, "Email me a link");
    await audit(page, "sign-in");
    const used = await signIn(page, "buyer@example.com");
    await see(page.getByRole("dialog"), /craftsman/);
    assert.equal(await page.getByText("will not be filtered").count(), 0);
    await page.getByLabel("Name").fill("Starter homes ");
    await audit(page, "save-search");
    await press(page, "Save");
    await see(page, "Search saved");
    await press(page, "Save search");
    await page.getByLabel("Name").fill("Starter homes");
    await press(page, "Save");
    await see(page, "You already have a search named");
    const craftsman = { PublicRemarks: "A Craftsman near the lake." };
    await write([
      home("over-budget", craftsman),
      home("other-style", { ListPrice: 591_000, UnparsedAddress: "12 Sample Way" }),
      home("match", { ListPrice: 590_000, ...craftsman }),
    ]);
    const links = await takeEmail("buyer@example.com", "/listing/match");
    assert(!links.some((link) => /over-budget|other-style/.test(link)));
    await page.goto(links.find((link) => link.includes("/listing/")));
    await press(page, /^Favourite/);
    await page.locator("[aria-pressed=true]").waitFor();
    await page.goto(links.find((link) => link.includes("/u/")));
    await press(page, "Unsubscribe");
    await page.getByRole("button").waitFor({ state: "detached" });
    await page.goto(`${urls.web}/saved`);
    await see(page, "Unsubscribed");
    await see(page.locator(".card"), "$590,000");
    await audit(page, "saved");
    await follow(page, "Starter homes");
    await see(page.locator(".cards"), "$590,000");
    await follow(page, "Saved");
    await press(page, "Delete account");
    await press(page, "Delete permanently");
    await see(page, /^Sign in$/);
    await page.goto(used);
    await press(page, "Continue");
    await see(page, "expired or was already used");
  });

  it("keeps a favourite that was chosen before signing in", async () => {
    const page = await visit(`${urls.web}/listing/sold`);
    await press(page, /^Favourite/);
    await signIn(page, "heart@example.com");
    await page.locator("[title=Favourite][aria-pressed=true]").waitFor();
  });

  it("keeps users apart, and refuses cross-site writes, redirects and revoked sessions", async () => {
    const one = await session("one@example.com");
    const two = await session("two@example.com");
    const saved = await call("/api/account/searches/mine", "PUT", one, {
      zip: "98004",
      email: "two@example.com",
    });
    const { user, email } = await saved.json();
    assert.equal(email, "one@example.com");
    await expectStatus(204, "/api/account/favourites/sold", "PUT", one);
    for (const list of ["searches", "favourites", "mails"]) {
      assert.deepEqual((await (await call(`/api/account/${list}`, "GET", two)).json())[list], []);
      await expectStatus(401, `/api/account/${list}`);
    }
    for (const path of [
      `/api/alerts/users/${user}/searches`,
      "/api/cluster",
      "/api/operations",
      "/reports/run.html",
    ]) {
      await expectStatus(401, path);
      await expectStatus(403, path, "GET", two);
    }
    // The forwarding header disables the loopback guard, which leaves only the console's own.
    for (const foreign of [
      { origin: urls.local },
      { origin: "null" },
      { "sec-fetch-site": "same-site" },
      { "sec-fetch-site": "cross-site" },
    ]) {
      const headers = { ...one, ...foreign, "x-forwarded-for": "127.0.0.1" };
      await expectStatus(403, "/api/account", "DELETE", headers);
      await expectStatus(403, "/auth/session", "POST", headers, { token: "a" });
    }
    await expectStatus(
      400,
      "/auth/link",
      "POST",
      {},
      { email, next: urls.local.replace("http:", "") },
    );
    await startConsole("replica", SIGN_IN);
    await expectStatus(204, `${urls.replica}/api/account/sessions`, "DELETE", one);
    await kill("replica");
    await expectStatus(401, "/api/account/searches", "GET", one);
    await expectStatus(204, "/api/account", "DELETE", two);
    await session("two@example.com");
    await expectStatus(401, "/api/account/searches", "GET", two);
  });

  it("signs in through oidc-provider, and trusts only a verified address", async () => {
    await startProvider();
    await startConsole(
      "sso",
      `--oidc-issuer ${urls.provider} --oidc-client-secret s:e+c/ret
      --administrator admin@example.com,guest@example.com`,
    );
    for (const login of Object.keys(CLAIMS)) {
      const page = await visit(`${urls.sso}/sign-in?next=/cluster`);
      await follow(page, "Use single sign-on");
      await page.locator("[name=login]").fill(login);
      await page.locator("[name=password]").fill("any");
      await press(page, "Sign-in");
      const attempt = (await page.context().cookies()).find(({ name }) => name === "platbook-oidc");
      const [callback] = await Promise.all([
        page.waitForRequest(/auth\/callback/),
        press(page, "Continue"),
      ]);
      if (login === "guest") {
        await see(page, "To confirm your address");
        assert.equal((await page.request.get(`${urls.sso}/api/operations`)).status(), 401);
        const links = await takeEmail(CLAIMS.guest.email, "/sign-in#");
        await page.goto(links.find((link) => link.includes("#")));
        await press(page, "Continue");
      }
      const isVerified = login !== "unverified";
      await see(page, isVerified ? "Nodes reachable" : "requires the operate permission");
      const saved = await page.request.put(`${urls.sso}/api/account/searches/a`, {
        data: { zip: "98004" },
      });
      assert.equal(saved.status(), isVerified ? 200 : 403);
      if (isVerified) assert.match((await saved.json()).user, /^oidc-/);
      for (const cookie of ["", `${attempt.name}=${attempt.value}`]) {
        const replay = await call(callback.url(), "GET", { cookie });
        assert.equal(replay.headers.get("location"), "/sign-in?failed");
      }
    }
    await expectStatus(400, `${urls.sso}/auth/oidc?next=${urls.local}`);
    await expectStatus(404, `${urls.sso}/auth/link`, "POST", {}, { email: "admin@example.com" });
    await kill("sso");
  });

  it("admits only members through single sign-on", async () => {
    if (!urls.provider) await startProvider();
    const provider = `--oidc-issuer ${urls.provider} --oidc-client-secret s:e+c/ret`;
    await startConsole("sso", `${provider} --members admin@example.com`);
    for (const [login, text, status] of [
      ["admin", "Signed in as", 200],
      ["guest", "Ask an administrator", 401],
      ["unverified", "did not confirm your email address", 401],
    ]) {
      const page = await visit(`${urls.sso}/saved`);
      await follow(page, "Use single sign-on");
      await page.locator("[name=login]").fill(login);
      await page.locator("[name=password]").fill("any");
      await press(page, "Sign-in");
      await press(page, "Continue");
      await see(page, text);
      assert.equal((await page.request.get(`${urls.sso}/api/listings?ids=a`)).status(), status);
    }
    await kill("sso");
  });

  it("keeps the single-user mode, and explains a console that requires credentials", async () => {
    const searches = `${urls.local}/api/alerts/users/console/searches`;
    await expectStatus(
      200,
      `${searches}/old`,
      "PUT",
      {},
      { email: "shared@example.com", zip: ["98004"] },
    );
    const page = await visit(
      `${urls.local}/opportunities?polygon=47.6,-122.4,47.8,-122.4,47.6,-122.1`,
    );
    await press(page, "Save search");
    await page.getByLabel("Email").fill("analyst@example.com");
    await press(page, "Save");
    await follow(page, "View saved searches");
    await see(page, "shared@example.com");
    const stored = (await json(searches)).searches;
    assert.equal(stored.length, 2);
    const { level, confidence } = stored.find(({ name }) => name === "Drawn area");
    assert.deepEqual([level, confidence], ["possible", "medium"]);
    await follow(page, "Drawn area");
    await see(page, "25474 Rainier St N");
    writeFileSync(`${dir}/access.toml`, "");
    await startConsole("closed", "--auth --access access.toml");
    await page.goto(urls.closed);
    await see(page, "Credentials required");
    await audit(page, "credentials");
    await kill("closed");
    await startConsole("closed", `--auth --access access.toml ${SIGN_IN}`);
    await expectStatus(200, `${urls.closed}/api/search`);
    await expectStatus(401, `${urls.closed}/api/operations`);
    const admin = await session("admin@example.com");
    await expectStatus(200, `${urls.closed}/api/operations`, "GET", admin);
    await expectStatus(204, "/api/account/sessions", "DELETE", admin);
    await expectStatus(401, "/api/operations/verify/search", "POST", admin);
    await until(async () => (await call("/api/operations", "GET", admin)).status === 401);
    await kill("closed");
  });
}
