//! Remembers what the top-level names of a source mean, and in which order they come.
//!
//! Consecutive listings have nearly the same names in the same order, and most of those mean
//! nothing to the model. Each name therefore points to the one that followed it last time, so that
//! one comparison usually replaces its classification. An omitted field costs one hash lookup.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use super::display::may_be_flag;
use super::mapping::Node;
use super::names::Place;

/// A layout with this many names is discarded, which bounds the memory of a thread.
const NAMES_MAX: usize = 4_096;
/// Longer names are classified each time.
const NAME_BYTES_MAX: usize = 64;

thread_local! {
    /// The latest layout comes first. A service alternates between two mappings: the configured
    /// one for stored bodies, and the default for its own copies of them.
    static LAYOUTS: Cell<[Option<Layout>; 2]> = const { Cell::new([None, None]) };
}

/// What is known about a field from its name alone.
#[derive(Clone, Copy)]
pub(super) struct NameClass {
    /// Its place among the children of the mapping's root.
    pub(super) place: Option<Place>,
    /// Whether the field has no effect on a record, unless it contains an object.
    pub(super) is_ignored: bool,
}

impl NameClass {
    fn of(root: &Node, name: &str) -> NameClass {
        let place = root.children.find(name);
        let is_ignored = place.is_none() && root.prefixed(name).is_none() && !may_be_flag(name);
        NameClass { place, is_ignored }
    }
}

struct Entry {
    name: Box<str>,
    class: NameClass,
    /// The index of the entry that followed this one last time.
    next: usize,
}

/// The names that one thread has seen under one mapping.
pub(super) struct Layout {
    root: Arc<Node>,
    entries: Vec<Entry>,
    by_name: HashMap<Box<str>, usize>,
    /// The index of the latest name. The last of one listing predicts the first of the next.
    latest: usize,
}

impl Layout {
    /// Lends this thread's layout for the mapping that has this `root`.
    pub(super) fn with<T>(root: &Arc<Node>, work: impl FnOnce(&mut Layout) -> T) -> T {
        let [mut latest, mut other] = LAYOUTS.take();
        let is_of_root = |kept: &Layout| Arc::ptr_eq(&kept.root, root);
        if !latest.as_ref().is_some_and(is_of_root) {
            std::mem::swap(&mut latest, &mut other);
        }
        let is_usable = |kept: &Layout| is_of_root(kept) && kept.entries.len() < NAMES_MAX;
        let mut layout = latest.filter(is_usable).unwrap_or_else(|| Layout {
            root: root.clone(),
            entries: Vec::new(),
            by_name: HashMap::new(),
            latest: 0,
        });
        let result = work(&mut layout);
        LAYOUTS.set([Some(layout), other]);
        result
    }

    /// Classifies the next name of a listing.
    #[inline]
    pub(super) fn classify(&mut self, name: &str) -> NameClass {
        if let Some(&Entry { next, .. }) = self.entries.get(self.latest)
            && *self.entries[next].name == *name
        {
            self.latest = next;
            return self.entries[next].class;
        }
        self.learn(name)
    }

    fn learn(&mut self, name: &str) -> NameClass {
        let index = self.by_name.get(name).copied().unwrap_or(self.entries.len());
        if index == self.entries.len() {
            let class = NameClass::of(&self.root, name);
            if index == NAMES_MAX || name.len() > NAME_BYTES_MAX {
                return class;
            }
            self.entries.push(Entry { name: name.into(), class, next: 0 });
            self.by_name.insert(name.into(), index);
        }
        self.entries[self.latest].next = index;
        self.latest = index;
        self.entries[index].class
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::super::{Mapping, Record};
    use super::*;

    const NAME: &str = "(|||ACT_|email_|permissions\\.|Source\\.|_{64})(|ListPrice|list_price|Cost|\
        IDXOptInYN|MlgCanView|OptOut|HideAddress|Internet|IgnoreFlags|Permissions|Settings|Roof|\
        PropertyUrl|AgentName|address|Extra)";
    const VALUES: &[&str] = &[
        "null",
        "false",
        "true",
        "7",
        r#""/Internet""#,
        r#"["No"]"#,
        r#"{"HideAddress":true,"MlgCanView":false}"#,
        r#"[{"ShowAddress":false}]"#,
    ];

    fn check(mapping: &Mapping, fields: &[(String, &str)]) {
        let fields = || fields.iter().map(|(name, raw)| (name.as_str(), *raw));
        let expected = Record::from_fields(mapping, fields());
        assert_eq!(format!("{:?}", Record::from_feed(mapping, fields())), format!("{expected:?}"));
        let members: Vec<_> = fields().map(|(name, raw)| format!("\"{name}\":{raw}")).collect();
        let body = format!("{{{}}}", members.join(","));
        let read = Record::read(mapping, body.as_bytes()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{expected:?}"));
    }

    #[test]
    fn an_opt_out_is_found_after_more_names_than_a_layout_holds() {
        let names = (0..=NAMES_MAX).map(|number| format!("x{number}"));
        let fields: Vec<_> = names.chain(["HideAddress".into()]).map(|name| (name, "1")).collect();
        check(&Mapping::default(), &fields);
        assert_eq!(LAYOUTS.take()[0].as_ref().unwrap().entries.len(), NAMES_MAX);
    }

    #[test]
    fn alternating_between_two_mappings_forgets_nothing() {
        let configured = Mapping::default().with([("ListPrice", "/Cost")]).unwrap();
        for name in ["first", "second"] {
            for mapping in [&Mapping::default(), &configured] {
                check(mapping, &[(name.into(), "1")]);
            }
        }
        assert_eq!(LAYOUTS.take().map(|layout| layout.unwrap().entries.len()), [2, 2]);
    }

    proptest! {
        #[test]
        fn a_record_does_not_depend_on_earlier_listings_or_mappings(
            fields in vec((NAME, select(VALUES)), 1..12),
            omitted in 0..12_usize,
        ) {
            let mut fewer = fields.clone();
            fewer.remove(omitted % fields.len());
            let configured = Mapping::default().with([("ListPrice", "/Cost")]).unwrap();
            for mapping in [Mapping::default(), configured] {
                for listing in [&fields, &fields, &fewer, &fields] {
                    check(&mapping, listing);
                }
            }
        }
    }
}
