//! Decides which index is live, which one is being built, and which ones may be deleted.
//!
//! Index names end in `FORMAT-NUMBER`, and each rebuild takes a higher number. The role of every
//! index follows from that order and from the pointer to the live index, so recovery after a crash
//! needs no other state. A matching name alone never proves that an index belongs to the service.

use crate::schema::FORMAT;

/// The `FORMAT-NUMBER` suffix of an index name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation {
    format: u32,
    number: u64,
}

impl Generation {
    /// Parses `PREFIX-FORMAT-NUMBER`, accepting only the spelling that the service produces.
    pub(crate) fn parse(prefix: &str, name: &str) -> Option<Generation> {
        let (format, number) = name.strip_prefix(prefix)?.strip_prefix('-')?.split_once('-')?;
        let generation = Generation { format: format.parse().ok()?, number: number.parse().ok()? };
        (generation.name(prefix) == name).then_some(generation)
    }

    fn name(self, prefix: &str) -> String {
        format!("{prefix}-{}-{}", self.format, self.number)
    }
}

/// An existing index whose name follows the service's pattern.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) name: String,
    pub(crate) generation: Generation,
    /// Whether there is evidence that the service created the index.
    pub(crate) is_owned: bool,
    /// Whether the alias or the `current` file points to the index.
    pub(crate) is_live: bool,
}

/// All candidates in a directory or an engine.
#[derive(Debug)]
pub(crate) struct Inventory(pub(crate) Vec<Candidate>);

impl Inventory {
    /// Returns the index that serves searches, which may have an older format.
    pub(crate) fn live(&self) -> Option<&str> {
        let live = self.0.iter().filter(|index| index.is_owned && index.is_live);
        let readable = live.filter(|index| (1..=FORMAT).contains(&index.generation.format));
        readable.max_by_key(|index| index.generation).map(|index| index.name.as_str())
    }

    /// Returns the index of an unfinished build.
    pub(crate) fn pending(&self) -> Option<&str> {
        self.newest().filter(|index| !index.is_live).map(|index| index.name.as_str())
    }

    /// Returns the service's own indexes that have been superseded.
    pub(crate) fn obsolete(&self) -> Vec<&str> {
        let unused = self.0.iter().filter(|index| index.is_owned && !index.is_live);
        let names = unused.map(|index| index.name.as_str());
        names.filter(|name| Some(*name) != self.pending()).collect()
    }

    /// Returns the names available for a new index, in ascending order.
    pub(crate) fn free_names(&self, prefix: &str) -> impl Iterator<Item = String> {
        let last = self.newest().map_or(0, |index| index.generation.number);
        (last + 1..)
            .map(move |number| Generation { format: FORMAT, number }.name(prefix))
            .filter(|name| self.0.iter().all(|index| index.name != *name))
    }

    fn newest(&self) -> Option<&Candidate> {
        self.0
            .iter()
            .filter(|index| index.is_owned && index.generation.format == FORMAT)
            .max_by_key(|index| index.generation.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(name: &str, is_owned: bool, is_live: bool) -> Candidate {
        let generation = Generation::parse("homes", name).unwrap();
        Candidate { name: name.to_string(), generation, is_owned, is_live }
    }

    #[test]
    fn similar_names_are_not_candidates() {
        for name in ["homes-archive", "homes-2024-01", "homes-2-1-1", "homes-1-+1", "homes1-1"] {
            assert_eq!(Generation::parse("homes", name), None, "{name}");
        }
    }

    #[test]
    fn only_owned_indexes_are_resumed_or_deleted() {
        let mut inventory = Inventory(vec![
            candidate("homes-0-20", true, false),
            candidate("homes-2-9", true, false),
            candidate("homes-2-10", true, true),
            candidate("homes-2-11", false, false),
            candidate("homes-2024-10", false, false),
        ]);
        assert_eq!(inventory.live(), Some("homes-2-10"));
        assert_eq!(inventory.pending(), None);
        assert_eq!(inventory.free_names("homes").next().unwrap(), "homes-2-12");
        inventory.0.push(candidate("homes-2-12", true, false));
        assert_eq!(inventory.pending(), Some("homes-2-12"));
        assert_eq!(inventory.obsolete(), ["homes-0-20", "homes-2-9"]);
    }
}
