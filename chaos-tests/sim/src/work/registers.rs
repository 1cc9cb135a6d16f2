//! Clients that concurrently write, delete and read the same listings, and record the history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use platbook_chaos_tests::history::linear::{self, Verdict};
use platbook_chaos_tests::history::{Call, Operation, WriteAnswer, order};
use platbook_chaos_tests::operator::{Chance, timestamp};
use platbook_chaos_tests::registers::{seen, write_answer};
use serde_json::json;
use tokio::time::sleep;

use super::Phase;
use crate::http::Http;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::trace_event::TraceEvent;
use crate::world;

/// The percentages of requests that are reads and deletes.
const READS: u64 = 45;
const DELETES: u64 = 12;
/// The request deadline sent to the router, and the client's own timeout.
const DEADLINE_MS: &str = "3000";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// ZIPs between which the listings move.
const FIRST_ZIP: u64 = 60_000;
/// Number of requests that each client must complete after all faults have ended.
const HEALED_CALLS: u64 = 3;

/// The state that all clients share.
pub(crate) struct Registers {
    pub(crate) phase: Phase,
    recorder: Recorder,
    clients: u64,
    listings: u64,
    histories: Vec<RefCell<Vec<Call>>>,
    /// The last stamp issued. Every write gets a unique stamp.
    last_stamp: Cell<u64>,
    /// Number of successful writes and reads.
    pub(crate) responded: Cell<u64>,
    /// Clients that were served after the end of all faults.
    healed: Cell<u64>,
    ended: Cell<u64>,
}

impl Registers {
    pub(crate) fn new(plan: &Plan, phase: Phase, recorder: Recorder) -> Rc<Registers> {
        Rc::new(Registers {
            phase,
            recorder,
            clients: plan.clients,
            listings: plan.listings,
            histories: (0..plan.listings).map(|_| RefCell::default()).collect(),
            last_stamp: Cell::new(0),
            responded: Cell::new(0),
            healed: Cell::new(0),
            ended: Cell::new(0),
        })
    }

    /// Returns whether every client has completed requests since the faults ended.
    pub(crate) fn are_healed(&self) -> bool {
        self.healed.get() == self.clients
    }

    /// Whether no call is in flight.
    pub(crate) fn have_ended(&self) -> bool {
        self.ended.get() == self.clients
    }

    /// Returns each listing's id and the two ZIPs it moves between.
    pub(crate) fn places(&self) -> Vec<(String, [String; 2])> {
        (0..self.listings).map(|at| (id(at), [zip(at, 0), zip(at, 1)])).collect()
    }

    fn stamp(&self) -> u64 {
        let now = world::BEGINS_MS + world::now_ms();
        let stamp = now.max(self.last_stamp.get() + 1);
        self.last_stamp.set(stamp);
        stamp
    }

    /// Checks the histories.
    pub(crate) fn verify(&self) {
        for (at, history) in self.histories.iter().enumerate() {
            let calls = history.borrow();
            for violation in order::check(&calls) {
                self.recorder.violated(format!("{}: {violation}", id(at as u64)));
            }
            match linear::check(&calls) {
                Verdict::Linearizable => self.recorder.reached("listing linearizable"),
                Verdict::Undecided => self.recorder.reached("listing undecided"),
                Verdict::Violated { explained, stuck } => self.recorder.violated(format!(
                    "{}: history of {} calls is not linearizable; first conflict after \
                     {explained} calls: {stuck:?}; all: {calls:?}",
                    id(at as u64),
                    calls.len()
                )),
            }
        }
    }
}

fn id(at: u64) -> String {
    format!("register-{at}")
}

fn zip(at: u64, which: u64) -> String {
    (FIRST_ZIP + 2 * at + which).to_string()
}

/// Runs one client until the workload finishes.
pub(crate) async fn run(shared: Rc<Registers>, number: u64, plan: Plan, router: String) {
    let rng = Chance::new(plan.seed, &format!("register client {number}"));
    let http = Http::to(router);
    let mut client = Client { shared: shared.clone(), number, rng, http };
    let mut responded_since = 0;
    while !shared.phase.is_finished() {
        sleep(Duration::from_millis(1 + client.rng.below(plan.pause_ms))).await;
        sleep(plan.lull_after(turmoil::sim_elapsed().unwrap_or_default())).await;
        let healed = shared.phase.is_healed();
        let has_response = client.call().await;
        if has_response {
            shared.responded.set(shared.responded.get() + 1);
        }
        if healed && has_response && responded_since < HEALED_CALLS {
            responded_since += 1;
            if responded_since == HEALED_CALLS {
                shared.healed.set(shared.healed.get() + 1);
            }
        }
    }
    shared.ended.set(shared.ended.get() + 1);
}

struct Client {
    shared: Rc<Registers>,
    number: u64,
    rng: Chance,
    http: Http,
}

impl Client {
    /// Sends one request and returns whether it succeeded.
    async fn call(&mut self) -> bool {
        let at = self.rng.below(self.shared.listings);
        match self.rng.below(100) {
            draw if draw < READS => self.read(at).await,
            draw => {
                let which = self.rng.below(2);
                self.write(at, draw < READS + DELETES, which).await
            }
        }
    }

    async fn read(&mut self, at: u64) -> bool {
        let (path, began) = (format!("/v1/listings/{}", id(at)), now_us());
        let headers = [("x-deadline-ms", DEADLINE_MS)];
        let response = self.http.call(Method::GET, &path, &headers, "", REQUEST_TIMEOUT).await;
        // A failed read has no effect, so it is omitted from the history.
        let Some(seen) = response.ok().and_then(|response| seen(&response)) else { return false };
        self.note(at, began, true, Operation::Read { seen });
        true
    }

    async fn write(&mut self, at: u64, deletes: bool, which: u64) -> bool {
        let (path, began) = (format!("/v1/listings/{}", id(at)), now_us());
        let stamp = self.shared.stamp();
        let sent = stamp.to_string();
        let mut headers = vec![("platbook-sent", sent.as_str()), ("x-deadline-ms", DEADLINE_MS)];
        let (method, body) = match deletes {
            true => (Method::DELETE, String::new()),
            false => {
                headers.push(("content-type", "application/json"));
                let listing = json!({
                    "ListingKey": id(at),
                    "PostalCode": zip(at, which),
                    "ModificationTimestamp": timestamp(stamp),
                    "ListPrice": stamp,
                });
                (Method::PUT, listing.to_string())
            }
        };
        let response = self.http.call(method, &path, &headers, body, REQUEST_TIMEOUT).await;
        let result = write_answer(&response);
        self.note(
            at,
            began,
            result != WriteAnswer::Nothing,
            Operation::Write { stamp, deletes, answer: result },
        );
        matches!(result, WriteAnswer::Done { .. } | WriteAnswer::Stale)
    }

    fn note(&self, at: u64, began: u64, has_response: bool, what: Operation) {
        let client = format!("client {}", self.number);
        self.shared
            .recorder
            .take(&TraceEvent::Answered { client, what: format!("{} {what:?}", id(at)) });
        let ended = has_response.then(now_us);
        let call = Call { client: self.number as u32, began, ended, what };
        self.shared.histories[at as usize].borrow_mut().push(call);
    }
}

/// Returns a strictly increasing time, so that requests are ordered even within a millisecond.
fn now_us() -> u64 {
    thread_local! {
        static LAST: Cell<u64> = const { Cell::new(0) };
    }
    let now = (world::now_ms() * 1000).max(LAST.get() + 1);
    LAST.set(now);
    now
}
