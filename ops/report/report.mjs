// Combines manual pages into one PDF, making their links internal and rendering the diagrams.
import { execFileSync } from "node:child_process";
import { readFileSync, readdirSync, statSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, dirname, extname, join, normalize } from "node:path";
import { fileURLToPath } from "node:url";

const { TOOLS } = process.env;
const [out] = process.argv.slice(2);
const root = join(dirname(fileURLToPath(import.meta.url)), "../..");
const tool = createRequire(join(TOOLS, "node_modules/."));
const { chromium } = tool("playwright-core");
const MarkdownIt = tool("markdown-it");
const markdown = new MarkdownIt();
markdown.validateLink = () => true; // Images are embedded as data URLs.

const decisions = readdirSync(join(root, "docs/adr")).filter((file) => /^\d/.test(file)).sort().map((file) => `docs/adr/${file}`);
const docs = (...names) => names.map((page) => `docs/${page}.md`);
const PARTS = [
  ["Architecture", ["README.md", ...docs("quickstart", "concepts", "ARCHITECTURE", "internals/services", "internals/code-map", "internals/life-of-a-write", "internals/invariants")]],
  ["Services", docs("comps", "opportunities", "reference/model-card", "search", "alerts", "warehouse", "sql", "console", "kafka", "pull", "new-service")],
  ["Operations", docs("serve", "production", "cluster", "queue", "troubleshooting", "operating", "repair-node", "repair-replica", "repair-clock", "sinks", "backup", "recovery", "kubernetes", "security", "integrations", "scale", "internals/faults", "benchmarks")],
  ["Design decisions", decisions],
];
const pages = new Set(PARTS.flatMap(([, files]) => files));

const name = (page) => basename(page, ".md").toLowerCase();
const slug = (text) => text.toLowerCase().replace(/[^\p{L}\p{N}\s_-]/gu, "").trim().replace(/\s/g, "-");
const escape = markdown.utils.escapeHtml;

/** Renders a Markdown page as HTML. */
function chapter(page) {
  const text = readFileSync(join(root, page), "utf8").replace(/<!--.*?-->/gs, "");
  const tokens = markdown.parse(text, {});
  let title = page;
  tokens.forEach((token, at) => {
    if (token.type === "heading_open") {
      const heading = tokens[at + 1].children.map((part) => part.content).join("");
      const isTitle = token.tag === "h1";
      if (isTitle) title = heading;
      token.attrSet("id", isTitle ? name(page) : `${name(page)}--${slug(heading)}`);
    }
    for (const part of token.children ?? []) {
      if (part.type === "link_open") part.attrSet("href", target(page, part.attrGet("href")));
      if (part.type === "image") part.attrSet("src", picture(join(root, dirname(page), part.attrGet("src"))));
    }
    if (token.type === "fence" && token.info === "mermaid") {
      Object.assign(token, { type: "html_block", content: `<pre class="mermaid">${escape(token.content)}</pre>` });
    }
  });
  // Links to files outside the report, such as source code, become plain text.
  const html = markdown.renderer.render(tokens, markdown.options, {});
  return { title, id: name(page), html: html.replace(/<a href="">(.*?)<\/a>/gs, "$1") };
}

const imageType = (file) => ({ ".svg": "svg+xml", ".jpg": "jpeg" })[extname(file)] ?? extname(file).slice(1);
const picture = (file) => `data:image/${imageType(file)};base64,${readFileSync(file).toString("base64")}`;

function target(page, link) {
  if (/^https?:/.test(link)) return link;
  const [path, part] = link.split("#");
  const file = path ? normalize(join(dirname(page), path)) : page;
  if (!pages.has(file)) return "";
  return part ? `#${name(file)}--${part}` : `#${name(file)}`;
}

const git = (...args) => execFileSync("git", ["-C", root, ...args], { encoding: "utf8" }).trim();
const about = `Version ${readFileSync(join(root, "Cargo.toml"), "utf8").match(/^version = "(.*)"/m)[1]}, ${git("log", "-1", "--format=%cs")}`;
const parts = PARTS.map(([title, files]) => ({ title, chapters: files.map(chapter) }));
const contents = parts.map(({ title, chapters }) => `<li>${title}<ul>${chapters
  .map((one) => `<li><a href="#${one.id}">${escape(one.title)}</a></li>`).join("")}</ul></li>`).join("");
const body = parts.map(({ title, chapters }) =>
  `<h1 class="part">${title}</h1>${chapters.map((one) => `<section>${one.html}</section>`).join("")}`).join("");

const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] });
const page = await browser.newPage();
await page.setContent(`<!doctype html><html lang="en"><meta charset="utf-8"><title>Platbook</title>
  <style>${readFileSync(join(root, "ops/report/report.css"), "utf8")}</style>
  <div class="cover"><h1>Platbook</h1><p>Architecture, services, operations and design decisions</p><p>${about}</p></div>
  <nav><h2>Contents</h2><ul>${contents}</ul></nav>${body}</html>`);
await page.addScriptTag({ path: join(TOOLS, "node_modules/mermaid/dist/mermaid.min.js") });
await page.evaluate(async () => {
  window.mermaid.initialize({ startOnLoad: false, theme: "neutral", fontFamily: "sans-serif" });
  await window.mermaid.run(); // Throws if a diagram is invalid.
});
const dead = await page.evaluate(() => [...document.querySelectorAll('a[href^="#"]')]
  .map((link) => link.getAttribute("href")).filter((href) => !document.getElementById(decodeURIComponent(href.slice(1)))));
if (dead.length) throw new Error(`broken links: ${[...new Set(dead)].join(" ")}`);
await page.pdf({
  path: out, format: "A4", printBackground: true, outline: true, tagged: true, displayHeaderFooter: true,
  margin: { top: "18mm", bottom: "18mm", left: "18mm", right: "18mm" },
  headerTemplate: "<span></span>",
  footerTemplate: '<p style="width:100%;text-align:center;font:8px sans-serif;color:#666"><span class="pageNumber"></span></p>',
});
await browser.close();
console.log(`${out}: ${Math.round(statSync(out).size / 1024)} KiB`);
