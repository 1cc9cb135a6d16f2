//! Gives commands the variables that the package's unit reads from `/etc/platbook/serve.env`.
//!
//! `sudo` clears the environment, so a preparation, a restore or a query would otherwise lack the
//! keys of the bucket. The caller's own variables take precedence.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;

use anyhow::{Context, Result};

use super::discovery::PACKAGED;

const FILE: &str = "etc/platbook/serve.env";
/// These form one identity, which must not be mixed with the caller's.
const CREDENTIALS: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE"];

pub(super) type Variables = BTreeMap<String, String>;

/// Returns the variables that the server in `dir` has, and this process lacks.
pub(super) fn missing(dir: &Path) -> Result<Variables> {
    let Some(file) = file(dir) else { return Ok(Variables::new()) };
    let bytes = match std::fs::read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.with_context(|| {
            let file = file.display();
            format!("ignoring {file}, which needs the mode 640 and the group \"platbook\"")
        })?,
    };
    let all = parse(&String::from_utf8_lossy(&bytes));
    Ok(without_own(all, |name| std::env::var_os(name).is_some()))
}

/// Only the package's data directory has a file, so no other server receives its secrets. The
/// package may be unpacked under any root.
fn file(dir: &Path) -> Option<PathBuf> {
    let packaged = Path::new(PACKAGED);
    // The directory may be a link to another disk.
    let is_packaged =
        packaged.canonicalize().is_ok_and(|real| dir.canonicalize().ok() == Some(real));
    let dir = std::path::absolute(if is_packaged { packaged } else { dir }).ok()?;
    let suffix = packaged.strip_prefix("/").ok()?;
    let root = dir.ancestors().find(|root| root.join(suffix) == dir)?;
    Some(root.join(FILE))
}

fn without_own(mut variables: Variables, is_set: impl Fn(&str) -> bool) -> Variables {
    let has_identity = is_set("AWS_ACCESS_KEY_ID") || is_set("AWS_PROFILE");
    variables.retain(|name, _| {
        !(is_set(name) || (has_identity && CREDENTIALS.contains(&name.as_str())))
    });
    variables
}

/// Parses the format of systemd's `EnvironmentFile=`. Like systemd, it skips invalid assignments.
fn parse(text: &str) -> Variables {
    let mut variables = Variables::new();
    let mut rest = text.chars().peekable();
    while rest.peek().is_some() {
        let name: String =
            std::iter::from_fn(|| rest.next_if(|next| !matches!(next, '=' | '\n'))).collect();
        let name = name.trim();
        if name.starts_with(['#', ';']) {
            rest.find(|next| *next == '\n');
        } else if rest.next() == Some('=') {
            let value = value(&mut rest);
            let is_valid = name.starts_with(|first: char| !first.is_ascii_digit())
                && name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_');
            if is_valid && !value.contains('\0') {
                variables.insert(name.to_string(), value);
            }
        }
    }
    variables
}

/// Reads a value and the end of its line. Quotes count only before any unquoted text.
fn value(rest: &mut Peekable<Chars<'_>>) -> String {
    let mut value = String::new();
    while let Some(next) = rest.next_if(|next| matches!(next, ' ' | '\t' | '\r' | '\'' | '"')) {
        match next {
            '\'' => value.extend(rest.by_ref().take_while(|next| *next != '\'')),
            '"' => double_quoted(rest, &mut value),
            _ => {}
        }
    }
    // The length without trailing white space.
    let mut length = value.len();
    while let Some(next) = rest.next().filter(|next| *next != '\n') {
        if next == '\\' {
            value.extend(rest.next().filter(|escaped| *escaped != '\n'));
        } else {
            value.push(next);
        }
        if !next.is_ascii_whitespace() {
            length = value.len();
        }
    }
    value.truncate(length);
    value
}

fn double_quoted(rest: &mut Peekable<Chars<'_>>, value: &mut String) {
    while let Some(next) = rest.next().filter(|next| *next != '"') {
        match rest.next_if(|escaped| next == '\\' && "\"\\`$\n".contains(*escaped)) {
            Some('\n') => {}
            Some(escaped) => value.push(escaped),
            None => value.push(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_systemd_reads_them() {
        for (text, expected) in [
            ("A=b/c+d==", Some("b/c+d==")),
            ("  A = b c \r\n", Some("b c")),
            ("A=1\nA=2", Some("2")),
            ("A=\nB=1", Some("")),
            ("A=b # $c 'd'", Some("b # $c 'd'")),
            ("A=b\\\nc\\ ", Some("bc ")),
            ("A=' b\\\n\"c' \n", Some(" b\\\n\"c")),
            (r#"A="b\"\$\n 'c'""#, Some(r#"b"$\n 'c'"#)),
            ("# B='\n;C\nwords\n\nA=b", Some("b")),
            ("#A=b\n ; A=b\nexport A=b\n=b\n1A=b", None),
        ] {
            let variables = parse(text);
            assert_eq!(variables.get("A").map(String::as_str), expected, "{text:?}");
            assert_eq!(variables.is_empty(), expected.is_none(), "{text:?}");
        }
    }

    #[test]
    fn the_variables_and_the_identity_of_the_caller_take_precedence() {
        let file = parse("AWS_ACCESS_KEY_ID=a\nAWS_REGION=a\nAWS_SESSION_TOKEN=a");
        for (own, expected) in [
            ("AWS_REGION", "AWS_ACCESS_KEY_ID AWS_SESSION_TOKEN"),
            ("AWS_ACCESS_KEY_ID", "AWS_REGION"),
            ("AWS_PROFILE", "AWS_REGION"),
        ] {
            let names = without_own(file.clone(), |name| name == own).into_keys();
            assert_eq!(Vec::from_iter(names).join(" "), expected);
        }
    }

    #[test]
    fn only_the_directory_of_the_package_has_a_file() {
        for (dir, expected) in [
            ("/var/lib/platbook/serve/", Some("/etc/platbook/serve.env")),
            ("/a/var/lib/platbook/serve", Some("/a/etc/platbook/serve.env")),
            ("/var/lib/platbook/scratch", None),
        ] {
            assert_eq!(file(Path::new(dir)), expected.map(PathBuf::from), "{dir}");
        }
    }

    #[test]
    fn an_absent_file_is_empty_but_an_unreadable_one_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("var/lib/platbook/serve");
        assert!(missing(&dir).unwrap().is_empty());
        // Unlike a mode, this also stops root.
        std::fs::create_dir_all(root.path().join(FILE)).unwrap();
        assert!(missing(&dir).unwrap_err().to_string().contains("serve.env"));
    }
}
