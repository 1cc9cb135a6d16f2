//! The program `platbook-kafka`, which `platbook kafka` runs.

fn main() {
    platbook_kafka::main();
}
