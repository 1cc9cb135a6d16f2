//! Combines the programs' descriptions of their flags and configuration keys into one page.

const TABLE_HEADER: &str = "\n| Argument | Default | Description |\n|---|---|---|\n";

/// The flags that are listed once: a title, a command that has them, and their configuration keys.
const SHARED: [(&str, &str, &[&str]); 5] = [
    ("Connection flags", "get", &["router", "deadline_ms", "http1", "tls", "bearer_file"]),
    ("Output flags", "get", &["output"]),
    ("Access flags", "search", &["access", "auth"]),
    ("File flags", "load", &["mapping", "accept", "sheet", "encoding", "decimal"]),
    ("Chaos flags", "chaos restart", &["nodes", "shards", "seed", "pause", "data"]),
];

/// A command, or a group of shared flags.
struct Section<'a> {
    title: &'a str,
    text: &'a str,
    rows: Vec<String>,
}

impl<'a> Section<'a> {
    /// Parses a command's section, and adds the environment variables from its table in `keys`.
    fn parse(section: &'a str, keys: &str) -> Self {
        let (title, body) = section.split_once('\n').expect("a title");
        let (text, rows) = body.split_once(TABLE_HEADER).unwrap_or((body, ""));
        let link = format!("See [`{title}`]");
        let table = keys.split("\n## ").find(|table| table.contains(&link)).unwrap_or_default();
        let rows = rows.lines().map(|row| match variable(row, table) {
            Some(name) => format!("{}[env: `{name}`] |\n", row.trim_end_matches('|')),
            None => format!("{row}\n"),
        });
        Self { title, text, rows: rows.collect() }
    }

    /// Renders the section, with a link instead of the rows of each group that it contains. The
    /// rows must be identical, so that a link never hides another default or meaning.
    fn render(&self, groups: &[Self]) -> String {
        let mut rows = self.rows.clone();
        let mut links = Vec::new();
        for group in groups {
            if group.rows.iter().all(|row| rows.contains(row)) {
                rows.retain(|row| !group.rows.contains(row));
                let name = group.title.to_lowercase();
                links.push(format!("[{name}](#{})", name.replace(' ', "-")));
            }
        }
        let mut page = format!("\n## {}\n{}", self.title, self.text);
        if !rows.is_empty() {
            page += &format!("{TABLE_HEADER}{}", rows.concat());
        }
        if !links.is_empty() {
            page += &format!("\nShared: {}.\n", links.join(", "));
        }
        page
    }
}

/// Returns the configuration key of the flag in a row. A positional argument has none.
fn key(row: &str) -> Option<String> {
    let flag = row.split('`').nth(1)?.split(' ').find_map(|word| word.strip_prefix("--"))?;
    Some(flag.replace('-', "_"))
}

/// Returns the environment variable that a table of configuration keys gives the flag in a row.
fn variable<'a>(row: &str, table: &'a str) -> Option<&'a str> {
    let start = format!("| `{}` | `", key(row)?);
    table.lines().find_map(|line| line.strip_prefix(&start))?.split('`').next()
}

/// Renders the shared flags, followed by every command.
pub(super) fn render(commands: &str, keys: &str) -> String {
    let commands: Vec<_> =
        commands.split("\n## ").skip(1).map(|section| Section::parse(section, keys)).collect();
    let groups = SHARED.map(|(title, command, shared)| {
        let command = format!("platbook {command}");
        let source = commands.iter().find(|section| section.title == command).expect(title);
        let mut rows = source.rows.clone();
        rows.retain(|row| key(row).is_some_and(|key| shared.contains(&key.as_str())));
        assert_eq!(rows.len(), shared.len(), "{title}: `{command}` lacks one of {shared:?}");
        Section { title, text: "", rows }
    });
    let shared = groups.iter().map(|group| group.render(&[]));
    shared.chain(commands.iter().map(|command| command.render(&groups))).collect()
}
