//! Assigns keys to Kafka partitions, and partitions to the parts of the bridge.
//!
//! Compaction and ordering work per partition, so a key must never move. Every message therefore
//! records the [`Layout`] that placed it, and a starting process adopts the one that it finds.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, ensure};

/// The header with the [`Layout`], as `1/PARTITIONER/PARTITIONS/fenced` or `.../unfenced`.
pub(crate) const HEADER: &str = "platbook-layout";
/// Each part needs one of the store's 400 consumer groups.
const PARTS_MAX: i32 = 128;

/// One of `count` shares of the topic. It owns the partitions that equal `index` modulo `count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) index: i32,
    pub(crate) count: i32,
}

impl Part {
    pub(crate) const WHOLE: Part = Part { index: 0, count: 1 };

    pub(crate) fn owns(self, partition: i32) -> bool {
        partition % self.count == self.index
    }

    /// Whether some partition number belongs to both parts.
    pub(crate) fn overlaps(self, other: Part) -> bool {
        (0..other.count).any(|step| other.owns(self.index + step * self.count))
    }

    /// Returns the partition count for a new topic, or `None` for the brokers' default. A multiple
    /// of six leaves room for two, three or six times as many parts.
    pub(crate) fn default_partitions(self) -> Option<i32> {
        (self.count > 1).then_some(6 * self.count)
    }

    /// Returns the form for names that cannot contain a slash.
    pub(crate) fn label(self) -> String {
        format!("{}-of-{}", self.index, self.count)
    }
}

impl FromStr for Part {
    type Err = String;

    fn from_str(text: &str) -> Result<Part, String> {
        let numbers = text.split_once('/');
        match numbers.and_then(|(index, count)| Some((index.parse().ok()?, count.parse().ok()?))) {
            Some((index, count @ 1..=PARTS_MAX)) if (0..count).contains(&index) => {
                Ok(Part { index, count })
            }
            _ => Err(format!(
                "expected I/N with I from 0 to N-1 and N from 1 to {PARTS_MAX}, such as 0/4"
            )),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.count)
    }
}

/// A hash function for keys. A part must know a key's partition before it reads the listing, so
/// these repeat the partitioners of librdkafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partitioner {
    /// The default of librdkafka, which wrote the topics that have no layout header.
    Crc32,
    /// The default of the Java client.
    Murmur2,
    /// The default of the Sarama client.
    Fnv1a,
}

impl Partitioner {
    /// Parses a value of librdkafka's `partitioner`. The suffix only affects messages without keys.
    pub(crate) fn parse(name: &str) -> Option<Partitioner> {
        let name = name.strip_suffix("_random").unwrap_or(name);
        [Self::Crc32, Self::Murmur2, Self::Fnv1a].into_iter().find(|known| known.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Partitioner::Crc32 => "consistent",
            Partitioner::Murmur2 => "murmur2",
            Partitioner::Fnv1a => "fnv1a",
        }
    }

    fn hash(self, key: &[u8]) -> u32 {
        match self {
            Partitioner::Crc32 => crc32fast::hash(key),
            Partitioner::Murmur2 => murmur2(key) & 0x7fff_ffff,
            Partitioner::Fnv1a => {
                let step =
                    |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(16_777_619);
                key.iter().fold(0x811c_9dc5, step).cast_signed().unsigned_abs()
            }
        }
    }
}

/// MurmurHash2 with Kafka's seed.
fn murmur2(key: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ key.len() as u32;
    for chunk in key.chunks(4) {
        let word = chunk.iter().rev().fold(0, |word: u32, byte| (word << 8) | u32::from(*byte));
        hash = if chunk.len() == 4 {
            let word = word.wrapping_mul(FACTOR);
            hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR)
        } else {
            (hash ^ word).wrapping_mul(FACTOR)
        };
    }
    let hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

/// How the messages of a topic are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) partitioner: Partitioner,
    /// The number of partitions in use. Partitions that were added later stay empty.
    pub(crate) partitions: i32,
    /// Whether the messages are written in transactions.
    pub(crate) is_fenced: bool,
}

impl Layout {
    /// Determines the layout of a topic that has `partitions`.
    ///
    /// `found` has the header of the bridge's last message in each partition that has one, and is
    /// `None` if the topic cannot be read. `requested` is the `partitioner` property.
    pub(crate) fn choose(
        found: Option<&[Option<Layout>]>,
        partitions: i32,
        requested: Option<Partitioner>,
    ) -> anyhow::Result<Layout> {
        let recorded: Vec<&Layout> = found.into_iter().flatten().flatten().collect();
        let Some(first) = recorded.first() else {
            let is_new = found.is_some_and(<[_]>::is_empty);
            let default = if is_new { Partitioner::Murmur2 } else { Partitioner::Crc32 };
            let partitioner = requested.unwrap_or(default);
            return Ok(Layout { partitioner, partitions, is_fenced: false });
        };
        let name = first.partitioner.name();
        let partitioner = requested.unwrap_or(first.partitioner);
        ensure!(
            requested.is_some() || recorded.iter().all(|other| other.partitioner == partitioner),
            "the topic was written with several partitioners; choose one with the `partitioner` \
             property, or use a new topic"
        );
        let layout = recorded.iter().find(|layout| layout.partitioner == partitioner);
        let layout = layout.with_context(|| {
            format!("the topic uses partitioner={name}; another `partitioner` would move its keys")
        })?;
        ensure!(
            layout.partitions <= partitions,
            "the topic was written with {} partitions but has only {partitions}; add the others",
            layout.partitions
        );
        Ok(Layout { is_fenced: recorded.iter().any(|layout| layout.is_fenced), ..**layout })
    }

    pub(crate) fn partition(self, key: &[u8]) -> i32 {
        (self.partitioner.hash(key) % self.partitions.cast_unsigned()).cast_signed()
    }

    pub(crate) fn parse(header: &str) -> Option<Layout> {
        let mut fields = header.strip_prefix("1/")?.split('/');
        Some(Layout {
            partitioner: Partitioner::parse(fields.next()?)?,
            partitions: fields.next()?.parse().ok().filter(|count| *count > 0)?,
            is_fenced: fields.next()? == "fenced",
        })
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fencing = if self.is_fenced { "fenced" } else { "unfenced" };
        write!(f, "1/{}/{}/{fencing}", self.partitioner.name(), self.partitions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_counted_from_zero() {
        assert_eq!("0/1".parse(), Ok(Part::WHOLE));
        assert_eq!("3/4".parse(), Ok(Part { index: 3, count: 4 }));
        for text in ["4/4", "-1/4", "0/0", "0/129", "1", "a/b", "0/2/3", ""] {
            assert!(text.parse::<Part>().is_err(), "{text}");
        }
    }

    #[test]
    fn parts_overlap_exactly_if_they_share_a_partition() {
        let parts = || (1..7).flat_map(|count| (0..count).map(move |index| Part { index, count }));
        for (a, b) in parts().flat_map(|a| parts().map(move |b| (a, b))) {
            assert_eq!(a.overlaps(b), (0..100).any(|at| a.owns(at) && b.owns(at)), "{a} {b}");
        }
    }

    #[test]
    fn the_header_format_is_stable() {
        let layout = Layout { partitioner: Partitioner::Murmur2, partitions: 6, is_fenced: true };
        assert_eq!(layout.to_string(), "1/murmur2/6/fenced");
        assert_eq!(Layout::parse("1/murmur2/6/fenced"), Some(layout));
        for invalid in ["2/murmur2/6/fenced", "1/murmur2/0/fenced", "1/random/6/fenced", "1/"] {
            assert_eq!(Layout::parse(invalid), None);
        }
    }

    #[test]
    fn only_a_topic_without_listings_gets_murmur2_and_keys_never_move() {
        let choose = |found: Option<&[&str]>, requested: &str| {
            let found: Option<Vec<_>> =
                found.map(|found| found.iter().map(|header| Layout::parse(header)).collect());
            let layout = Layout::choose(found.as_deref(), 6, Partitioner::parse(requested));
            layout.map_or("error".to_string(), |layout| layout.to_string())
        };
        let recorded = "1/murmur2/4/fenced";
        assert_eq!(choose(Some(&[]), ""), "1/murmur2/6/unfenced");
        assert_eq!(choose(Some(&[""]), ""), "1/consistent/6/unfenced");
        assert_eq!(choose(None, ""), "1/consistent/6/unfenced");
        assert_eq!(choose(Some(&[""]), "fnv1a_random"), "1/fnv1a/6/unfenced");
        assert_eq!(choose(Some(&["", "1/murmur2/4/unfenced", recorded]), ""), recorded);
        assert_eq!(choose(Some(&[recorded]), "consistent"), "error");
        assert_eq!(choose(Some(&["1/fnv1a/4/fenced", recorded]), ""), "error");
        assert_eq!(choose(Some(&["1/fnv1a/4/fenced", recorded]), "murmur2"), recorded);
        assert_eq!(choose(Some(&["1/murmur2/7/fenced"]), ""), "error");
    }
}
