//! Accesses groups in the system shard and verifies their sealed tokens.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use platbook_protocol::group::calls::{ReadGroups, RequestGroup};
use platbook_protocol::group::owner::{Access, GroupAction, GroupRequest, Requester};
use platbook_protocol::group::roster::{CHANGE_BYTES_MAX, GROUPS_MAX};
use platbook_protocol::group::seal::Sealed;
use platbook_protocol::group::{ConsumerGroup, GroupOutcome};
use platbook_protocol::problem::Code;
use platbook_protocol::token::Token;
use platbook_protocol::{Seq, ShardId, codec};
use tokio::time::Instant;

use super::access::refusal;
use crate::error::Failure;
use crate::nodes::{Leaders, PossibleEffect};
use crate::problem::ApiError;

/// Maximum number of cached acknowledgements.
const ACKNOWLEDGED_MAX: usize = 10_000;

/// An acknowledged change, as group name, generation, shard and sequence number.
pub(crate) type AcknowledgedChange = (String, u64, ShardId, Seq);

/// The parts of a group that an acknowledgement is checked against.
#[derive(Clone)]
struct Sealer {
    /// A group that is recreated has a new secret.
    secret: [u8; 32],
    owner: Option<String>,
    /// A new owner starts a generation, so `owner` is not valid for tokens of a later one.
    generation: u64,
}

/// Reads and changes groups.
pub(crate) struct Registry {
    leaders: Leaders,
    /// Cached by group name, so that acknowledgements do not involve the system shard.
    sealers: Mutex<HashMap<String, Sealer>>,
    /// Split points that are known to be acknowledged.
    acknowledged: Mutex<HashSet<AcknowledgedChange>>,
}

impl Registry {
    pub(crate) fn new(leaders: Leaders) -> Registry {
        Registry { leaders, sealers: Mutex::default(), acknowledged: Mutex::default() }
    }

    /// Applies an action to a group, or fails if the requester lacks access. All actions are
    /// idempotent.
    pub(crate) async fn change(
        &self,
        name: &str,
        requester: &Requester,
        action: GroupAction,
        deadline: Instant,
    ) -> Result<GroupOutcome, ApiError> {
        let access = action.access();
        if let GroupAction::Change(change) | GroupAction::Restart(change) = &action {
            let bytes = codec::encode(change).len();
            if bytes > CHANGE_BYTES_MAX {
                let detail = format!(
                    "group {name} is too large: {bytes} bytes, the limit is {CHANGE_BYTES_MAX}"
                );
                return Err(ApiError::new(Code::BadGroup, detail));
            }
        }
        let request = GroupRequest { requester: requester.clone(), action };
        let encode = |deadline_ms| {
            let request = request.clone();
            codec::encode(&RequestGroup { deadline_ms, name: name.to_string(), request }).into()
        };
        let effect = PossibleEffect::default();
        let changed =
            self.leaders.write(ShardId::SYSTEM, "request-group", deadline, &effect, encode);
        let outcome: GroupOutcome = changed.await?;
        match outcome {
            GroupOutcome::Taken(group) if !requester.may(access, group.owner()) => {
                Err(refusal(name, group.owner(), requester, access))
            }
            outcome => Ok(outcome),
        }
    }

    /// Changes a group that must exist.
    pub(crate) async fn change_present(
        &self,
        name: &str,
        requester: &Requester,
        action: GroupAction,
        deadline: Instant,
    ) -> Result<ConsumerGroup, ApiError> {
        match self.change(name, requester, action, deadline).await? {
            GroupOutcome::Stands(group) => Ok(*group),
            GroupOutcome::Missing | GroupOutcome::Gone => Err(missing(name)),
            GroupOutcome::Full => Err(ApiError::new(
                Code::GroupFull,
                format!("group {name} has reached its member limit"),
            )),
            GroupOutcome::Taken(_) => {
                Err(ApiError::new(Code::GroupExists, format!("group {name} already exists")))
            }
        }
    }

    /// Reads all groups, or only this one.
    pub(crate) async fn read(
        &self,
        name: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<(String, ConsumerGroup)>, Failure> {
        let encode = |deadline_ms| {
            codec::encode(&ReadGroups { deadline_ms, name: name.map(str::to_string) }).into()
        };
        self.leaders.read(ShardId::SYSTEM, "groups", deadline, encode).await
    }

    /// Reads one group.
    pub(crate) async fn get(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<ConsumerGroup, ApiError> {
        let found = self.read(Some(name), deadline).await?.pop();
        found.map(|(_, group)| group).ok_or_else(|| missing(name))
    }

    /// Decodes a sealed token that was issued to this group. If `member` is given, it must be
    /// allowed to consume the group.
    pub(crate) async fn unseal<'a>(
        &self,
        name: &str,
        text: &'a str,
        member: Option<&Requester>,
        deadline: Instant,
    ) -> Result<Sealed<'a>, ApiError> {
        let not_issued = || {
            let detail = format!("this position was not issued to group {name}");
            ApiError::new(Code::AckPastDelivery, detail)
        };
        let sealed = Sealed::parse(text).map_err(|error| match Token::decode(text) {
            Ok(_) => not_issued(),
            Err(_) => ApiError::new(error.code(), error.to_string()),
        })?;
        let denied = |owner: Option<&str>| member.filter(|one| !one.may(Access::Consume, owner));
        let known = self.sealers().get(name).cloned();
        if known.is_some_and(|known| {
            sealed.is_of(&known.secret)
                && sealed.generation <= known.generation
                && denied(known.owner.as_deref()).is_none()
        }) {
            return Ok(sealed);
        }
        let group = self.get(name, deadline).await?;
        let secret = group.secret;
        let owner = group.owner().map(str::to_string);
        self.keep(name, Sealer { secret, owner, generation: group.generation });
        if let Some(member) = denied(group.owner()) {
            return Err(refusal(name, group.owner(), member, Access::Consume));
        }
        sealed.is_of(&secret).then_some(sealed).ok_or_else(not_issued)
    }

    /// Whether a group, in this generation, is known to have acknowledged a change of a shard.
    pub(crate) fn has_acknowledged(&self, change: &AcknowledgedChange) -> bool {
        self.acknowledged().contains(change)
    }

    /// Records that a change has been acknowledged.
    pub(crate) fn note_acknowledged(&self, change: AcknowledgedChange) {
        let mut acknowledged = self.acknowledged();
        if acknowledged.len() >= ACKNOWLEDGED_MAX {
            // Most entries belong to old generations, and the rest are repopulated on demand.
            acknowledged.clear();
        }
        acknowledged.insert(change);
    }

    fn acknowledged(&self) -> MutexGuard<'_, HashSet<AcknowledgedChange>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn keep(&self, name: &str, sealer: Sealer) {
        let mut sealers = self.sealers();
        if sealers.len() >= GROUPS_MAX {
            // Many of them belong to deleted groups; the others are read again.
            sealers.clear();
        }
        sealers.insert(name.to_string(), sealer);
    }

    fn sealers(&self) -> MutexGuard<'_, HashMap<String, Sealer>> {
        self.sealers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn missing(name: &str) -> ApiError {
    ApiError::new(Code::GroupNotFound, format!("group {name} does not exist"))
}
