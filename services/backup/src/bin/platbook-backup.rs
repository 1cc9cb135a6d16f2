//! The program `platbook-backup`, which `platbook backup` runs.
//!
//! When invoked as `platbook-restore`, it runs that program, so packages need only one executable.

use platbook_backup::programs;

fn main() {
    let name = std::env::args_os().next().unwrap_or_default();
    match name.to_string_lossy().ends_with("restore") {
        true => programs::restore::main(),
        false => programs::backup::main(),
    }
}
