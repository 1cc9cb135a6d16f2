//! The state of a table, computed by replaying actions.

use std::collections::BTreeMap;

use crate::action::{Action, Add, Domain, Metadata, Protocol, Remove, Transaction};
use crate::error::LogError;

/// A table at one version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The version.
    pub version: u64,
    /// The schema and partitioning.
    pub metadata: Option<Metadata>,
    /// The protocol that clients must support.
    pub protocol: Option<Protocol>,
    /// The live data files, by path.
    pub files: BTreeMap<String, Add>,
    /// The tombstones of removed files, which may still exist in the storage.
    pub removed: BTreeMap<String, Remove>,
    /// The progress of each application, by application id.
    pub transactions: BTreeMap<String, Transaction>,
    /// The configuration strings, by domain name.
    pub domains: BTreeMap<String, String>,
}

impl Snapshot {
    /// Applies an action. Commits must be applied in order; the actions within one need not be.
    pub fn apply(&mut self, action: Action) {
        match action {
            Action::CommitInfo(_) => {}
            Action::Protocol(protocol) => self.protocol = Some(protocol),
            Action::MetaData(metadata) => self.metadata = Some(metadata),
            Action::Add(file) => {
                self.removed.remove(&file.path);
                self.files.insert(file.path.clone(), file);
            }
            Action::Remove(file) => {
                self.files.remove(&file.path);
                self.removed.insert(file.path.clone(), file);
            }
            Action::Txn(transaction) => {
                self.transactions.insert(transaction.app_id.clone(), transaction);
            }
            Action::DomainMetadata(Domain { domain, removed: true, .. }) => {
                self.domains.remove(&domain);
            }
            Action::DomainMetadata(Domain { domain, configuration, .. }) => {
                self.domains.insert(domain, configuration);
            }
        }
    }

    /// Fails if the table requires features that this crate does not support.
    pub fn check_protocol(&self) -> Result<(), LogError> {
        let unknown = self.protocol.as_ref().and_then(Protocol::unknown);
        unknown.map_or(Ok(()), |unknown| Err(LogError::Unsupported(unknown)))
    }

    /// Compares two snapshots, ignoring tombstones, which writers may expire differently.
    pub(crate) fn has_content_of(&self, other: &Snapshot) -> bool {
        let Snapshot { version, metadata, protocol, files, transactions, domains, .. } = self;
        (version, metadata, protocol) == (&other.version, &other.metadata, &other.protocol)
            && (files, transactions, domains) == (&other.files, &other.transactions, &other.domains)
    }

    /// Returns the actions that recreate this snapshot, omitting tombstones older than
    /// `removed_since` (milliseconds since 1970).
    pub fn actions(&self, removed_since: i64) -> Vec<Action> {
        let mut actions = Vec::with_capacity(self.files.len() + self.removed.len() + 16);
        actions.extend(self.protocol.clone().map(Action::Protocol));
        actions.extend(self.metadata.clone().map(Action::MetaData));
        actions.extend(self.transactions.values().cloned().map(Action::Txn));
        let domains = self.domains.iter().map(|(domain, configuration)| Domain {
            domain: domain.clone(),
            configuration: configuration.clone(),
            removed: false,
        });
        actions.extend(domains.map(Action::DomainMetadata));
        let is_recent = |file: &&Remove| file.deletion_timestamp.unwrap_or(0) >= removed_since;
        actions.extend(self.removed.values().filter(is_recent).cloned().map(Action::Remove));
        actions.extend(self.files.values().cloned().map(Action::Add));
        actions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(path: &str) -> Action {
        Action::Add(Add {
            path: path.to_string(),
            partition_values: BTreeMap::new(),
            size: 1,
            modification_time: 1,
            data_change: true,
            stats: None,
        })
    }

    fn remove(path: &str, at: i64) -> Action {
        let path = path.to_string();
        Action::Remove(Remove { path, deletion_timestamp: Some(at), data_change: true })
    }

    fn domain(text: &str, removed: bool) -> Action {
        let domain = "shard-1".to_string();
        let configuration = text.to_string();
        Action::DomainMetadata(Domain { domain, configuration, removed })
    }

    #[test]
    fn replaying_its_actions_recreates_a_snapshot() {
        let mut table = Snapshot::default();
        let actions = [add("a"), add("b"), remove("a", 5), domain("x", false), add("c")];
        actions.into_iter().for_each(|action| table.apply(action));
        assert_eq!(table.files.keys().collect::<Vec<_>>(), ["b", "c"]);
        let mut again = Snapshot::default();
        table.actions(0).into_iter().for_each(|action| again.apply(action));
        assert_eq!(again, table);
        let recent = table.actions(6).into_iter();
        assert!(!recent.map(|a| format!("{a:?}")).any(|a| a.starts_with("Remove")));
        table.apply(domain("", true));
        assert!(table.domains.is_empty());
    }

    #[test]
    fn adding_a_file_again_clears_its_tombstone() {
        let mut table = Snapshot::default();
        [add("a"), remove("a", 1), add("a")].into_iter().for_each(|action| table.apply(action));
        assert!(table.removed.is_empty() && table.files.len() == 1);
    }
}
