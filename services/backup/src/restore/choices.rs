//! Keeps the sellers' later choices when a restore returns to an earlier time.
//!
//! A seller opts out at 10:00, and the listings are restored as of 09:00. The version of 09:00 is
//! public, so the restore reads the later files too, and adds the opt-out to that version.

use anyhow::Context;
use futures_util::{StreamExt, stream};
use platbook_listing::{Field, HiddenReason, Visibility};
use platbook_parser::outline::for_each_field;
use platbook_protocol::TimeMs;

use super::DOWNLOADS_IN_FLIGHT;
use super::merge::Merger;
use crate::archive::Archive;
use crate::lines::{self, Record};
use crate::name::Name;
use crate::partition::{Partition, Selection};

/// What a seller or a provider has withheld, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Withheld {
    Nothing,
    Address,
    Listing,
}

impl Withheld {
    pub(super) const ALL: [Withheld; 3] = [Withheld::Nothing, Withheld::Address, Withheld::Listing];

    /// Returns `None` for a version that is hidden by accident, or only while it is a draft.
    fn of(body: &str) -> Option<Withheld> {
        match platbook_listing::read(body.as_bytes()).visibility() {
            Visibility::Public => Some(Withheld::Nothing),
            Visibility::AddressWithheld => Some(Withheld::Address),
            Visibility::Hidden(
                HiddenReason::OptOut | HiddenReason::Revoked | HiddenReason::NotLicensed,
            ) => Some(Withheld::Listing),
            Visibility::Hidden(_) => None,
        }
    }

    /// Sets the standard flag in a body that withholds less. Returns whether it has changed.
    pub(super) fn apply(self, body: &mut String) -> bool {
        let flag = match self {
            Withheld::Nothing => return false,
            Withheld::Address => Field::InternetAddressDisplayYN.name(),
            Withheld::Listing => Field::InternetEntireListingDisplayYN.name(),
        };
        if Withheld::of(body) >= Some(self) {
            return false;
        }
        let mut restricted = "{".to_string();
        let parsed = for_each_field(body.as_bytes(), |name, field| {
            if name != flag.as_bytes() {
                restricted += &String::from_utf8_lossy(field);
                restricted.push(',');
            }
        });
        // A body that cannot be read is hidden anyway.
        parsed.map(|()| *body = format!("{restricted}\"{flag}\":false}}")).is_some()
    }
}

/// Passes what each version after `at` withholds to `merger`.
///
/// The partitions may have been split since. Each is read by the process whose `selection` has its
/// first slot.
pub(super) async fn read(
    root: &Archive,
    selection: &Selection<'_>,
    at: TimeMs,
    mut merger: Merger,
) -> anyhow::Result<Merger> {
    let is_own = |partition: &Partition| {
        selection
            .partitions
            .iter()
            .any(|(own, _)| (own.first..=own.last).contains(&partition.first))
    };
    let mut files = Vec::new();
    for partition in root.partitions().await?.into_iter().filter(is_own) {
        let archive = root.partition(partition);
        for series in archive.series_numbers().await? {
            // The files after a missing one restore nothing, but still record opt-outs.
            let names: Vec<Name> = archive.sizes(series).await?.into_keys().collect();
            files.extend(later(&names, at).iter().map(|name| (archive.clone(), *name)));
        }
    }
    let download = |(archive, name): (Archive, Name)| {
        tokio::spawn(async move { (name, archive.read(&name).await) })
    };
    let mut downloads = stream::iter(files).map(download).buffered(DOWNLOADS_IN_FLIGHT);
    while let Some(downloaded) = downloads.next().await {
        let (name, compressed) = downloaded.context("the download task failed")?;
        let decoding = tokio::task::spawn_blocking(move || {
            let read = lines::read(&compressed?, name.lines, |record| match record {
                Record::Row(line) => match line.listing.and_then(|body| Withheld::of(body.get())) {
                    Some(withheld) => merger.push_choice(&line.id, line.revision()?, withheld),
                    None => Ok(()),
                },
                Record::Ordering(_) => Ok(()),
            });
            match read {
                // A corrupt file is the usual reason for restoring to an earlier time.
                Err(error) if error.is::<lines::DecodeError>() => tracing::warn!(
                    file = %name,
                    "a later file is corrupt, so its opt-outs may be lost; load the provider's \
                     current listings before you publish the restored ones"
                ),
                read => drop(read?),
            }
            anyhow::Ok(merger)
        });
        merger = decoding.await.context("the decoding task failed")??;
    }
    Ok(merger)
}

/// Returns the files of a series that can have a change after `at`.
fn later(names: &[Name], at: TimeMs) -> &[Name] {
    // A file can have changes beyond its own time, which is 0 within a snapshot.
    let last_before = names.iter().rposition(|name| name.at > TimeMs(0) && name.at <= at);
    &names[last_before.unwrap_or(0)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_choice_only_ever_withholds_more() {
        let hidden = r#"{"City":"Kent","InternetEntireListingDisplayYN":false}"#;
        let without_address = r#"{"City":"Kent","InternetAddressDisplayYN":false}"#;
        for (body, later, expected) in [
            (r#"{"InternetEntireListingDisplayYN":true,"City":"Kent"}"#, Withheld::Listing, hidden),
            (r#"{"City":"Kent"}"#, Withheld::Address, without_address),
            (hidden, Withheld::Address, hidden),
            (without_address, Withheld::Nothing, without_address),
        ] {
            let mut restored = body.to_string();
            assert_eq!(later.apply(&mut restored), body != expected);
            assert_eq!(restored, expected);
        }
        assert_eq!(Withheld::of(r#"{"StandardStatus":"Incomplete"}"#), None);
    }
}
