//! The file `backup.json`: where the server backs up to, and any restore that is under way.

use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::certs::files;
use crate::serve::directory;

const FILE: &str = "backup.json";
pub(super) const GENERATION: &str = "/generation-";
/// A key is this many groups of four hexadecimal digits, or 160 bits.
const KEY_GROUPS: usize = 10;
const KEY_FILE_BYTES_MAX: u64 = 1_024;

#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    /// A random ID, by which the server recognizes its generations.
    pub(super) server: String,
    /// The recovery key.
    pub(super) key: Option<String>,
    pub(super) claim: Option<Claim>,
    /// While this is set, no service starts.
    pub(super) restore: Option<Restore>,
}

/// The generation that has the server's history.
#[derive(Serialize, Deserialize)]
pub(super) struct Claim {
    #[serde(default)]
    pub(super) location: String,
    pub(super) number: u32,
    /// How many generations the server had before.
    pub(super) ordinal: u32,
    #[serde(default)]
    pub(super) is_finished: bool,
}

/// The generation that is being restored, with the flags of the restore.
#[derive(Serialize, Deserialize)]
pub(super) struct Restore {
    pub(super) location: String,
    pub(super) number: u32,
    pub(super) at: Option<String>,
    pub(super) without: Vec<String>,
}

impl Claim {
    pub(super) fn path(&self) -> String {
        format!("{}{GENERATION}{}", self.location, self.number)
    }
}

impl Restore {
    pub(super) fn path(&self) -> String {
        format!("{}{GENERATION}{}", self.location, self.number)
    }

    pub(super) fn includes(&self, part: &str) -> bool {
        self.without.iter().all(|omitted| omitted != part)
    }
}

impl Record {
    /// Returns the directory's record, or a new one.
    pub(super) fn read(dir: &Path) -> Result<Record> {
        let path = dir.join(FILE);
        if !path.try_exists()? {
            let server = format!("{:032x}", rand::random::<u128>());
            return Ok(Record { server, key: None, claim: None, restore: None });
        }
        let record = serde_json::from_str(&files::read(&path)?);
        record.with_context(|| format!("cannot parse {}", path.display()))
    }

    pub(super) fn write(&self, dir: &Path) -> Result<()> {
        directory::write(dir, FILE, &serde_json::to_string_pretty(self)?)
    }
}

pub(super) fn new_key() -> String {
    rand::random::<[u16; KEY_GROUPS]>().map(|group| format!("{group:04x}")).join("-")
}

/// Reads a key from a file, or from standard input if the path is `-`.
pub(super) fn read_key(path: &Path) -> Result<String> {
    let mut text = String::new();
    let mut read = |input: &mut dyn Read| input.take(KEY_FILE_BYTES_MAX).read_to_string(&mut text);
    let outcome = if path == Path::new("-") {
        read(&mut std::io::stdin())
    } else {
        std::fs::File::open(path).and_then(|mut file| read(&mut file))
    };
    // The message omits the path, which may be the key itself.
    outcome.context("cannot read the file of the recovery key")?;
    let digits: Vec<char> = text.chars().filter(|c| c.is_alphanumeric()).collect();
    ensure!(
        digits.len() == 4 * KEY_GROUPS && digits.iter().all(char::is_ascii_hexdigit),
        "a recovery key is {KEY_GROUPS} groups of four hexadecimal digits"
    );
    Ok(text.trim().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_record_keeps_its_form() {
        let stored = concat!(
            r#"{"server":"a","key":"k","#,
            r#""claim":{"location":"s3://b","number":2,"ordinal":0,"is_finished":false},"#,
            r#""restore":{"location":"/b","number":1,"at":null,"without":["users"]}}"#
        );
        let record: Record = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
        assert_eq!(record.claim.unwrap().path(), "s3://b/generation-2");
    }
}
