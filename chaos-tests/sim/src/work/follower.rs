//! A change stream consumer that alternates between routers, using only resume tokens.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use http_body_util::BodyExt;
use platbook_chaos_tests::changes::check::StreamCheck;
use platbook_chaos_tests::changes::consume::SseParser;
use platbook_chaos_tests::changes::journal::Entry;
use platbook_chaos_tests::ordering::corrections::resolved_time;
use tokio::time::{sleep, timeout};

use super::Phase;
use super::history::Reported;
use crate::faults::Fault;
use crate::http::Http;
use crate::machines::router_address;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::trace_event::TraceEvent;
use crate::world;

/// Idle timeout for the stream. Heartbeats are sent every second.
const SILENCE_MAX: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(200);
/// The largest error of a leader's timestamp. It covers the small errors and the drift that may
/// affect several clocks at once.
const TIME_ERROR_MS_MAX: u64 = 10_000;

/// The received events, each with its resume token.
#[derive(Default)]
pub(crate) struct Journal {
    entries: RefCell<Vec<(String, String)>>,
    token: RefCell<Option<String>>,
    /// The last resolved time of all shards.
    pub(crate) resolved: Cell<u64>,
    /// `None` if the consumer does not ask for late reports.
    pub(crate) reported: RefCell<Option<Reported>>,
    /// Makes the consumer start again from the current state.
    pub(crate) wants_snapshot: Cell<bool>,
}

impl Journal {
    /// Checks the journal, records any violations, and returns the state that it produces.
    pub(crate) fn verify(&self, recorder: &Recorder) -> StreamCheck {
        let entries = self.entries.borrow();
        let check = StreamCheck::of(entries.iter().map(|(token, event)| Entry { token, event }));
        for what in &check.violations {
            recorder.violated(format!("change stream: {what}"));
        }
        check
    }

    /// Discards the journal and token, so that the stream restarts from the current state.
    fn begin_again(&self, recorder: &Recorder) {
        self.verify(recorder);
        recorder.reached("changes read again from a snapshot");
        self.entries.borrow_mut().clear();
        *self.token.borrow_mut() = None;
    }
}

/// Consumes changes until the run ends.
pub(crate) async fn run(journal: Rc<Journal>, phase: Phase, plan: Plan, recorder: Recorder) {
    let mut turn = plan.seed;
    journal.reported.replace((!plan.seed.is_multiple_of(4)).then(Reported::default));
    while !phase.is_over() {
        turn += 1;
        let router = router_address(&format!("router{}", 1 + turn % plan.routers));
        if let Err(status) = follow(&journal, &phase, &plan, &router, &recorder).await
            && status == 410
        {
            journal.begin_again(&recorder);
        }
        if journal.wants_snapshot.take() {
            journal.begin_again(&recorder);
        }
        recorder.reached("consumer reconnected");
        sleep(PAUSE).await;
    }
}

/// Consumes changes over one connection. The error is the HTTP status, or 0 if there was no
/// response.
async fn follow(
    journal: &Journal,
    phase: &Phase,
    plan: &Plan,
    router: &str,
    recorder: &Recorder,
) -> Result<(), u16> {
    let token = journal.token.borrow().clone();
    let mut headers = vec![("accept", "text/event-stream")];
    if let Some(token) = &token {
        headers.push(("last-event-id", token));
    }
    let mut http = Http::to(router.to_string());
    let path = format!(
        "/v1/changes?from=beginning&heartbeat=1&late={}",
        journal.reported.borrow().is_some()
    );
    let opened = http.open(Method::GET, &path, &headers, bytes::Bytes::new());
    let response = timeout(SILENCE_MAX, opened).await.map_err(|_| 0_u16)?.map_err(|_| 0_u16)?;
    let status = response.status().as_u16();
    if status != 200 {
        return Err(status);
    }
    let (mut body, mut events) = (response.into_body(), SseParser::default());
    while !phase.is_over() && !journal.wants_snapshot.get() {
        let Ok(Some(Ok(frame))) = timeout(SILENCE_MAX, body.frame()).await else { return Ok(()) };
        let Ok(chunk) = frame.into_data() else { continue };
        for event in events.push(&chunk) {
            let (client, what) =
                ("follower".to_string(), format!("{} {} {}", event.name, event.id, event.data));
            recorder.take(&TraceEvent::Answered { client, what });
            // A single node has no other clock to go by, and a majority is believed.
            if plan.nodes > 1 && !plan.faults.contains(&Fault::ClocksTogether) {
                check_time(&event.data, recorder);
            }
            if let Some(reported) = journal.reported.borrow_mut().as_mut() {
                reported.on_event(&event.data);
            }
            if event.name == "late" {
                recorder.reached("late message reported");
            }
            match event.name.as_str() {
                "heartbeat" => {}
                "resolved" => {
                    journal.resolved.update(|known| resolved_time(&event.data).unwrap_or(known));
                }
                "gone" => return Ok(()),
                _ => journal.entries.borrow_mut().push((event.id.clone(), event.data)),
            }
            *journal.token.borrow_mut() = Some(event.id);
        }
    }
    Ok(())
}

/// Checks that no wrong clock has stamped a change or a resolved timestamp.
fn check_time(event: &str, recorder: &Recorder) {
    let at = serde_json::from_str::<serde_json::Value>(event).ok().and_then(|e| e["at"].as_u64());
    let latest = world::BEGINS_MS + world::now_ms() + TIME_ERROR_MS_MAX;
    if at.is_some_and(|at| !(world::BEGINS_MS - TIME_ERROR_MS_MAX..=latest).contains(&at)) {
        recorder.violated(format!("a wrong clock has stamped an event: {event}"));
    }
}
