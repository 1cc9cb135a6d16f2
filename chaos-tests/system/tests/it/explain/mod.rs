//! `platbook explain`, and the bulk commands for the quarantine and the suspects.
//!
//! `interrupted.rs` covers half-written listings, and the console's browser test real services.

mod bulk;
mod copies;
mod fragments;
mod outcomes;

use std::process::{Command, Output};

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, http, wait};
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;

/// A node with three shards and an embedded router.
struct Store {
    node: String,
    router: String,
    /// Hour 0 of the messages, a day ago.
    epoch_ms: u64,
    _process: Process,
    _dir: tempfile::TempDir,
}

impl Store {
    async fn start(ordering: &str) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let [node, router]: [String; 2] = free_addresses(2).unwrap().try_into().unwrap();
        let words = format!(
            "node --id 1 --listen {node} --peers 1={node} --shards 3 --router {router} \
             --ordering {ordering} --data"
        );
        let program = Program {
            name: "node".into(),
            binary: crate::platbook_path().into(),
            args: words
                .split(' ')
                .map(Into::into)
                .chain([dir.path().join("data").into()])
                .collect(),
            env: Vec::new(),
            logs: dir.path().to_owned(),
        };
        let process = Process::start(program).unwrap();
        let ready = wait::until("every shard responds", TIMEOUT, async || {
            let page = http::get(&router, "/v1/suspects", &[]).await.map_err(|e| e.to_string())?;
            (page.status == 200).then_some(()).ok_or(page.text())
        });
        ready.await.unwrap();
        Store { node, router, epoch_ms: now_ms() - 24 * HOUR_MS, _process: process, _dir: dir }
    }

    fn hour(&self, hour: u64) -> u64 {
        self.epoch_ms + hour * HOUR_MS
    }

    async fn post(&self, path: &str, body: impl ToString) {
        let response = http::post(&self.router, path, &[], body.to_string()).await.unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
    }

    async fn update(&self, id: &str, modified: u64, sent: u64) {
        let listing = json!({"ListingKey": id, "PostalCode": "98103", "ListPrice": 1 + modified});
        let [modified, sent] = [modified, sent].map(|hour| self.hour(hour));
        let line = json!({"op": "upsert", "modified": modified, "sent": sent, "listing": listing});
        self.post("/v1/listings", line).await;
    }

    async fn delete(&self, id: &str, sent: u64) {
        self.post("/v1/listings", json!({"op": "delete", "id": id, "sent": self.hour(sent)})).await;
    }

    /// Quarantines each body under the ID `CODE-N`, with ascending send times.
    async fn quarantine(&self, code: &str, bodies: impl IntoIterator<Item = impl ToString>) {
        let lines = bodies.into_iter().zip(0..).map(|(body, number)| {
            let line = json!({
                "message_id": format!("{code}-{number}"), "code": code, "detail": "odd\u{1b}[2J",
                "body": body.to_string(), "sent": self.hour(1) + number,
            });
            format!("{line}\n")
        });
        self.post("/v1/quarantine", lines.collect::<String>()).await;
    }

    #[track_caller]
    fn run(&self, words: &str, code: i32) -> Output {
        let router = format!("--router=http://{}", self.router);
        let output = Command::new(crate::platbook_path())
            .args(words.split(' '))
            .arg(router)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{words}: {output:?}");
        output
    }

    #[track_caller]
    fn json(&self, words: &str, code: i32) -> Value {
        crate::installation::report(&self.run(&format!("{words} -o json"), code))
    }

    /// Checks the state and the sentences of a listing, and returns the JSON form.
    #[track_caller]
    fn explains(&self, id: &str, state: &str, phrases: &[&str]) -> Value {
        let command = format!("explain {id}");
        let text = String::from_utf8(self.run(&command, 0).stdout).unwrap();
        for phrase in phrases {
            assert!(text.contains(phrase), "`{phrase}` is not in:\n{text}");
        }
        let explained = self.json(&command, 0);
        assert_eq!(explained["state"], state, "{text}");
        explained
    }
}
