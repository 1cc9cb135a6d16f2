use std::path::Path;

use crate::Api;
use crate::index::Index;

/// `61b3f478` has no file, because that of `25d5e924` has all of its lines.
const RELEASES: [&str; 5] = ["21cce93", "2d7497f", "eae539f", "a201da72", "25d5e924"];

fn read(name: &str) -> String {
    std::fs::read_to_string(format!("api/{name}.txt")).unwrap()
}

/// Both checks are one test, because reading the workspace takes several seconds.
#[test]
fn the_public_api_of_every_release_is_available_and_grows_only_on_purpose() {
    let api = Api::read(Path::new("../..")).unwrap();
    let exceptions = read("exceptions");
    let mut breaks = Vec::new();
    for commit in RELEASES {
        let snapshot = read(commit);
        assert!(!snapshot.is_empty(), "api/{commit}.txt is empty");
        breaks.extend(api.breaks(&snapshot).iter().map(|item| format!("{commit} {item}")));
    }
    breaks.retain(|item| !exceptions.lines().any(|line| line == item));
    assert!(breaks.is_empty(), "released items are missing or changed:\n{}", breaks.join("\n"));

    let additions = api.additions(&(RELEASES.map(read).concat() + &read("additions")));
    assert!(
        additions.is_empty(),
        "the next release would freeze these items; make them `pub(crate)`, move them to a \
         `#[doc(hidden)] pub mod internal`, or list them in api/additions.txt if users need \
         them:\n{}",
        additions.join("\n")
    );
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
        ("pub fn new", "#[doc(hidden)] pub fn new", "c::Old::new()"),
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

#[test]
fn internal_items_are_neither_additions_nor_recorded() {
    let snapshot = api(RELEASED).snapshot();
    let grown = |items: &str| api(&format!("{RELEASED} {items}"));
    for internal in [
        "#[doc(hidden)] pub mod internal { pub struct New; }",
        "mod new { pub struct New; } #[doc(hidden)] pub mod internal { pub use crate::new::New; }",
        "impl Old { #[doc(hidden)] pub fn more() {} }",
    ] {
        assert_eq!(grown(internal).snapshot(), snapshot, "{internal}");
    }
    for (public, expected) in [
        ("pub mod internal {}", "c::internal"),
        ("#[doc(hidden)] pub mod other {}", "c::other"),
        ("#[doc(hidden)] pub mod internal { pub fn f() {} } pub use internal::f;", "c::f()"),
        ("impl Old { pub fn more() {} }", "c::Old::more()"),
        ("impl Old { #[deprecated] #[doc(hidden)] pub fn more() {} }", "c::Old::more()"),
    ] {
        assert_eq!(grown(public).additions(&snapshot), [expected]);
    }
}
