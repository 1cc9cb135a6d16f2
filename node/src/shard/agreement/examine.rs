//! Examines listings on the leader of their registers, and repairs those whose rows differ.
//!
//! A register is read before and after its rows. If it has not changed, no write can explain a row
//! that contradicts it. The repair is conditional on that same state, and the sweeper's usual steps
//! complete it, so it may be interrupted at any point.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platbook_engine::error::StoreError;
use platbook_engine::store::Expectation;
use platbook_protocol::agreement::Tenure;
use platbook_protocol::agreement::calls::{Difference, Doubted, Realignment, Remedy};
use platbook_protocol::agreement::realign::Evidence;
use platbook_protocol::op::BATCH_BYTES_MAX;
use platbook_protocol::register::Context;
use platbook_protocol::repair::Repair;
use platbook_protocol::row::Row;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{Revision, Slot, TimeMs, Zip};
use tokio::time::Instant;
use tracing::warn;

use crate::shard::Shard;
use crate::shard::sweeper::abandoned;

/// The pause before listings that were being written are examined again.
const PAUSE: Duration = Duration::from_millis(20);
/// A decision of this age may lack its row, even if no check of it is pending in this shard. After
/// a split, the parent has the pending checks.
const IN_FLIGHT_MS: u64 = 5_000;

/// A listing under examination.
#[derive(Default)]
struct Case {
    /// The ZIPs in which the caller has seen rows.
    zips: BTreeSet<Zip>,
    deleted_at: Option<TimeMs>,
    /// What has been done so far.
    remedy: Option<Remedy>,
}

type Cases = BTreeMap<String, Case>;

/// One reading of the registers.
struct Registers {
    expected: Vec<Expectation>,
    tenures: Vec<Tenure>,
    /// The lowest revision whose row the leader has yet to check, if any.
    unconfirmed: Option<Revision>,
}

/// The result of examining a listing once.
enum Finding {
    Agrees,
    /// A write or a repair is under way.
    Changing,
    /// The register's own row was never written, or is gone.
    Missing(Revision),
    /// The repair, and the row whose body it needs.
    Differs(Realignment, Remedy, Option<Zip>),
}

impl Shard {
    /// Returns the listings that differed, once they are repaired unless `is_dry_run`.
    pub(crate) async fn realign(
        &self,
        listings: Vec<Doubted>,
        is_dry_run: bool,
        deadline: Instant,
    ) -> Result<Vec<Difference>, RpcError> {
        let mut cases = Cases::new();
        for Doubted { id, zip, deleted_at } in listings {
            let case = cases.entry(id).or_default();
            case.zips.extend(zip);
            case.deleted_at = case.deleted_at.max(deleted_at);
        }
        let mut differences = Vec::new();
        loop {
            let findings = self.examine(&cases, deadline).await?;
            let mut repairs = Vec::new();
            for ((id, mut case), finding) in std::mem::take(&mut cases).into_iter().zip(findings) {
                let is_closed = match finding {
                    Finding::Agrees => true,
                    Finding::Changing => false,
                    Finding::Missing(revision) => {
                        case.remedy = Some(Remedy::Suspect);
                        repairs.push((Repair::HalfWritten { id: id.clone(), revision }, None));
                        is_dry_run
                    }
                    Finding::Differs(realignment, remedy, body) => {
                        case.remedy =
                            case.remedy.filter(|was| *was == Remedy::Suspect).or(Some(remedy));
                        repairs.push((Repair::Realign(Box::new(realignment)), body));
                        is_dry_run
                    }
                };
                if is_closed {
                    differences.extend(case.remedy.map(|remedy| Difference { id, remedy }));
                } else {
                    cases.insert(id, case);
                }
            }
            if cases.is_empty() {
                return Ok(differences);
            }
            if Instant::now() + PAUSE >= deadline {
                return Err(self.refusal("the comparison of some listings did not finish in time"));
            }
            if repairs.is_empty() || is_dry_run {
                tokio::time::sleep(PAUSE).await;
            } else {
                warn!(shard = %self.id(), listings = repairs.len(), "rows and registers differ");
                self.propose_repairs(repairs, deadline).await?;
            }
            self.complete_repairs(&cases).await?;
        }
    }

    async fn examine(&self, cases: &Cases, deadline: Instant) -> Result<Vec<Finding>, RpcError> {
        let before = self.read_registers(cases, deadline).await?;
        let zips: Vec<BTreeSet<Zip>> = cases
            .values()
            .zip(&before.expected)
            .map(|(case, one)| &case.zips | &one.zips)
            .collect();
        let mut keys = Vec::new();
        for (id, zips) in cases.keys().zip(&zips) {
            keys.extend(zips.iter().map(|zip| (*zip, id.as_str())));
        }
        let mut rows = self.rows_anywhere(&keys).await?.into_iter();
        let after = self.read_registers(cases, deadline).await?;
        let context = Context {
            clock: self.clock.estimate(),
            skew_ms: self.rules.skew_ms,
            recreate: self.rules.recreate,
            shard_floor: Revision(0),
            register_horizon: TimeMs(0),
        };
        let is_intact = self.store().doubt().reason().is_none();
        let mut findings = Vec::new();
        for (at, (id, case)) in cases.iter().enumerate() {
            let found = zips[at].iter().zip(&mut rows).filter_map(|(zip, row)| Some((*zip, row?)));
            let evidence =
                Evidence { tenures: &after.tenures, is_intact, deleted_at: case.deleted_at };
            let readings = [&before.expected[at], &after.expected[at]];
            let finding = judge(id, readings, found.collect(), evidence, &context);
            findings.push(match finding {
                // The leader's own check of recent decisions reports it, if it stays missing.
                Finding::Missing(revision)
                    if before.unconfirmed.is_some_and(|lowest| lowest <= revision)
                        || context.clock.0.abs_diff(revision.time().0) < IN_FLIGHT_MS =>
                {
                    Finding::Agrees
                }
                Finding::Agrees if case.remedy.is_some() && is_being_completed(readings[1]) => {
                    Finding::Changing
                }
                finding => finding,
            });
        }
        Ok(findings)
    }

    async fn read_registers(
        &self,
        cases: &Cases,
        deadline: Instant,
    ) -> Result<Registers, RpcError> {
        self.barrier(Consistency::Linearizable, deadline).await?;
        let ids: Vec<String> = cases.keys().cloned().collect();
        let read = self.read_store(move |store| {
            let expected = ids.iter().map(|id| store.expectation(id));
            let expected = expected.collect::<Result<_, StoreError>>()?;
            let (oldest, _) = store.unconfirmed(u64::MAX, 1)?.unwrap_or_default();
            let unconfirmed = oldest.iter().map(|one| one.revision).min();
            Ok(Registers { expected, tenures: store.tenures()?, unconfirmed })
        });
        let registers = read.await?;
        let slots = self.store().slots();
        if !cases.keys().all(|id| slots.is_some_and(|slots| slots.contains(Slot::of_id(id)))) {
            return Err(RpcError::Split { shard: self.id() });
        }
        Ok(registers)
    }

    /// Proposes repairs, each with the body of its row in the given ZIP.
    async fn propose_repairs(
        &self,
        repairs: Vec<(Repair, Option<Zip>)>,
        deadline: Instant,
    ) -> Result<(), RpcError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (mut repair, zip) in repairs {
            if let (Repair::Realign(realignment), Some(zip)) = (&mut repair, zip)
                && let Some(view) = self.client.read_body(zip, &realignment.id).await?
                && let Row::Live { digest, .. } = view.row
            {
                bytes += view.summary.len() + view.frame.len();
                realignment.body = Some((digest, view.summary, view.frame));
            }
            batch.push(repair);
            if bytes >= BATCH_BYTES_MAX / 2 {
                self.repair(std::mem::take(&mut batch), deadline).await?;
                bytes = 0;
            }
        }
        if !batch.is_empty() {
            self.repair(batch, deadline).await?;
        }
        Ok(())
    }

    /// Writes and erases the rows of repaired registers, without waiting for the sweeper.
    async fn complete_repairs(&self, cases: &Cases) -> Result<(), RpcError> {
        let repaired = cases.iter().filter(|(_, case)| case.remedy.is_some());
        let mut ids: Vec<String> = repaired.map(|(id, _)| id.clone()).collect();
        while !ids.is_empty() {
            let read = self.read_store(move |store| {
                let (mut page, mut bytes) = (Vec::new(), 0);
                while bytes < BATCH_BYTES_MAX / 2
                    && let Some(id) = ids.pop()
                {
                    let Some((received, one)) = store.unsettled_register(&id)? else { continue };
                    bytes += one.held.as_ref().map_or(0, |it| it.summary.len() + it.frame.len());
                    page.push((received, one));
                }
                Ok((page, ids))
            });
            let (page, rest) = read.await?;
            ids = rest;
            abandoned::finish(self, &self.client, &page).await;
        }
        Ok(())
    }
}

fn is_being_completed(expected: &Expectation) -> bool {
    expected.register.is_unsettled() && !expected.is_half_written
}

/// Judges the rows that were read between two readings of their register.
fn judge(
    id: &str,
    [before, after]: [&Expectation; 2],
    rows: Vec<(Zip, Row)>,
    evidence: Evidence<'_>,
    context: &Context,
) -> Finding {
    let register = &after.register;
    let seen = (register.revision, register.is_unsettled());
    if seen != (before.register.revision, before.register.is_unsettled()) {
        let is_wrong = |(zip, row): &(Zip, Row)| {
            before.register.contradicts(*zip, *row) && register.contradicts(*zip, *row)
        };
        return if rows.iter().any(is_wrong) { Finding::Changing } else { Finding::Agrees };
    }
    if let Some(realigned) = register.clone().realign(&rows, evidence, context) {
        let Evidence { is_intact, deleted_at, .. } = evidence;
        let realignment =
            Realignment { id: id.to_string(), seen, rows, body: None, is_intact, deleted_at };
        return Finding::Differs(realignment, realigned.remedy, realigned.held.map(|(zip, _)| zip));
    }
    let is_own = |(zip, row): &(Zip, Row)| Some(*zip) == register.zip && row.revision() == seen.0;
    let is_accounted_for = !register.alive || register.held || after.is_half_written;
    if is_accounted_for || rows.iter().any(is_own) {
        return Finding::Agrees;
    }
    Finding::Missing(register.revision)
}
