//! The counts in memory always equal those of a scan.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::contents::{counted, split_at};
use super::model::random_entries;
use super::recovery::crash;
use super::snapshot::{install, stream};
use super::*;
use crate::store::headcount::Headcount;

fn scanned(shard: &ShardStore) -> Headcount {
    let slots = shard.slots().unwrap();
    let listings = shard.count_listings(slots).unwrap();
    Headcount { listings, suspects: shard.count_suspects(slots).unwrap() }
}

fn finished(shard: &ShardStore) -> Headcount {
    std::iter::repeat_with(|| shard.headcount().unwrap()).flatten().next().unwrap()
}

#[test]
fn a_count_is_exact_although_entries_are_applied_between_the_steps_of_its_scan() {
    let (mut compared, mut suspects) = (0, 0);
    for seed in 0..8 {
        let (mut f, mut rng) = (Fixture::new(), StdRng::seed_from_u64(seed));
        for (step, body) in random_entries(seed, 160).into_iter().enumerate() {
            f.push(if seed % 2 == 0 { counted(body) } else { body });
            if step % 30 == 0 {
                f.ops(NOW, &["a", "b"].map(|id| Operation::ClearSuspect { id }));
            }
            if step == 40 {
                f.store.flush().unwrap();
                f = crash(&f).0;
            } else if step == 80 {
                let copy = Fixture { log: f.log.clone(), ..Fixture::new() };
                install(&copy, &stream(&f, 4_000)).unwrap();
                f = copy;
            } else if step == 120 {
                let child = split_at(&mut f, Slot(rng.random_range(0x4000..0xc000)));
                assert_eq!(finished(&child), scanned(&child), "seed {seed}");
            }
            let count = (0..3).find_map(|_| f.shard.headcount().unwrap());
            assert!(count.is_some() || step >= 40, "a new shard needs no scan");
            if let Some(count) = count {
                assert_eq!(count, scanned(&f.shard), "seed {seed}, step {step}");
                compared += 1;
                suspects += count.suspects;
            }
        }
    }
    assert!(compared > 800 && suspects > 100, "{compared} counts with {suspects} suspects");
}
