use std::path::Path;

use crate::Api;
use crate::index::Index;

#[test]
fn the_public_api_of_every_release_is_available() {
    let dir = Path::new(".");
    let read = |name| std::fs::read_to_string(dir.join(format!("api/{name}.txt"))).unwrap();
    let api = Api::read(&dir.join("../..")).unwrap();
    let exceptions = read("exceptions");
    let mut breaks = Vec::new();
    for commit in ["21cce93", "2d7497f", "eae539f"] {
        let snapshot = read(commit);
        assert!(!snapshot.is_empty(), "api/{commit}.txt is empty");
        breaks.extend(api.breaks(&snapshot).iter().map(|item| format!("{commit} {item}")));
    }
    breaks.retain(|item| !exceptions.lines().any(|line| line == item));
    assert!(breaks.is_empty(), "released items are missing or changed:\n{}", breaks.join("\n"));
}

const RELEASED: &str = "
    pub struct Old { pub size: u32 }
    impl Old { pub fn new(size: u32) -> Self {} }
    #[derive(Clone)] pub enum Kind { A }
    pub trait Sink { fn apply(&self); }
    mod run { pub fn run(old: &crate::Old) {} }
    pub use run::run;";

fn api(source: &str) -> Api {
    let mut index = Index::default();
    index.add_module("c", syn::parse_file(source).unwrap().items, Path::new("")).unwrap();
    Api::from_index(index)
}

#[test]
fn breaking_changes_are_detected() {
    let snapshot = api(RELEASED).snapshot();
    for (from, to, expected) in [
        ("pub use", "use", "c::run()"),
        ("pub fn new", "pub(crate) fn new", "c::Old::new()"),
        ("new(size: u32)", "new(size: u64)", "c::Old::new() fn(u32)->Old"),
        ("pub size: u32", "pub size: u8", "c::Old.size u32"),
        ("pub size: u32", "pub size: u32, more: u8", "c::Old 1 fields"),
        ("{ A }", "{ A, B }", "c::Kind 1 variants"),
        ("#[derive(Clone)]", "", "c::Kind Clone"),
        ("(&self);", "(&self); fn commit();", "c::Sink 1 required items"),
    ] {
        assert_eq!(api(&RELEASED.replace(from, to)).breaks(&snapshot), [expected]);
    }
}

#[test]
fn a_rename_is_compatible_only_with_an_alias() {
    let snapshot = api(RELEASED).snapshot();
    let renamed = RELEASED.replace("Old", "New");
    assert!(api(&renamed).breaks(&snapshot).contains(&"c::Old".to_string()));
    for alias in ["pub type Old = New;", "pub use self::New as Old;"] {
        assert_eq!(api(&format!("{renamed} {alias}")).breaks(&snapshot), [] as [&str; 0]);
    }
}
