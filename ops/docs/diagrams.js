// Draws the Mermaid diagrams. The script of mdbook-mermaid 0.17 expects the menu of mdBook 0.4.
// Diagrams have a light background in every theme, so a change of theme needs no redrawing.
mermaid.initialize({ startOnLoad: true, theme: "neutral" });
