//! The JSON files in which uploads and findings survive a restart. All functions block.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use platbook_server::durable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

#[derive(Deserialize, Serialize)]
struct Stored<T> {
    format: u32,
    state: T,
}

/// Reads a file, or returns the default if there is none. A damaged or newer file is set aside,
/// because its content is not worth keeping the whole site down for.
pub(super) fn read<T: DeserializeOwned + Default>(path: &Path) -> io::Result<T> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(T::default()),
        other => other?,
    };
    if let Ok(Stored { format: FORMAT, state }) = serde_json::from_slice(&bytes) {
        return Ok(state);
    }
    let aside = path.with_extension("unreadable");
    fs::rename(path, &aside)?;
    tracing::error!(file = %aside.display(), "set aside a file that is damaged or too new");
    Ok(T::default())
}

/// Replaces a file atomically and durably.
pub(super) fn write(path: &Path, state: &impl Serialize) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let dir = path.parent().unwrap_or(&path);
    fs::create_dir_all(dir)?;
    let bytes = serde_json::to_vec(&Stored { format: FORMAT, state })?;
    durable::replace(&path, &bytes, durable::SHARED)
}

/// Asserts that a stored sample is read and written again without a loss.
#[cfg(test)]
pub(super) fn assert_opens_whole<T: DeserializeOwned + Serialize>(sample: &str) {
    let stored: Stored<T> = serde_json::from_str(sample).unwrap();
    assert_eq!(stored.format, FORMAT);
    assert_eq!(serde_json::json!(stored), sample.parse::<serde_json::Value>().unwrap());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_or_newer_file_is_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        write(&path, &7).unwrap();
        assert_eq!(read::<u8>(&path).unwrap(), 7);
        for text in [r#"{"format":2,"state":7}"#, r#"{"format":1,"#] {
            fs::write(&path, text).unwrap();
            assert_eq!(read::<u8>(&path).unwrap(), 0);
            assert_eq!(fs::read_to_string(path.with_extension("unreadable")).unwrap(), text);
        }
    }
}
