//! Words the facts about a listing. The register has already decided, so nothing here does.

use platbook_listing::{HiddenReason, Visibility};
use platbook_protocol::register::{SuspectReason, Version};
use platbook_protocol::rpc::lookup::Winners;
use platbook_protocol::{TimeMs, Zip};

use super::{Facts, NamedFlag, Quarantine, Readable, Rejected};

/// Returns the explanation, starting with its conclusion.
pub(super) fn all(facts: &Facts) -> Vec<String> {
    let winners = &facts.winners;
    let mut out = vec![conclusion(facts)];
    out.extend(winners.suspect.map(|(why, noticed)| {
        format!("It has been a suspect since {}: {}.", time(noticed), suspicion(why))
    }));
    out.extend(incomplete_write(facts));
    out.extend(winners.upsert.map(|upsert| update(upsert.version, facts.is_sequenced)));
    out.extend(winners.delete.map(|sent| delete(sent, facts.is_sequenced)));
    out.extend(ruling(winners, facts.is_sequenced).map(String::from));
    if let Some(readable) = &facts.readable {
        out.push(visibility(readable));
        out.extend(flag(readable));
        out.push(offer(readable));
    }
    out.extend(quarantine(&facts.quarantine));
    out
}

fn time(time: TimeMs) -> String {
    let instant = i64::try_from(time.0).ok().map(jiff::Timestamp::from_millisecond);
    match instant {
        Some(Ok(instant)) => instant.to_string(),
        _ => format!("Unix time {time} ms"),
    }
}

fn conclusion(facts: &Facts) -> String {
    let state = match (&facts.readable, &facts.winners) {
        (Some(Readable { zip: Zip::Unknown, revision, .. }), _) => {
            format!("live at revision {revision}, but has no valid ZIP")
        }
        (Some(Readable { zip, revision, .. }), _) => {
            format!("live in ZIP {zip} at revision {revision}")
        }
        (None, Winners { alive: true, .. }) => "accepted, but cannot be read yet".into(),
        (None, Winners { delete: Some(_), .. }) => "deleted".into(),
        (None, _) if facts.quarantine.count > 0 => {
            "quarantined: the store has only rejected messages for it".into()
        }
        (None, _) => "unknown: no message with exactly this ID was applied, or it was deleted so \
                      long ago that its tombstone has expired"
            .into(),
    };
    format!("Listing {} is {state}.", facts.id)
}

fn suspicion(why: SuspectReason) -> &'static str {
    match why {
        SuspectReason::ModifiedBeforeDelete => {
            "an update was sent after a delete but modified before it, so it may be either a \
             relisting or an old message"
        }
        SuspectReason::ModifiedAhead => {
            "a message had a send or modification time in the future, so later ones may have been \
             ignored or refused"
        }
        SuspectReason::HalfWritten => "a sender stopped during a write, and must send it again",
        SuspectReason::PartialRecord => {
            "an update lacked many fields or the opt-out of an older one, so it may have held only \
             the changed fields"
        }
        SuspectReason::KeyConflict => {
            "two updates described different homes, so two sources may be using the same keys"
        }
        SuspectReason::Diverged => {
            "damaged or restored disks left it in a state that may be wrong, so send it again"
        }
        SuspectReason::Outranked => {
            "an update was sent after a delete, but lost to one that was modified later and sent \
             before the delete"
        }
    }
}

fn incomplete_write(facts: &Facts) -> Option<String> {
    let decided = facts.winners.revision.filter(|_| facts.winners.alive)?;
    let is_written = facts.readable.as_ref().is_some_and(|row| row.revision >= decided);
    (!is_written).then(|| format!("The write of revision {decided} is incomplete."))
}

fn update(version: Version, is_sequenced: bool) -> String {
    if is_sequenced {
        return format!("The newest update has sequence number {}.", version.sent);
    }
    let sent = format!("sent at {}", time(version.sent));
    let modified = time(version.modified);
    if version.modified == version.sent {
        format!("The newest update was {sent}, which also counts as its modification time.")
    } else if version.zoneless {
        let local = modified.trim_end_matches('Z');
        format!("The newest update was modified at {local} (provider's clock, no zone) and {sent}.")
    } else {
        format!("The newest update was modified at {modified} (provider's clock) and {sent}.")
    }
}

fn delete(sent: TimeMs, is_sequenced: bool) -> String {
    if is_sequenced {
        return format!("The newest delete has sequence number {sent}.");
    }
    format!("The newest delete was sent at {}.", time(sent))
}

fn ruling(winners: &Winners, is_sequenced: bool) -> Option<&'static str> {
    let sent = winners.upsert.map(|upsert| upsert.version.sent);
    Some(match (sent, winners.delete) {
        (None, None) => return None,
        (None, Some(_)) => "The delete won because the store has no update.",
        (Some(sent), Some(deleted)) if sent == deleted => {
            "The delete won because deletes win ties."
        }
        _ if is_sequenced && winners.alive => "The update won because its number is the highest.",
        _ if is_sequenced => "The delete won because its number is the highest.",
        (Some(_), None) => {
            "That update won: there is no delete, and updates that were modified earlier are \
             ignored even if they arrive later."
        }
        _ if winners.alive => "The update won because it was sent after the delete.",
        (Some(sent), Some(deleted)) if sent < deleted => {
            "The delete won because it was sent after the update."
        }
        _ => {
            "The delete won because the update was modified before it. To relist, send an update \
             with a current modification time."
        }
    })
}

fn visibility(listing: &Readable) -> String {
    let shown = match listing.visibility {
        Visibility::Public => "It is public",
        Visibility::AddressWithheld => {
            "It is public without its address, which the seller withheld"
        }
        Visibility::Hidden(reason) => {
            return format!("It is hidden from the public because {}.", hidden(reason));
        }
    };
    if listing.allows_valuation {
        return format!("{shown}.");
    }
    format!("{shown}, but no valuation may be shown (InternetAutomatedValuationDisplayYN).")
}

fn flag(listing: &Readable) -> Option<String> {
    let NamedFlag { pointer, value } = listing.flag.as_ref()?;
    if listing.visibility != Visibility::Hidden(HiddenReason::UnmappedFlag) {
        return Some(format!(
            "The column {pointer:?}, which is {value}, is read as a display flag."
        ));
    }
    Some(format!(
        "The column is {pointer:?}, and its value is {value}. Map or ignore it under [display] in \
         the source's --mapping file, and send the listing again."
    ))
}

fn hidden(reason: HiddenReason) -> &'static str {
    match reason {
        HiddenReason::OptOut => {
            "the seller opted out (InternetEntireListingDisplayYN, IDXOptOutYN, or a column that \
             the catalog or the mapping reads as one of them)"
        }
        HiddenReason::Revoked => "the provider revoked it (MlgCanView)",
        HiddenReason::NotLicensed => {
            "it is not licensed for IDX display (a private status, or a field such as MlgCanUse or \
             IDXParticipationYN in any spelling)"
        }
        HiddenReason::Draft => "its status marks it as a draft",
        HiddenReason::Deleted => "its status marks it as entered in error",
        HiddenReason::Unreadable => "its body or a display permission cannot be interpreted",
        HiddenReason::UnmappedFlag => "a column that is not mapped may be the seller's opt-out",
        other => other.name(),
    }
}

fn offer(listing: &Readable) -> String {
    let name = listing.status_name.as_deref().unwrap_or_default();
    match listing.status {
        Some(status) if !status.is_on_market() => {
            format!("It is not an offer because its status is {name}.")
        }
        Some(_) if matches!(listing.visibility, Visibility::Hidden(_)) => {
            format!("It would otherwise be shown as an offer, because its status is {name}.")
        }
        Some(_) => format!("It is an offer because its status is {name}."),
        None if name == platbook_listing::OFF_THE_MARKET => {
            "It is not an offer because it was absent from an export, and has been taken off the \
             market. It returns with the next file that has it."
                .into()
        }
        None if name.is_empty() => {
            "It is not an offer because it has no usable status, and none could be inferred.".into()
        }
        None => format!("It is not an offer because its status {name:?} is not recognized."),
    }
}

fn quarantine(found: &Quarantine) -> Vec<String> {
    let describe = |Rejected { message_id, code, detail, sent }: &Rejected| {
        let sent = time(*sent);
        format!("Message {message_id}, sent at {sent}, is in quarantine ({code}: {detail}).")
    };
    let mut out: Vec<String> = found.newest.iter().map(describe).collect();
    if found.count > out.len() {
        out.push(format!("These are the newest of its {} quarantined messages.", found.count));
    }
    if !found.is_complete {
        let partial = "The quarantine was searched only in part: a shard is unavailable, or the \
                       deadline is too short.";
        out.push(partial.into());
    }
    out
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Revision;

    use super::*;

    #[test]
    fn a_half_written_listing_and_a_partial_search_are_reported() {
        let suspect = Some((SuspectReason::HalfWritten, TimeMs(1_000)));
        let revision = Some(Revision(7));
        let facts = Facts {
            id: "A".parse().expect("an ID"),
            is_sequenced: false,
            winners: Winners { alive: true, revision, suspect, ..Winners::default() },
            readable: None,
            quarantine: Quarantine::default(),
        };
        let said = all(&facts);
        assert_eq!(facts.state(), "suspect");
        assert_eq!(said[0], "Listing A is accepted, but cannot be read yet.");
        assert!(said[1].contains("since 1970-01-01T00:00:01Z: a sender stopped"), "{said:?}");
        assert_eq!(said[2], "The write of revision 7 is incomplete.");
        assert!(said[3].contains("searched only in part"), "{said:?}");
    }
}
