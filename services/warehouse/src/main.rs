//! The `platbook-warehouse` program, which implements `platbook warehouse`.

fn main() {
    platbook_warehouse::program::main();
}
