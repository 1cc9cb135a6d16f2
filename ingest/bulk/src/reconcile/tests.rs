//! Reconciles generated copies with a store of several sources that is held in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::Parser;
use platbook_parser::Listing;
use platbook_program::screen::Screen;
use platbook_source::SourceMapping;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use super::differ::{Difference, Differing};
use super::sides::{StoreReader, listing, read_copy};
use super::spill::Spill;
use super::{ReconcileArgs, compare, limit};

const SEEDS: u64 = 400;
const PAGE: usize = 8;
const POLL: &str = "$filter=ModificationTimestamp gt 2026-01-15T00:00:00Z";

type Record = Map<String, Value>;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    args: ReconcileArgs,
}

/// How a source's listings differ from those of the others.
#[derive(Clone, Copy, Debug)]
enum Mark {
    /// A mapping with this prefix and key column. All such sources use the same keys.
    Prefix(&'static str, &'static str),
    /// No mapping, but a field that names the MLS, and keys from this number on.
    Named(&'static str, &'static str, usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Paging {
    OneFile,
    Skip,
    Counted,
    NumberedFiles,
    Opaque,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Damage {
    None,
    MissingPage,
    CutFile,
}

#[derive(Debug)]
struct Scenario {
    /// The first is the one that is reconciled.
    sources: Vec<Mark>,
    /// The fields besides the key that the copy has, or all of them.
    select: Option<&'static [&'static str]>,
    /// The field and the value to which the copy is limited.
    only: Option<(&'static str, &'static str)>,
    paging: Paging,
    damage: Damage,
}

impl Mark {
    fn key(self) -> &'static str {
        if let Mark::Prefix(_, key) = self { key } else { "ListingKey" }
    }

    fn mapping(self) -> Option<String> {
        let Mark::Prefix(prefix, key) = self else { return None };
        Some(format!("id_prefix = '{prefix}'\nfields.id = '/{key}'"))
    }

    fn record(self, number: usize) -> Record {
        let record = json!({
            "StandardStatus": (["Active", "Pending", "Closed"][number % 3]),
            "PropertyType": (["Residential", "Land"][number % 2]),
            "PostalCode": (["97001", "97002", "97003"][number / 3 % 3]),
            "ModificationTimestamp": "2026-01-01T00:00:00Z", "ListPrice": 100_000 + number,
            "PhotosChangeTimestamp": "2026-01-01T00:00:00Z", "PublicRemarks": "Quiet street",
            "UnparsedAddress": format!("{number} Elm St"),
        });
        let mut record = record.as_object().unwrap().clone();
        let mut key = number;
        if let Mark::Named(field, name, first) = self {
            record.insert(field.into(), name.into());
            key += first;
        }
        record.insert(self.key().into(), key.to_string().into());
        record
    }

    /// Returns the IDs and bodies that a load of the records stores.
    fn stored(self, records: &[Record]) -> BTreeMap<String, Vec<u8>> {
        let parser = platbook_listing::parser().without_summaries();
        let mapping = self.mapping().map(|text| SourceMapping::parse(&text).unwrap());
        let store = |record: &Record| {
            let mut body = serde_json::to_vec(record).unwrap();
            if let Some(mapping) = &mapping {
                body = mapping.apply(body.into()).unwrap().to_vec();
            }
            (listing(&parser, &body).unwrap().id.to_string(), body)
        };
        records.iter().map(store).collect()
    }
}

impl Scenario {
    fn new(rng: &mut StdRng) -> Scenario {
        let mut key = || *["ListingKey", "Ref"].choose(rng).unwrap();
        let mut sources = vec![
            Mark::Prefix("", key()),
            Mark::Prefix("a-", key()),
            Mark::Prefix("a-b-", key()),
            Mark::Prefix("a", key()),
            Mark::Named("OriginatingSystemName", "metro", 1_000),
            Mark::Named("OriginatingSystemName", "coast", 2_000),
            Mark::Named("SourceSystemID", "hills", 3_000),
        ];
        sources.shuffle(rng);
        sources.truncate(rng.random_range(1..=4));
        let selects: [&[&str]; 4] = [
            &[],
            &["ModificationTimestamp", "PhotosChangeTimestamp"],
            &["ModificationTimestamp", "StandardStatus"],
            &["PostalCode", "ListPrice", "StandardStatus", "PropertyType", "UnparsedAddress"],
        ];
        let limits = [
            ("StandardStatus", "Active"),
            ("PropertyType", "Land"),
            ("PostalCode", "97002"),
            ("ModificationTimestamp", "2026-02-01T00:00:00Z"),
        ];
        let pagings =
            [Paging::OneFile, Paging::Skip, Paging::Counted, Paging::NumberedFiles, Paging::Opaque];
        let damages = [Damage::None, Damage::None, Damage::MissingPage, Damage::CutFile];
        Scenario {
            sources,
            select: selects.get(rng.random_range(0..7)).copied(),
            only: limits.get(rng.random_range(0..8)).copied(),
            paging: *pagings.choose(rng).unwrap(),
            damage: *damages.choose(rng).unwrap(),
        }
    }

    /// Returns the names and contents of the files of a copy.
    fn files(&self, provider: &[Record], rng: &mut StdRng) -> Vec<(String, String)> {
        let key = self.sources[0].key();
        let is_selected =
            |name: &str| name == key || self.select.is_none_or(|names| names.contains(&name));
        let mut records = provider.to_vec();
        records.retain(|record| self.only.is_none_or(|(name, value)| record[name] == value));
        records.iter_mut().for_each(|record| record.retain(|name, _| is_selected(name)));
        let is_poll = self.only.is_some_and(|(name, _)| name == "ModificationTimestamp");
        let url = format!("https://mls.example/Property?{}", if is_poll { POLL } else { "" });
        let size = if self.paging == Paging::OneFile { records.len() } else { PAGE };
        let file = |(index, chunk): (usize, &[Record])| {
            let mut page = json!({"@odata.context": url, "value": chunk});
            let end = (index + 1) * size;
            let next = match self.paging {
                Paging::Skip => format!("{url}&$skip={end}"),
                _ => format!("{url}&$skiptoken=t{}", end * 7),
            };
            if end < records.len() {
                page["@odata.nextLink"] = next.into();
            }
            if self.paging == Paging::Counted {
                page["@odata.count"] = records.len().into();
            }
            let name = match self.paging {
                Paging::NumberedFiles => format!("page-{}", index + 1),
                _ => format!("page-{}", char::from(b'a' + index as u8)),
            };
            (name, page.to_string())
        };
        let mut files: Vec<_> = records.chunks(size).enumerate().map(file).collect();
        let damaged = rng.random_range(0..files.len());
        match self.damage {
            Damage::MissingPage if files.len() > 1 => drop(files.remove(damaged)),
            Damage::None => {}
            Damage::MissingPage | Damage::CutFile => {
                let length = rng.random_range(0..files[damaged].1.len());
                files[damaged].1.truncate(length);
            }
        }
        files.shuffle(rng);
        files
    }

    fn args(&self, dir: &Path, files: &[(String, String)]) -> ReconcileArgs {
        let write = |name: &str, text: &str| {
            std::fs::write(dir.join(name), text).unwrap();
            dir.join(name).display().to_string()
        };
        let mut words = vec!["reconcile".to_string(), "--apply".into(), "--copy-wins".into()];
        words.extend(files.iter().map(|(name, text)| write(name, text)));
        words.extend(
            self.sources[0].mapping().map(|text| format!("--mapping={}", write("m", &text))),
        );
        // Where links alone cannot reveal a missing page, only the default limit can.
        if !matches!(self.paging, Paging::Skip | Paging::Opaque) {
            words.push("--max-deletes=100%".into());
        }
        Command::parse_from(words).args
    }
}

/// Returns the repairs that `--apply` would make, or why it refuses.
fn repairs(
    args: &ReconcileArgs,
    store: &BTreeMap<String, Vec<u8>>,
) -> anyhow::Result<Vec<Differing>> {
    let parser = platbook_listing::parser();
    let memory = || Spill::Memory(Vec::new());
    let holds = |listings: &[&Listing<'_>]| Ok(vec![false; listings.len()]);
    let copy = read_copy(args, &parser, &holds, memory(), &mut Screen::new())?;
    anyhow::ensure!(copy.counts.unreadable == 0, "a record is unreadable");
    let mut reader = StoreReader::new(memory());
    store.values().try_for_each(|body| reader.add(args, &parser, &copy, body))?;
    let mut repairs = Vec::new();
    let emit = |differing: &Differing| {
        repairs.extend(args.repairs(differing).then(|| differing.clone()));
        Ok(())
    };
    let comparison = compare::compare(args, &copy, reader, memory(), emit)?;
    comparison.check_complete(args, &copy)?;
    limit::excess(args, &comparison).map_or(Ok(repairs), |excess| Err(anyhow::anyhow!(excess)))
}

/// Runs one scenario, and returns whether its copy was intact and covered its whole source.
fn check(seed: u64, dir: &Path) -> bool {
    let rng = &mut StdRng::seed_from_u64(seed);
    let scenario = Scenario::new(rng);
    let source = scenario.sources[0];
    let mut store = BTreeMap::new();
    for other in &scenario.sources[1..] {
        let count = *[1, 4, 55].choose(rng).unwrap();
        store.extend(other.stored(&Vec::from_iter((1..=count).map(|n| other.record(n)))));
    }
    let mut provider: Vec<Record> =
        (1..=rng.random_range(30..50)).map(|n| source.record(n)).collect();
    store.extend(source.stored(&provider));

    // The provider removes up to two listings, and changes up to twenty.
    provider.shuffle(rng);
    let removed = source.stored(&provider.split_off(provider.len() - rng.random_range(0..3)));
    let changed = rng.random_range(1..=20);
    for record in &mut provider[..changed] {
        record["ListPrice"] = 5.into();
        record["ModificationTimestamp"] = "2026-02-01T00:00:00Z".into();
    }
    let changed = source.stored(&provider[..changed]);

    let args = scenario.args(dir, &scenario.files(&provider, rng));
    let is_intact = scenario.damage == Damage::None && scenario.only.is_none();
    let context = format!("seed {seed}: {scenario:?}");
    let repairs = repairs(&args, &store).unwrap_or_else(|refusal| {
        assert!(!is_intact, "{context}: {refusal:#}");
        Vec::new()
    });
    let ids = |is_extra: bool| -> BTreeSet<&String> {
        let chosen = repairs.iter().filter(|one| (one.difference == Difference::Extra) == is_extra);
        chosen.map(|one| &one.id).collect()
    };
    let deletable = BTreeSet::from_iter(removed.keys());
    let writable = BTreeSet::from_iter(changed.keys().filter(|_| scenario.select.is_none()));
    assert!(ids(true).is_subset(&deletable), "{context}: deletes {:?}", ids(true));
    assert!(ids(false).is_subset(&writable), "{context}: writes {:?}", ids(false));
    if is_intact {
        assert_eq!((ids(true), ids(false)), (deletable, writable), "{context}");
    }
    is_intact
}

#[test]
fn apply_never_deletes_or_shrinks_a_listing_that_its_source_still_has() {
    let dir = tempfile::tempdir().unwrap();
    let intact = (0..SEEDS).filter(|seed| check(*seed, dir.path())).count() as u64;
    assert!(intact > SEEDS / 8, "only {intact} copies had to be applied in full");
}

#[test]
fn apply_sends_a_listing_again_that_is_stored_in_two_zips() {
    let row = |id, zip| json!({"ListingKey": id, "PostalCode": zip, "ListPrice": 500_000});
    let rows = [row("a", "98101"), row("b", "98101"), row("b", "98102")].map(|it| it.to_string());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("copy.ndjson");
    std::fs::write(&file, rows[..2].join("\n")).unwrap();
    let args = Command::parse_from(["reconcile", "--apply", file.to_str().unwrap()]).args;
    let (parser, memory) = (platbook_listing::parser(), || Spill::Memory(Vec::new()));
    let holds = |listings: &[&Listing<'_>]| Ok(vec![false; listings.len()]);
    let copy = read_copy(&args, &parser, &holds, memory(), &mut Screen::new()).unwrap();
    let mut reader = StoreReader::new(memory());
    rows.iter().for_each(|row| reader.add(&args, &parser, &copy, row.as_bytes()).unwrap());
    let found = compare::compare(&args, &copy, reader, memory(), |_| Ok(())).unwrap();
    let resent = listing(&parser, rows[1].as_bytes()).unwrap().digest();
    assert_eq!((found.equal, found.stored_twice.count), (2, 1));
    assert_eq!(Vec::from_iter(found.write.into_keys()), [super::repair::hash(resent)]);
}
