//! A load client that cycles through its listings, writing each one and reading it back.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;

use super::listing_model::{ListingModel, Observation};
use super::record::{Outcome, Tally, WriteRecord};
use super::shard_keys::ShardKeys;
use crate::Error;
use crate::http::{Answer, Connection};
use crate::operator::{now_ms, timestamp};

/// Number of writes after which a listing moves to the other ZIP.
const MOVE_EVERY: u64 = 3;
/// Number of writes per ZIP query.
const READ_ZIP_EVERY: u64 = 4;
/// The result limit for ZIP queries, well above the number of listings that clients put in one ZIP.
const ZIP_LIMIT: usize = 10_000;
/// Attempts to read a listing in the final check.
const FINAL_READS_MAX: u32 = 3;
/// Filler text for listing bodies.
const REMARKS: &str = "Light pours in through tall windows all day. ";

/// A client, and its model of each listing.
#[derive(Debug)]
pub(super) struct Client {
    keys: ShardKeys,
    connection: Connection,
    models: Vec<ListingModel>,
    /// The timestamp of the last write. Timestamps must be strictly increasing.
    last_ms: u64,
    tally: Arc<Mutex<Tally>>,
}

impl Client {
    pub(super) fn new(router: &str, keys: ShardKeys, tally: Arc<Mutex<Tally>>) -> Client {
        let models = vec![ListingModel::default(); keys.ids.len()];
        Client { keys, connection: Connection::to(router), models, last_ms: 0, tally }
    }

    /// Runs until `stop` is set, with at least `pause` between writes.
    pub(super) async fn run(mut self, pause: Duration, stop: Arc<AtomicBool>) -> Client {
        let mut ticks = tokio::time::interval(pause);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut turn = 0;
        while !stop.load(Ordering::Relaxed) {
            ticks.tick().await;
            let at = turn as usize % self.keys.ids.len();
            self.write(at).await;
            self.read(at).await;
            if turn % READ_ZIP_EVERY == 0 {
                self.read_zip(turn / READ_ZIP_EVERY % 2).await;
            }
            turn += 1;
        }
        self
    }

    /// Rereads every listing to detect the loss of acknowledged writes.
    pub(super) async fn check_for_lost_writes(&mut self) {
        for at in 0..self.keys.ids.len() {
            let checked = self.read_finally(at).await.and_then(|now| self.models[at].on_read(now));
            if let Err(reason) = checked {
                self.note(|tally| &mut tally.lost, at, &reason);
            }
        }
        for zip in 0..2 {
            self.read_zip(zip).await;
        }
    }

    /// Reads a listing for the final check. A failed read says nothing about the listing, so it is
    /// counted as such and repeated.
    async fn read_finally(&mut self, at: usize) -> Result<Option<Observation>, String> {
        for _ in 1..FINAL_READS_MAX {
            match self.observe(at).await {
                Ok(found) => return Ok(found),
                Err(reason) => self.note(|tally| &mut tally.failed_reads, at, &reason),
            }
        }
        let found = self.observe(at).await;
        found.map_err(|reason| format!("unknown, because {FINAL_READS_MAX} reads failed: {reason}"))
    }

    async fn observe(&mut self, at: usize) -> Result<Option<Observation>, String> {
        let path = format!("/v1/listings/{}", self.keys.ids[at]);
        let response = self.connection.get(&path, &[]).await;
        response.map_err(|error| error.to_string()).and_then(seen)
    }

    async fn write(&mut self, at: usize) {
        let number = self.models[at].on_send();
        let now = now_ms().max(self.last_ms + 1);
        self.last_ms = now;
        let id = &self.keys.ids[at];
        let body = json!({
            "ListingKey": id,
            "PostalCode": self.keys.zips[zip_of(number)],
            "ModificationTimestamp": timestamp(now),
            "ListPrice": number,
            "PublicRemarks": REMARKS.repeat(8 + at),
        });
        let sent = now.to_string();
        let headers = [("content-type", "application/json"), ("platbook-sent", sent.as_str())];
        let path = format!("/v1/listings/{id}");
        let began = Instant::now();
        let response = self.connection.put(&path, &headers, body.to_string()).await;
        let ended = Instant::now();
        let (outcome, result) = outcome_of(&response);
        self.lock(|tally| tally.writes.push(WriteRecord { began, ended, outcome }));
        match result {
            Ok(revision) => {
                if let Err(reason) = self.models[at].on_done(revision) {
                    self.note(|tally| &mut tally.reads_back, at, &reason);
                }
            }
            Err(reason) => {
                let took = (ended - began).as_millis();
                let reason = format!("{outcome:?} after {took} ms: {reason}");
                self.note(|tally| &mut tally.failed_writes, at, &reason);
            }
        }
    }

    async fn read(&mut self, at: usize) {
        match self.observe(at).await {
            Err(reason) => self.note(|tally| &mut tally.failed_reads, at, &reason),
            Ok(found) => {
                self.lock(|tally| tally.reads += 1);
                if let Err(reason) = self.models[at].on_read(found) {
                    self.note(|tally| &mut tally.reads_back, at, &reason);
                }
            }
        }
    }

    /// Reads one of the two ZIPs and checks every listing of this client.
    async fn read_zip(&mut self, which: u64) {
        let zip = &self.keys.zips[which as usize];
        // A page is cached whole and a complete response in segments, so both are read.
        let limit = if which == 0 { format!("&limit={ZIP_LIMIT}") } else { String::new() };
        let query = format!("fields=ListingKey,ListPrice{limit}");
        let path = format!("/v1/zips/{zip}/listings?{query}");
        let response = self.connection.get(&path, &[]).await;
        let rows = match response.map_err(|error| error.to_string()).and_then(rows) {
            Err(reason) => return self.note(|tally| &mut tally.failed_reads, 0, &reason),
            Ok(rows) => rows,
        };
        self.lock(|tally| tally.reads += 1);
        for at in 0..self.keys.ids.len() {
            let id = self.keys.ids[at].as_str();
            let row = rows.iter().find(|row| row["ListingKey"] == id);
            let found = row.map(|row| row["ListPrice"].as_u64().unwrap_or(0));
            let model = &self.models[at];
            let puts_here = |number| zip_of(number) == which as usize;
            if let Err(reason) = model.on_zip(found, puts_here) {
                self.note(|tally| &mut tally.reads_back, at, &reason);
            }
        }
    }

    fn note(
        &self,
        kind: impl FnOnce(&mut Tally) -> &mut super::record::Findings,
        at: usize,
        reason: &str,
    ) {
        let sentence = format!("{}: {reason}", self.keys.ids[at]);
        self.lock(|tally| kind(tally).push(sentence));
    }

    fn lock<T>(&self, with: impl FnOnce(&mut Tally) -> T) -> T {
        with(&mut self.tally.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }
}

/// The ZIP into which a write puts its listing.
fn zip_of(number: u64) -> usize {
    (number / MOVE_EVERY % 2) as usize
}

/// Classifies a write's response, returning the outcome and either the revision or an error
/// message.
fn outcome_of(response: &Result<Answer, Error>) -> (Outcome, Result<u64, String>) {
    let response = match response {
        // Without a response, the outcome is unknown.
        Err(error) => return (Outcome::Unknown, Err(error.to_string())),
        Ok(response) => response,
    };
    let said = response.json();
    let revision = said["revision"].as_str().and_then(|revision| revision.parse().ok());
    let reason = format!("{} {}", response.status, response.text());
    match (response.status, said["outcome"].as_str(), revision) {
        // The router returns `duplicate` after retrying a write whose response was lost.
        (200, Some("applied" | "duplicate"), Some(revision)) => (Outcome::Done, Ok(revision)),
        (400..=499 | 503 | 507, _, _) => (Outcome::Refused, Err(reason)),
        (_, _, _) => (Outcome::Unknown, Err(reason)),
    }
}

/// Parses the response to a read by id.
fn seen(response: Answer) -> Result<Option<Observation>, String> {
    let said = response.json();
    match response.status {
        404 if said["code"] == "listing_not_found" => return Ok(None),
        200 => {}
        status => return Err(format!("{status} {}", response.text())),
    }
    let revision = response.header("platbook-revision").and_then(|text| text.parse().ok());
    match (said["ListPrice"].as_u64(), revision) {
        (Some(number), Some(revision)) => Ok(Some(Observation { number, revision })),
        (_, _) => Err(format!("missing ListPrice or revision in {}", response.text())),
    }
}

/// Parses the response to a ZIP query.
fn rows(response: Answer) -> Result<Vec<Value>, String> {
    match response.status {
        200 => serde_json::from_slice(&response.body).map_err(|error| error.to_string()),
        status => Err(format!("{status} {}", response.text())),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// Runs the final check against a server that drops the first `dropped` requests, and then has
    /// no listing. Returns the tally of a client whose only write has been acknowledged.
    async fn final_check(dropped: usize) -> Tally {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for (number, mut stream) in listener.incoming().flatten().enumerate() {
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                lines.find(String::is_empty);
                if number >= dropped {
                    let head = "HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\n";
                    write!(stream, r#"{head}{{"code":"listing_not_found"}}"#).unwrap();
                }
            }
        });
        let zips = ["10001".to_string(), "10002".to_string()];
        let keys = ShardKeys { shard: None, ids: vec!["a".to_string()], zips };
        let mut client = Client::new(&address, keys, Arc::default());
        client.models[0].on_send();
        client.models[0].on_done(1).unwrap();
        client.check_for_lost_writes().await;
        client.lock(|tally| tally.clone())
    }

    #[tokio::test]
    async fn the_final_check_repeats_a_failed_read_and_never_passes_without_an_answer() {
        let (answered, repeated) = (final_check(0).await, final_check(2).await);
        assert_eq!((answered.lost.count, &answered.lost.first), (1, &repeated.lost.first));
        assert_eq!(repeated.failed_reads.count, answered.failed_reads.count + 2);
        let unanswered = final_check(3).await;
        assert!(unanswered.lost.first[0].contains("unknown, because 3 reads failed"));
    }

    fn respond(status: u16, body: &str) -> Result<Answer, Error> {
        Ok(Answer { status, headers: Default::default(), body: body.to_string().into() })
    }

    #[test]
    fn only_an_explicit_rejection_counts_as_refused() {
        let outcome = |response| outcome_of(&response).0;
        let done = r#"{"outcome":"applied","revision":"7"}"#;
        assert_eq!(outcome_of(&respond(200, done)), (Outcome::Done, Ok(7)));
        assert_eq!(outcome(respond(200, r#"{"outcome":"stale"}"#)), Outcome::Unknown);
        assert_eq!(outcome(respond(503, "")), Outcome::Refused);
        assert_eq!(outcome(respond(429, "")), Outcome::Refused);
        assert_eq!(outcome(respond(504, "")), Outcome::Unknown);
        assert_eq!(outcome(respond(500, "")), Outcome::Unknown);
        let error = Error::Http { url: "x".into(), reason: "reset".into() };
        assert_eq!(outcome(Err(error)), Outcome::Unknown);
    }

    #[test]
    fn a_failed_read_yields_no_observation() {
        let read = |status, body: &str| seen(respond(status, body).expect("an answer"));
        assert_eq!(read(404, r#"{"code":"listing_not_found"}"#), Ok(None));
        assert!(read(404, "").is_err());
        assert!(read(503, "").is_err());
        assert!(read(200, r#"{"ListPrice":1}"#).is_err(), "no revision");
    }
}
