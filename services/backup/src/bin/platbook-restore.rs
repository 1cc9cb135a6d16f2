//! The program `platbook-restore`, which `platbook restore` runs.

fn main() {
    platbook_backup::programs::restore::main()
}
