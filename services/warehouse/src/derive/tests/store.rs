//! A store in memory, which runs the real register and decides what to report as a node does.

use std::collections::HashMap;

use platbook_protocol::late::trail::{Losers, Trail};
use platbook_protocol::late::{Dating, Origin, Purpose, Received, Rule};
use platbook_protocol::register::{
    Admission, Context, Message, Recreate, Register, Upsert, Version,
};
use platbook_protocol::{Digest, Revision, Zip};
use xxhash_rust::xxh3::xxh3_128;

use super::*;
use crate::late::Report;
use crate::origin::effective_at;

const RULE: Rule = Rule { skew_ms: 30_000, recreate: Recreate::BothClocks };

/// A message of the provider.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub(super) id: String,
    pub(super) at: u64,
    pub(super) zip: String,
    pub(super) modified: Option<u64>,
    /// `None` for a delete.
    pub(super) body: Option<String>,
}

impl Sent {
    /// Returns the sequence number, which is derived from `modified`, or else from `at`.
    pub(super) fn sequence(&self) -> u64 {
        self.modified.unwrap_or(self.at) - 1
    }

    fn received(&self, is_sequenced: bool) -> Received {
        let number = is_sequenced.then(|| self.sequence());
        let sent = TimeMs(number.unwrap_or(self.at));
        let message = self.body.as_ref().map_or(Message::Delete { sent }, |body| {
            let digest = Digest(xxh3_128(format!("{}{body}", self.zip).as_bytes()).to_le_bytes());
            let modified = number.or(self.modified).map_or(sent, TimeMs);
            let version = Version { modified, sent, digest, zoneless: false };
            Message::Upsert(Upsert { version, zip: Zip::try_parse(&self.zip).unwrap() })
        });
        Received { sent: TimeMs(self.at), message }
    }
}

pub(super) struct Change {
    pub(super) written: Written,
    revision: u64,
    pub(super) origin: Option<Origin>,
}

impl Change {
    fn row(&self) -> Row<'_> {
        let sent = self.origin.map(|origin| effective_at(origin.received.sent, self.written.at));
        Row {
            revision: self.revision,
            effective_at: sent,
            origin: self.origin,
            ..self.written.row()
        }
    }
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) registers: HashMap<String, (Register, Trail)>,
    /// What the warehouse has not read yet.
    pub(super) changes: Vec<Change>,
    pub(super) reports: Vec<Report>,
    pub(super) is_sequenced: bool,
}

impl Store {
    pub(super) fn receive(&mut self, sent: &Sent, at: TimeMs) {
        let received = sent.received(self.is_sequenced);
        let (register, trail) = self.registers.entry(sent.id.clone()).or_default();
        let before = register.clone();
        let Received { sent: queued_at, message } = received;
        let admission =
            Admission { message, queued_at, floor: Revision(0), if_match: None, keep_body: false };
        register.admit(admission, None, &Context { clock: at, ..RULE.context() });
        let dating = Dating { received, purpose: Purpose::Ordinary };
        if let Some(finding) = trail.observe(dating, &before, register, RULE, Losers::Reported) {
            let body = sent.body.clone().filter(|_| finding.needs_body).map(String::into_bytes);
            let id = sent.id.clone();
            let messages = finding.report;
            self.reports.push(Report { id, at, read_at: at, rule: RULE, messages, body });
        }
        let mut write = |zip: &str, body, moved_to| {
            let id = sent.id.clone();
            let written = Written { zip: zip.into(), id, at, reason: Reason::Feed, body, moved_to };
            let origin = Some(Origin::new(received, RULE));
            self.changes.push(Change { written, revision: register.revision.0, origin });
        };
        if register.alive && register.revision != before.revision {
            write(&sent.zip, sent.body.clone(), None);
        }
        for zip in &register.old {
            write(zip.as_str(), None, register.alive.then(|| sent.zip.clone()));
        }
        register.settle(register.revision);
    }
}

impl Warehouse {
    /// Writes the store's changes, except those of a `lagging` ZIP.
    pub(super) async fn read_changes(&mut self, store: &mut Store, lagging: &str) {
        let read: Vec<_> = store.changes.extract_if(.., |one| one.written.zip != lagging).collect();
        self.append(&read.iter().map(Change::row).collect::<Vec<_>>()).await;
    }

    pub(super) async fn read_reports(&self, reports: &mut [Report]) {
        reports.iter_mut().for_each(|report| report.read_at = self.now);
        let mut ledger = Ledger::open(&self.changes).await.unwrap();
        let files = ledger.write_reports(reports, &Layout::of(&self.changes)).await.unwrap();
        ledger.replace(&[], files).await.unwrap();
    }

    pub(super) async fn catch_up(&mut self, store: &mut Store) {
        self.read_changes(store, "").await;
        self.read_reports(&mut std::mem::take(&mut store.reports)).await;
        Ledger::open(&self.changes).await.unwrap().set_caught_up(self.now).await.unwrap();
    }
}
