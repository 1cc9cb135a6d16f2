//! The kinds of items that are batched: proposals, ids, rows.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex, PoisonError};

use bincode::Decode;
use bytes::Bytes;
use platbook_protocol::command::{Outcome, Response};
use platbook_protocol::coordination::Verdict;
use platbook_protocol::history::calls::ProposeNamed;
use platbook_protocol::op::{BATCH_BYTES_MAX, BATCH_OPS_MAX};
use platbook_protocol::read_by_id::ListingView;
use platbook_protocol::register::{Admitted, Decision};
use platbook_protocol::rpc::{
    Consistency, Propose, ReadRegisters, ReadRows, RegisterView, RowView,
};
use platbook_protocol::{ListingId, ShardId, Zip, codec};

use super::batcher::{Call, Kind};
use super::fair_queue::BatchLimits;
use crate::dictionaries::Dictionaries;
use crate::error::Failure;
use crate::metrics::{BatchMetrics, Metrics};
use crate::nodes::Leaders;
use crate::read_priority::ReadPriority;

/// Maximum number of items taken from one request per turn.
const TURN_ITEMS_MAX: usize = 32;
/// The reason reported when a conditional write has an unknown outcome.
pub(crate) const LOST: &str = "the response to the first attempt was lost";
/// Bytes after which a request's turn ends.
const TURN_BYTES: usize = 64 << 10;
/// Maximum number of bodies per call, chosen so that 1 MiB bodies fit in one response.
const BODIES_MAX: usize = 32;

/// Operations to apply. An item is one encoded operation of an
/// [`OpList`](platbook_protocol::op::OpList): length and bytes.
pub(crate) struct Proposals {
    /// Pauses bulk writes for large reads.
    pub(crate) priority: ReadPriority,
    /// The leaders to call.
    pub(crate) leaders: Leaders,
    /// The dictionaries with which the frames were compressed.
    pub(crate) dictionaries: Arc<Dictionaries>,
}

/// The result of a proposed operation.
#[derive(Clone, Debug)]
pub(crate) struct ProposalOutcome {
    /// The outcome of the last attempt.
    pub(crate) outcome: Outcome,
    /// Whether an earlier attempt received no response and may have been applied too.
    pub(crate) is_lost: bool,
}

impl Kind for Proposals {
    type Item = Bytes;
    type Output = ProposalOutcome;
    const LIMITS: BatchLimits = BatchLimits {
        items_max: BATCH_OPS_MAX,
        bytes_max: BATCH_BYTES_MAX,
        turn_items_max: TURN_ITEMS_MAX,
        turn_bytes: TURN_BYTES,
    };
    // A second call hides the network latency between zones. On a single machine, a limit of one
    // gives up to 7% higher write throughput.
    const IN_FLIGHT_MAX: usize = 2;

    async fn yield_to_reads(&self) {
        self.priority.yield_to_reads().await;
    }

    fn bytes(item: &Bytes) -> usize {
        item.len()
    }

    async fn ask(
        &self,
        items: Vec<Bytes>,
        call: Call<'_>,
    ) -> Result<Vec<ProposalOutcome>, Failure> {
        let Call { shard, deadline, effect, is_waiting } = call;
        // The indices of the items in the last attempt.
        let carried = Mutex::new(Vec::new());
        let encode = |deadline_ms| {
            let places: Vec<usize> = (0..items.len()).filter(|at| is_waiting(*at)).collect();
            let ops = places.iter().map(|at| items[*at].as_ref()).collect::<Vec<_>>().concat();
            let count = places.len() as u32;
            *carried.lock().unwrap_or_else(PoisonError::into_inner) = places;
            let propose = Propose { shard, deadline_ms, count, ops: &ops };
            codec::encode(&ProposeNamed { dictionaries: self.dictionaries.names(), propose }).into()
        };
        let proposed: Option<Response> =
            self.leaders.write(shard, "propose-named", deadline, effect, encode).await?;
        let Some(proposed) = proposed else {
            // Sending the same frames again cannot help, whereas the client's retry has new ones.
            let reason = "the cluster does not have this router's compression dictionary".into();
            return Err(if effect.is_lost() {
                Failure::Unknown { shard, reason }
            } else {
                Failure::Unavailable { shard, reason }
            });
        };
        let carried = carried.into_inner().unwrap_or_else(PoisonError::into_inner);
        let outcomes = proposed.into_outcomes(carried.iter().map(|at| &items[*at][..]));
        if outcomes.contains(&Outcome::WrongShard) {
            self.leaders.cluster_view().mark_outdated();
        }
        let outcomes = in_places(carried, outcomes, items.len()).into_iter();
        Ok(outcomes.map(|outcome| ProposalOutcome { outcome, is_lost: false }).collect())
    }

    /// Reports a failed precondition as unknown after a lost response, because the first attempt
    /// may have succeeded and then been overwritten.
    fn conclude(
        response: ProposalOutcome,
        shard: ShardId,
        is_lost: bool,
    ) -> Result<ProposalOutcome, Failure> {
        let is_refused = matches!(
            &response.outcome,
            Outcome::Admitted(Admitted { decision: Decision::PreconditionFailed { .. }, .. })
                | Outcome::Delivered { verdict: Verdict::PreconditionFailed { .. }, .. }
                | Outcome::Protected { .. }
        );
        match (is_lost && is_refused, &response.outcome) {
            (true, _) => Err(Failure::Unknown { shard, reason: LOST.into() }),
            (false, Outcome::WrongShard) => Err(Failure::Split { shard, is_lost }),
            (false, _) => Ok(ProposalOutcome { is_lost, ..response }),
        }
    }

    fn metrics(metrics: &Metrics) -> &BatchMetrics {
        &metrics.proposals
    }
}

/// Puts the outcomes of an attempt at the indices of its items. The other indices are not read.
fn in_places(carried: Vec<usize>, outcomes: Vec<Outcome>, count: usize) -> Vec<Outcome> {
    if carried.len() == count || carried.len() != outcomes.len() {
        // Either every item was sent, or the counts differ and the batcher reports the mismatch.
        return outcomes;
    }
    let mut placed = vec![Outcome::Noted; count];
    for (place, outcome) in carried.into_iter().zip(outcomes) {
        placed[place] = outcome;
    }
    placed
}

/// The response type of a lookup by listing ID.
pub(crate) trait AnswerById: Decode<()> + Send + 'static {
    /// The RPC name.
    const CALL: &str;
    /// Maximum number of IDs per call.
    const IDS_MAX: usize;

    /// The metrics of the call.
    fn metrics(metrics: &Metrics) -> &BatchMetrics;
}

impl AnswerById for Option<RegisterView> {
    const CALL: &str = "registers";
    const IDS_MAX: usize = BATCH_OPS_MAX;

    fn metrics(metrics: &Metrics) -> &BatchMetrics {
        &metrics.registers
    }
}

impl AnswerById for ListingView {
    const CALL: &str = "listings";
    const IDS_MAX: usize = BODIES_MAX;

    fn metrics(metrics: &Metrics) -> &BatchMetrics {
        &metrics.listings
    }
}

/// Batched lookups by listing ID.
pub(crate) struct Ids<A> {
    /// The leaders to call.
    pub(crate) leaders: Leaders,
    /// The read consistency level.
    pub(crate) consistency: Consistency,
    /// The response type.
    pub(crate) response: PhantomData<fn() -> A>,
}

impl<A: AnswerById> Kind for Ids<A> {
    type Item = ListingId;
    type Output = A;
    const LIMITS: BatchLimits = BatchLimits {
        items_max: A::IDS_MAX,
        bytes_max: BATCH_BYTES_MAX,
        turn_items_max: TURN_ITEMS_MAX,
        turn_bytes: TURN_BYTES,
    };
    // More calls would be smaller, and a call costs more CPU time than a lookup.
    const IN_FLIGHT_MAX: usize = 2;

    fn may_send_directly(&self, shard: ShardId, is_alone: bool) -> bool {
        is_alone || self.leaders.is_local(shard)
    }

    fn bytes(item: &ListingId) -> usize {
        item.as_str().len()
    }

    async fn ask(
        &self,
        items: Vec<ListingId>,
        Call { shard, deadline, .. }: Call<'_>,
    ) -> Result<Vec<A>, Failure> {
        let encode = |deadline_ms| {
            let ids = items.iter().map(ListingId::as_str).collect();
            let consistency = self.consistency;
            codec::encode(&ReadRegisters { shard, deadline_ms, consistency, ids }).into()
        };
        self.leaders.read(shard, A::CALL, deadline, encode).await
    }

    fn metrics(metrics: &Metrics) -> &BatchMetrics {
        A::metrics(metrics)
    }
}

/// Batched row reads, which include the frames if `WITH_BODIES` is set.
pub(crate) struct Rows<const WITH_BODIES: bool> {
    /// The leaders to call.
    pub(crate) leaders: Leaders,
    /// The read consistency level.
    pub(crate) consistency: Consistency,
}

impl<const WITH_BODIES: bool> Kind for Rows<WITH_BODIES> {
    type Item = (Zip, ListingId);
    type Output = Option<RowView>;
    const LIMITS: BatchLimits = BatchLimits {
        items_max: if WITH_BODIES { BODIES_MAX } else { BATCH_OPS_MAX },
        bytes_max: BATCH_BYTES_MAX,
        turn_items_max: TURN_ITEMS_MAX,
        turn_bytes: TURN_BYTES,
    };
    const IN_FLIGHT_MAX: usize = 4;

    fn may_send_directly(&self, shard: ShardId, is_alone: bool) -> bool {
        WITH_BODIES && (is_alone || self.leaders.is_local(shard))
    }

    fn bytes(item: &(Zip, ListingId)) -> usize {
        item.1.as_str().len()
    }

    async fn ask(
        &self,
        items: Vec<(Zip, ListingId)>,
        Call { shard, deadline, .. }: Call<'_>,
    ) -> Result<Vec<Option<RowView>>, Failure> {
        let encode = |deadline_ms| {
            let rows = items.iter().map(|(zip, id)| (*zip, id.as_str())).collect();
            let consistency = self.consistency;
            let with_bodies = WITH_BODIES;
            codec::encode(&ReadRows { shard, deadline_ms, consistency, with_bodies, rows }).into()
        };
        self.leaders.read(shard, "rows", deadline, encode).await
    }

    fn metrics(metrics: &Metrics) -> &BatchMetrics {
        &metrics.rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_at_the_indices_of_their_items() {
        let (erased, noted) = (Outcome::Erased, Outcome::Noted);
        let placed = in_places(vec![2], vec![erased.clone()], 3);
        assert_eq!(placed, [noted.clone(), noted, erased.clone()]);
        assert_eq!(in_places(vec![0], vec![erased.clone()], 1).len(), 1);
        assert_eq!(
            in_places(vec![0, 1], vec![erased], 3).len(),
            1,
            "a count mismatch is preserved"
        );
    }
}
