//! Repairs a shard whose replicas are lost, too few, on a draining node or in the same zone.

use std::collections::BTreeSet;

use platbook_protocol::map::{Replica, Shard};
use platbook_protocol::planted::repair::RepairBug;

use crate::change::{Change, PlannedChange, Reason};
use crate::measures::Presence;
use crate::model::Model;

/// The smallest even replica count that is reduced by one.
const EVEN_MIN: usize = 4;

/// The change that a shard needs now, if any.
pub(crate) fn due(model: &Model<'_>, shard: &Shard) -> Option<PlannedChange> {
    match model.is_changing(shard) {
        true => stuck(model, shard),
        false => lost(model, shard)
            .or_else(|| too_few(model, shard))
            .or_else(|| draining(model, shard))
            .or_else(|| even(model, shard))
            .or_else(|| shared_zone(model, shard)),
    }
}

fn change(shard: &Shard, from: Option<&Replica>, to: Option<platbook_protocol::NodeId>) -> Change {
    Change::Move { shard: shard.id, from: from.map(|replica| replica.id), to }
}

/// Replaces an incoming replica whose target node is lost or no longer usable.
fn stuck(model: &Model<'_>, shard: &Shard) -> Option<PlannedChange> {
    let coming = &model.map.transitions.coming;
    let lost = model.staying(shard).find(|replica| {
        coming.contains(&replica.id) && (model.is_lost(replica) || !model.is_usable(replica.node))
    })?;
    if RepairBug::RebuildStuck.is_planted_for_test() {
        let change = change(shard, Some(lost), Some(model.target(shard, Some(lost.id))?));
        return Some(PlannedChange { change, reason: loss(model, lost) });
    }
    replace(model, shard, lost)
}

fn loss(model: &Model<'_>, lost: &Replica) -> Reason {
    let node = model.node(lost.node);
    match node.is_some_and(|node| node.presence == Presence::Gone) {
        true => Reason::NodeGone(lost.node),
        false if model.is_lost(lost) => Reason::DiskLost(lost.node),
        false => Reason::Draining(lost.node),
    }
}

fn lost(model: &Model<'_>, shard: &Shard) -> Option<PlannedChange> {
    let lost = model.staying(shard).find(|replica| model.is_lost(replica))?;
    replace(model, shard, lost)
}

/// Replaces a replica, on the same node if only the disk was lost. A cluster of three nodes has no
/// other place for it.
fn replace(model: &Model<'_>, shard: &Shard, lost: &Replica) -> Option<PlannedChange> {
    let own = Some(lost.node)
        .filter(|node| model.staying(shard).count() > 1 && model.can_receive(*node, shard.id));
    let to = own.or_else(|| model.target(shard, Some(lost.id)))?;
    let reason = loss(model, lost);
    Some(PlannedChange { change: change(shard, Some(lost), Some(to)), reason })
}

fn too_few(model: &Model<'_>, shard: &Shard) -> Option<PlannedChange> {
    let wanted = model.wanted(shard.id);
    if model.staying(shard).count() >= wanted {
        return None;
    }
    let to = model.target(shard, None)?;
    let change = change(shard, None, Some(to));
    Some(PlannedChange { change, reason: Reason::TooFew { wanted } })
}

fn draining(model: &Model<'_>, shard: &Shard) -> Option<PlannedChange> {
    let draining = &model.map.transitions.draining;
    let replica = model.staying(shard).find(|replica| draining.contains(&replica.node))?;
    let reason = Reason::Draining(replica.node);
    if let Some(to) = model.target(shard, Some(replica.id)) {
        return Some(PlannedChange { change: change(shard, Some(replica), Some(to)), reason });
    }
    let can_do_without = shard.replicas.len() > model.wanted(shard.id).max(EVEN_MIN - 1);
    can_do_without.then(|| PlannedChange { change: change(shard, Some(replica), None), reason })
}

fn even(model: &Model<'_>, shard: &Shard) -> Option<PlannedChange> {
    let count = shard.replicas.len();
    if count < EVEN_MIN || count % 2 == 1 || count <= model.wanted(shard.id) {
        return None;
    }
    let rated = |replica: &&Replica| {
        let (zone, load) = (model.zone(replica.node), model.utilisation(replica.node));
        (model.staying(shard).filter(|other| model.zone(other.node) == zone).count(), load)
    };
    let rate = |a: &&Replica, b: &&Replica| {
        let (a, b) = (rated(a), rated(b));
        a.0.cmp(&b.0).then(a.1.total_cmp(&b.1))
    };
    let spare = model.staying(shard).max_by(rate)?;
    Some(PlannedChange { change: change(shard, Some(spare), None), reason: Reason::Even })
}

fn shared_zone(model: &Model<'_>, shard: &Shard) -> Option<PlannedChange> {
    let zone = |replica: &Replica| model.zone(replica.node);
    let used: BTreeSet<&str> = model.staying(shard).map(zone).collect();
    if used.len() >= model.usable_zones().min(shard.replicas.len()) {
        return None;
    }
    let count = |wanted: &str| model.staying(shard).filter(|r| zone(r) == wanted).count();
    let shared = |replica: &&Replica| !zone(replica).is_empty() && count(zone(replica)) > 1;
    let load = |replica: &&Replica| model.utilisation(replica.node);
    let replica = model.staying(shard).filter(shared).max_by(|a, b| load(a).total_cmp(&load(b)))?;
    let to = model.target(shard, Some(replica.id))?;
    let reason = Reason::SharedZone(zone(replica).to_string());
    (count(model.zone(to)) == 0 && !model.zone(to).is_empty())
        .then(|| PlannedChange { change: change(shard, Some(replica), Some(to)), reason })
}
