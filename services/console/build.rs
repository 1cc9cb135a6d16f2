//! Lists the files in `web/` for embedding, so that a new file needs no registration.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn list(dir: &Path, entries: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            list(&path, entries)?;
        } else if path.extension().is_some_and(|extension| extension != "ts") {
            let source = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/", {path:?})"#);
            let name = path.strip_prefix("web").unwrap_or(&path);
            entries.push(format!("({name:?}, include_bytes!({source}))"));
        }
    }
    Ok(())
}

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=web");
    let mut entries = Vec::new();
    list(Path::new("web"), &mut entries)?;
    entries.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    fs::write(out.join("web.rs"), format!("&[{}]", entries.join(",\n")))
}
