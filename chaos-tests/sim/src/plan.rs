//! Derives a run's cluster size, settings, workload and enabled faults from its seed.

use std::time::Duration;

use clap::ValueEnum;
use platbook_chaos_tests::operator::Chance;
use platbook_protocol::level::{Level, Levels};

use crate::faults::Fault;
use crate::incidents::Incident;

/// One seed in this many rewinds disks.
const REWIND_EVERY: u64 = 20;
/// One seed in this many has more replicas on a node than the planner would place there.
const CROWDED_EVERY: u64 = 100;
const CROWDED_SHARDS: u32 = 50;
/// One seed in this many begins at an old format level.
const UPGRADE_EVERY: u64 = 8;
/// The share of the clusters with several nodes that have incidents.
const INCIDENTS_PER_MILLE: u64 = 450;

/// The parameters of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) nodes: u64,
    pub(crate) shards: u32,
    pub(crate) routers: u64,
    /// The number of register clients, and of the listings they share.
    pub(crate) clients: u64,
    pub(crate) listings: u64,
    /// Maximum delay between a client's requests.
    pub(crate) pause_ms: u64,
    /// Whether the writers pause together, so that faults also meet quiet groups.
    pub(crate) has_lulls: bool,
    /// The number of feed messages, and of the listings they update.
    pub(crate) messages: u64,
    pub(crate) feed_listings: u64,
    /// Maximum number of messages per ingester request.
    pub(crate) batch_max: u64,
    pub(crate) heartbeat_ms: u64,
    pub(crate) election_ms: u64,
    /// Maximum packet latency.
    pub(crate) latency_ms: u64,
    pub(crate) segment_bytes: u32,
    pub(crate) log_bytes_max: u64,
    pub(crate) flush_every: u64,
    /// Disk sync latency.
    pub(crate) sync_ms: u64,
    /// How long faults are injected.
    pub(crate) fault_phase_ms: u64,
    /// Maximum delay between faults.
    pub(crate) fault_pause_ms: u64,
    /// The enabled faults. Empty in a quarter of all runs.
    pub(crate) faults: Vec<Fault>,
    /// Whether the run also moves replicas.
    pub(crate) has_moves: bool,
    /// The incidents, in order.
    pub(crate) incidents: Vec<Incident>,
    pub(crate) limits: Limits,
    /// The format level at which the cluster begins, if it has to be raised.
    pub(crate) old_level: Option<Level>,
}

/// The nodes' timers and rates, scaled so that a run of seconds crosses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) comparison_ms: u64,
    pub(crate) planner_ms: u64,
    /// How far a current replica may be behind.
    pub(crate) lag_ms: u64,
    /// The absence after which a node's replicas are rebuilt elsewhere.
    pub(crate) away_ms: u64,
    pub(crate) snapshot_bytes_per_second: u64,
    /// No cache, one with room for a few dozen keys, or one that holds them all.
    pub(crate) ordering_cache_bytes: u64,
}

impl Limits {
    fn of(seed: u64) -> Limits {
        let mut rng = Chance::new(seed, "limits");
        Limits {
            comparison_ms: draw(&mut rng, &[500, 1_000, 2_000]),
            planner_ms: draw(&mut rng, &[500, 1_000, 5_000]),
            lag_ms: draw(&mut rng, &[500, 1_000, 2_000]),
            away_ms: draw(&mut rng, &[2_000, 4_000, 1_800_000]),
            snapshot_bytes_per_second: draw(&mut rng, &[8 << 10, 32 << 10, 32 << 20]),
            ordering_cache_bytes: draw(&mut rng, &[0, 8 << 10, 8 << 20]),
        }
    }
}

fn draw<T: Copy>(rng: &mut Chance, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

impl Plan {
    pub(crate) fn of(seed: u64) -> Plan {
        let mut rng = Chance::new(seed, "plan");
        let mut from = |choices: &[u64]| draw(&mut rng, choices);
        let nodes = from(&[1, 3, 3, 3, 3, 5]);
        let heartbeat_ms = from(&[50, 75, 100]);
        let mut plan = Plan {
            seed,
            nodes,
            shards: from(&[1, 2, 3, 4]) as u32,
            routers: from(&[1, 2, 2]),
            clients: from(&[2, 3, 4, 5]),
            listings: from(&[1, 2, 4, 8]),
            pause_ms: from(&[40, 100, 300]),
            has_lulls: Chance::new(seed, "lulls").below(3) == 0,
            messages: from(&[60, 200, 400]),
            feed_listings: from(&[5, 20, 60]),
            batch_max: from(&[1, 10, 40]),
            heartbeat_ms,
            election_ms: heartbeat_ms * from(&[6, 8, 12]),
            latency_ms: from(&[2, 5, 15]),
            segment_bytes: from(&[256 << 10, 1 << 20]) as u32,
            log_bytes_max: from(&[512 << 10, 1 << 20, 8 << 20]),
            flush_every: from(&[80, 400, 2_000]),
            sync_ms: from(&[0, 1, 2, 8]),
            fault_phase_ms: from(&[6_000, 10_000, 15_000]),
            fault_pause_ms: from(&[400, 1_500, 4_000]),
            faults: Vec::new(),
            has_moves: nodes > 1 && Chance::new(seed, "moves").below(2) == 0,
            incidents: Vec::new(),
            limits: Limits::of(seed),
            old_level: old_level(seed),
        };
        plan.log_bytes_max = plan.log_bytes_max.max(2 * u64::from(plan.segment_bytes));
        let rewinds = seed % REWIND_EVERY == REWIND_EVERY - 1;
        plan.faults = if rewinds { vec![Fault::Rewind] } else { faults(&mut rng, nodes) };
        let mut rng = Chance::new(seed, "incidents");
        if nodes > 1 && (rewinds || rng.happens(INCIDENTS_PER_MILLE)) {
            let count = draw(&mut rng, &[1, 1, 2]);
            plan.incidents.resize_with(count, || draw(&mut rng, Incident::value_variants()));
        }
        if seed.is_multiple_of(CROWDED_EVERY) {
            plan.incidents = vec![draw(&mut rng, &[Incident::Wipe, Incident::Replace])];
            // Heartbeats would otherwise take most of the run's CPU time.
            plan = Plan {
                nodes: 3,
                shards: CROWDED_SHARDS,
                heartbeat_ms: 300,
                election_ms: 1_500,
                ..plan
            };
        }
        plan.consistent()
    }

    /// Replaces the faults and the incidents.
    pub(crate) fn with(self, faults: Vec<Fault>, incidents: Vec<Incident>) -> Plan {
        Plan { faults, incidents, ..self }.consistent()
    }

    /// Returns how long the writers still pause at this time of the run. A lull outlasts openraft's
    /// lease and its longest election timeout.
    pub(crate) fn lull_after(&self, elapsed: Duration) -> Duration {
        let length = if self.has_lulls { 2 * self.election_ms } else { 0 };
        let phase = elapsed.as_millis() as u64 % (5 * self.election_ms);
        Duration::from_millis(length.saturating_sub(phase))
    }

    pub(crate) fn rewinds(&self) -> bool {
        self.faults.contains(&Fault::Rewind)
    }

    /// Returns whether the nodes run with `--stop-wait`.
    pub(crate) fn takes_turns(&self) -> bool {
        self.incidents.contains(&Incident::RollingRestart)
    }

    /// Adapts the other parameters to the faults and the incidents.
    fn consistent(mut self) -> Plan {
        // There is one spare machine.
        let mut has_spare = true;
        self.incidents.retain(|one| *one != Incident::Replace || std::mem::take(&mut has_spare));
        if self.rewinds() {
            // With more nodes, a majority of the disks is not a majority of every shard.
            self.nodes = self.nodes.min(3);
            self.faults = vec![Fault::Rewind];
            self.old_level = None;
        }
        if self.incidents.contains(&Incident::Redelivery) {
            // Within one shard, each replica would write the rows by its own decision.
            self.shards = self.shards.max(2);
        }
        if self.takes_turns() {
            // Such a stop could still be waiting when the faults have ended.
            self.faults.retain(|fault| *fault != Fault::Stop);
        }
        if !self.incidents.is_empty() {
            self.nodes = self.nodes.max(3);
            // Only `repair-clock` makes the cluster healthy after this fault.
            self.faults.retain(|fault| *fault != Fault::ClocksTogether);
            // Most repairs should need a snapshot. A rewind's workload has only small entries.
            self.segment_bytes = if self.rewinds() { 32 << 10 } else { 256 << 10 };
            let segments = draw(&mut Chance::new(self.seed, "log"), &[1, 1, 1, 4]);
            self.log_bytes_max = segments * u64::from(self.segment_bytes);
        }
        self
    }
}

/// Takes the old levels in turn, so that a short range of seeds has them all.
fn old_level(seed: u64) -> Option<Level> {
    let levels = u64::from(Levels::SPOKEN.oldest.0 - Level::FIRST.0);
    let level = Level(Level::FIRST.0 + (seed / UPGRADE_EVERY % levels) as u32);
    (seed % UPGRADE_EVERY == 5).then_some(level)
}

/// Chooses the enabled faults. A quarter of all runs have none. The rest use a random subset, so
/// that a frequent fault cannot always mask another.
fn faults(rng: &mut Chance, nodes: u64) -> Vec<Fault> {
    if rng.below(4) == 0 {
        return Vec::new();
    }
    let share = 200 + rng.below(600);
    let able: Vec<Fault> =
        Fault::ALL.into_iter().filter(|f| nodes > 1 || !f.needs_peers()).collect();
    let mut drawn: Vec<Fault> = able.iter().copied().filter(|_| rng.happens(share)).collect();
    if drawn.is_empty() {
        drawn.push(able[rng.below(able.len() as u64) as usize]);
    }
    // The simulated network cannot both hold back packets and drop those of one direction.
    if drawn.contains(&Fault::Hold) || drawn.contains(&Fault::Starve) {
        drawn.retain(|fault| *fault != Fault::OneWay);
    }
    // One wrong clock must have no effect at all, which cannot be checked while others are wrong.
    if drawn.contains(&Fault::Clock) {
        drawn.retain(|fault| *fault != Fault::ClocksTogether);
    }
    drawn
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_gives_the_same_plan_again_and_seeds_differ() {
        let plans: Vec<Plan> = (0..400).map(Plan::of).collect();
        assert_eq!(plans, (0..400).map(Plan::of).collect::<Vec<_>>());
        let calm = plans.iter().filter(|plan| plan.faults.is_empty()).count();
        assert!((60..140).contains(&calm), "a quarter has no faults: {calm}");
        let drawn: BTreeSet<Fault> = plans.iter().flat_map(|plan| plan.faults.clone()).collect();
        assert_eq!(drawn, Fault::ALL.into_iter().chain([Fault::Rewind]).collect());
        let drawn: BTreeSet<_> = plans.iter().flat_map(|plan| &plan.incidents).collect();
        assert_eq!(drawn, Incident::value_variants().iter().collect());
        let levels: BTreeSet<u32> =
            plans.iter().filter_map(|plan| Some(plan.old_level?.0)).collect();
        assert_eq!(levels, (1..8).collect());
        let shapes: BTreeSet<u64> = plans.iter().map(|plan| plan.nodes).collect();
        assert_eq!(shapes, BTreeSet::from([1, 3, 5]));
    }

    #[test]
    fn the_configuration_of_a_node_is_valid() {
        for plan in (0..400).map(Plan::of) {
            assert!(plan.heartbeat_ms * 5 <= plan.election_ms);
            assert!(plan.log_bytes_max >= u64::from(plan.segment_bytes));
        }
    }
}
