//! The second stage, which posts batches to the router and routes each message by its verdict.
//!
//! An idle poster sends immediately. A busy one accumulates the next batch while its requests are
//! in flight, and for a [`gap`] between them. A batch is retried until the router responds. If one
//! of its messages may have caused a failure, the batch is bisected to isolate it.

use std::collections::VecDeque;
use std::time::Duration;

use platbook_client::WriteError;
use platbook_client::answer::BulkAnswer;
use platbook_client::error::chain;
use platbook_client::internal::forward;
use platbook_parser::forward::{FORWARDED_MAX, encode_forwarded};
use platbook_protocol::TimeMs;
use platbook_protocol::backoff::Backoff;
use platbook_server::trace::{self, Span, SpanKind};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::form::Form;
use super::history::{Tracked, Tracker, untracked};
use super::ingester::Ingest;
use super::message::{Content, Pending, Refused, Settled};
use super::pointer::PointerMessage;
use super::retries::{self, ReturnedMessages, Waiting};
use super::sampler;
use super::verdict::{self, Failure, Verdict};

/// The size in bytes at which a batch is considered full.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Number of concurrent requests. It is low so that batches stay large.
const REQUESTS_MAX: usize = 2;
/// Number of concurrent requests while at least [`BACKLOG`] messages are waiting.
const BACKLOG_REQUESTS_MAX: usize = 6;
const BACKLOG: usize = 200;
const BACKLOG_CHECK: Duration = Duration::from_millis(10);
/// Without a backlog, requests take at most one part in this many of the time.
const GAP_FACTOR: usize = 4;
const GAP_MAX: Duration = Duration::from_secs(1);
/// Initial backoff for a busy message. It is short because the newer write is nearly complete.
const BUSY_PAUSE: Duration = Duration::from_secs(2);
/// Initial backoff for a message that the store was temporarily unable to accept.
const LATER_PAUSE: Duration = Duration::from_secs(10);
/// Initial backoff for a message that may have caused a failure.
const FAILED_PAUSE: Duration = Duration::from_secs(30);
/// Initial backoff for a batch, after the client's own retries have reached their deadline.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Maximum retry backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The channels to the downstream stages.
#[derive(Clone, Debug)]
pub(super) struct Downstream {
    pub(super) refused: mpsc::Sender<Refused>,
    pub(super) settled: mpsc::Sender<Settled>,
}

/// Returns the time from the start of one request to that of the next, unless there is a backlog.
///
/// A request costs a log entry in each shard that it touches, and wakes all their consumers.
/// Sending as often as the store responds would therefore use all of its capacity even at a low
/// rate. Single messages are not delayed, because there is nothing to combine them with.
fn gap(messages: usize, took: Duration) -> Duration {
    (took * messages.min(GAP_FACTOR) as u32).min(GAP_MAX)
}

/// The requests in flight, and what the finished ones have left behind.
#[derive(Default)]
struct Requests {
    running: JoinSet<(Duration, Vec<Pending>)>,
    latest_gap: Duration,
    /// Messages that were not accepted in their first form. They join the next batch as lines.
    returned: VecDeque<Pending>,
}

impl Requests {
    fn on_ended(&mut self, ended: Result<(Duration, Vec<Pending>), JoinError>) {
        let (gap, returned) = ended.unwrap_or_default();
        self.latest_gap = gap;
        self.returned.extend(returned);
    }

    fn collect_ended(&mut self) {
        while let Some(ended) = self.running.try_join_next() {
            self.on_ended(ended);
        }
    }

    /// Waits for the next message. Returns `None` once no other can follow.
    async fn next(&mut self, lines: &mut mpsc::Receiver<Pending>) -> Option<Pending> {
        loop {
            if let Some(returned) = self.returned.pop_front() {
                return Some(returned);
            }
            tokio::select! {
                Some(next) = lines.recv() => return Some(next),
                Some(ended) = self.running.join_next() => self.on_ended(ended),
                else => return None,
            }
        }
    }
}

/// Sends until the channel is closed.
pub(super) async fn run(ingest: Ingest, mut lines: mpsc::Receiver<Pending>, outlets: Downstream) {
    let (mut requests, mut started) = (Requests::default(), Instant::now());
    loop {
        requests.collect_ended();
        let requests_max = if lines.len() >= BACKLOG { BACKLOG_REQUESTS_MAX } else { REQUESTS_MAX };
        if requests.running.len() >= requests_max {
            // The timeout notices a backlog that builds up in the meantime.
            if let Ok(Some(ended)) = timeout(BACKLOG_CHECK, requests.running.join_next()).await {
                requests.on_ended(ended);
            }
            continue;
        }
        let Some(first) = requests.next(&mut lines).await else { break };
        requests.collect_ended();
        // With little memory, the backlog could never reach its threshold.
        while let Some(left) = requests.latest_gap.checked_sub(started.elapsed())
            && !left.is_zero()
            && lines.len() < BACKLOG
            && !ingest.budget.is_half_used()
            && !ingest.stopping.is_cancelled()
        {
            sleep(left.min(BACKLOG_CHECK)).await;
        }
        let mut bytes = first.form.bytes(&first.message);
        let mut batch = vec![first];
        while batch.len() < FORWARDED_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(next) = requests.returned.pop_front().or_else(|| lines.try_recv().ok())
        {
            bytes += next.form.bytes(&next.message);
            batch.push(next);
        }
        let (ingest, outlets) = (ingest.clone(), outlets.clone());
        started = Instant::now();
        requests.running.spawn(async move {
            let messages = batch.len();
            let returned = post(&ingest, &outlets, batch).await;
            (gap(messages, started.elapsed()), returned)
        });
    }
}

/// Sends one request. A batch that consists of lines goes to `/v1/listings`.
async fn send(ingest: &Ingest, batch: &[Pending]) -> Result<BulkAnswer, WriteError> {
    let lines: Option<Vec<&[u8]>> = batch.iter().map(|pending| pending.form.line()).collect();
    let request = match lines {
        Some(lines) => ingest.router.post(lines.concat()),
        None => {
            let bytes = batch.iter().map(|pending| pending.form.bytes(&pending.message)).sum();
            let messages = batch.iter().map(|pending| pending.form.forwarded(&pending.message));
            forward(&ingest.router, encode_forwarded(ingest.parser.fingerprint(), messages, bytes))
        }
    };
    // Each message has its own timestamp. Use the oldest for the request, so that nothing depends
    // on this machine's clock.
    let sent = batch.iter().map(|pending| pending.message.sent).min().unwrap_or(TimeMs(0));
    let span = span_of(ingest, batch);
    let headers = span.iter().flat_map(|span| span.traces().headers());
    let response = request.at(sent).will_resend().traced(headers).await;
    if let Some(span) = span {
        span.finish(response.is_err());
    }
    response
}

/// Posts a batch, and returns the messages that must be posted again as lines.
async fn post(ingest: &Ingest, outlets: &Downstream, batch: Vec<Pending>) -> Vec<Pending> {
    let is_line = |pending: &Pending| pending.form.line().is_some();
    if let Some(tracker) = &ingest.tracker {
        post_tracked(ingest, outlets, tracker, batch).await;
        return Vec::new();
    }
    if batch.iter().all(is_line) {
        post_lines(ingest, outlets, batch).await;
        return Vec::new();
    }
    let verdicts = match ingest.forms.is_paused() {
        true => None,
        false => try_forward(ingest, &batch).await,
    };
    let Some(verdicts) = verdicts else {
        post_lines(ingest, outlets, into_lines(ingest, outlets, batch).await).await;
        return Vec::new();
    };
    // A line has the final word, so that a rejection never depends on the form.
    let is_final =
        |(pending, verdict): &(Pending, Verdict)| is_line(pending) || *verdict == Verdict::Done;
    let (settled, returned): (Vec<_>, Vec<_>) = batch.into_iter().zip(verdicts).partition(is_final);
    let (batch, verdicts) = settled.into_iter().unzip();
    settle(ingest, outlets, batch, verdicts).await;
    into_lines(ingest, outlets, returned.into_iter().map(|(pending, _)| pending).collect()).await
}

/// Posts lines with the history of their listings. Those whose listing cannot be read are retried.
async fn post_tracked(
    ingest: &Ingest,
    outlets: &Downstream,
    tracker: &Tracker,
    mut batch: Vec<Pending>,
) {
    for pending in batch.iter_mut().filter(|pending| pending.tries > 0) {
        if let Some(line) = pending.form.line().and_then(|line| untracked(&ingest.parser, line)) {
            pending.form = Form::Line(line);
        }
    }
    let lines: Vec<_> = batch.iter().map(|pending| pending.form.line().unwrap_or(&[])).collect();
    let (tracked, _claim) = tracker.track(&ingest.router, &ingest.parser, &lines).await;
    let (mut ready, mut unread) = (Vec::with_capacity(batch.len()), Vec::new());
    for (pending, tracked) in batch.into_iter().zip(tracked) {
        match tracked {
            Tracked::Same => ready.push(pending),
            Tracked::Changed(line) => ready.push(Pending { form: Form::Line(line), ..pending }),
            Tracked::Unread => unread.push(pending),
        }
    }
    if ready.is_empty() {
        ingest.stats.on_router_unavailable();
    }
    let verdicts = vec![Verdict::Later; unread.len()];
    settle(ingest, outlets, unread, verdicts).await;
    post_lines(ingest, outlets, ready).await;
}

/// Makes one attempt to forward a batch, and returns its verdicts if every message has one.
async fn try_forward(ingest: &Ingest, batch: &[Pending]) -> Option<Vec<Verdict>> {
    let error = match send(ingest, batch).await {
        Ok(response) => match verdict::from_response(&response, batch.len()) {
            Some(verdicts) => {
                on_response(ingest, batch, &verdicts, &response);
                return Some(verdicts);
            }
            None => "the response is not from a router".to_string(),
        },
        Err(error) => chain(&error),
    };
    // A router refuses the batch if its version or its `[fields]` differ, but still accepts lines.
    if ingest.forms.pause() {
        warn!(
            error,
            "POST /v1/ingest failed, so the slower POST /v1/listings is used for now; unless an \
             upgrade or an outage is in progress, check that ingesters and routers have the same \
             version and `[fields]`"
        );
    }
    None
}

fn on_response(ingest: &Ingest, batch: &[Pending], verdicts: &[Verdict], response: &BulkAnswer) {
    ingest.stats.on_response(response, ingest.clock.wall());
    ingest.forms.on_response(response);
    sampler::sample(ingest, batch, verdicts, response);
}

/// Reads the messages that are not lines yet. Invalid ones and pointers leave for their stages.
async fn into_lines(ingest: &Ingest, outlets: &Downstream, batch: Vec<Pending>) -> Vec<Pending> {
    let (mut lines, mut back) = (Vec::with_capacity(batch.len()), ReturnedMessages::default());
    for mut pending in batch {
        if pending.form.line().is_some() {
            lines.push(pending);
            continue;
        }
        match ingest.read(&mut pending.message, None) {
            Ok(Content::Line(line)) => lines.push(Pending { form: Form::Line(line), ..pending }),
            Ok(Content::Pointer(object)) => {
                let pointed = PointerMessage::new(pending.message, object);
                back.unless_held(ingest, Waiting::Object(pointed, pending.share), Duration::ZERO);
            }
            Err(error) => {
                let refused = Refused::new(pending.message, &error, pending.share);
                // Sending fails only after the drain has timed out.
                let _ = outlets.refused.send(refused).await;
            }
        }
    }
    back.hide(ingest).await;
    lines
}

/// Posts lines until each has a verdict.
async fn post_lines(ingest: &Ingest, outlets: &Downstream, batch: Vec<Pending>) {
    let mut work = vec![batch];
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    while let Some(mut batch) = work.pop().filter(|batch| !batch.is_empty()) {
        let error = match send(ingest, &batch).await {
            Ok(response) => {
                if let Some(verdicts) = verdict::from_response(&response, batch.len()) {
                    backoff.reset();
                    on_response(ingest, &batch, &verdicts, &response);
                    settle(ingest, outlets, batch, verdicts).await;
                } else {
                    warn!(
                        messages = batch.len(),
                        "response is not from a router; retrying the batch"
                    );
                    ingest.stats.on_router_unavailable();
                    work.push(batch);
                    pause(&mut backoff).await;
                }
                continue;
            }
            Err(error) => error,
        };
        ingest.stats.post_errors.add(1);
        if let Some(verdicts) = verdict::of_each_line(&error, batch.len()) {
            warn!(
                error = chain(&error),
                messages = batch.len(),
                "the router refused a whole batch"
            );
            settle(ingest, outlets, batch, verdicts).await;
            continue;
        }
        match verdict::of_error(&error) {
            Failure::Retry => {
                let error = chain(&error);
                warn!(error, messages = batch.len(), "sending a batch failed; retrying");
                ingest.stats.on_router_unavailable();
                work.push(batch);
            }
            Failure::Suspicious { .. } if batch.len() > 1 => {
                let error = chain(&error);
                debug!(error, messages = batch.len(), "splitting a batch after an error");
                let tail = batch.split_off(batch.len() / 2);
                work.extend([tail, batch]);
                continue;
            }
            Failure::Suspicious { code, detail } => {
                let verdict = Verdict::Failed { code, detail };
                settle(ingest, outlets, batch, vec![verdict]).await;
                continue;
            }
        }
        pause(&mut backoff).await;
    }
}

/// Starts a span for the request within the traces of its messages.
fn span_of(ingest: &Ingest, batch: &[Pending]) -> Option<Span> {
    if !trace::is_on() {
        return None;
    }
    let ids = batch.iter().map(|pending| pending.message.message_id.as_str());
    let mut span = Span::begin("send to the router", &ingest.in_flight.traces(ids)?);
    span.note("messaging.batch.message_count", batch.len());
    Some(span.with_kind(SpanKind::Client))
}

async fn pause(backoff: &mut Backoff) {
    sleep(backoff.next_delay(rand::random())).await;
}

/// Passes each message of a batch to its next stage, by its verdict.
async fn settle(
    ingest: &Ingest,
    outlets: &Downstream,
    batch: Vec<Pending>,
    verdicts: Vec<Verdict>,
) {
    let mut back = ReturnedMessages::default();
    let mut again = |mut pending: Pending, first| {
        let pause = retries::pause(first, pending.tries);
        pending.tries += 1;
        back.unless_held(ingest, Waiting::Line(pending), pause);
    };
    for (pending, verdict) in batch.into_iter().zip(verdicts) {
        let id = &pending.message.message_id;
        let (code, detail) = match verdict {
            Verdict::Done => {
                if let Some(object) = pending.object {
                    ingest.applied_objects.insert(&object.to_string());
                }
                let settled =
                    Settled { handles: ingest.in_flight.finish(id), share: pending.share };
                // The acker stops last, so sending fails only if the drain timed out. The message
                // is then redelivered.
                let _ = outlets.settled.send(settled).await;
                continue;
            }
            Verdict::Busy => {
                ingest.stats.busy.add(1);
                again(pending, BUSY_PAUSE);
                continue;
            }
            Verdict::Later => {
                ingest.stats.later.add(1);
                again(pending, LATER_PAUSE);
                continue;
            }
            Verdict::Failed { code, detail } => {
                let failures = ingest.in_flight.fail(id);
                if failures < ingest.config.failures_max {
                    warn!(message = id, code, detail, "message failed; retrying");
                    ingest.stats.later.add(1);
                    again(pending, FAILED_PAUSE);
                    continue;
                }
                (code, format!("failed {failures} times: {detail}"))
            }
            Verdict::Refused { code, detail } => (code, detail),
        };
        let Pending { message, share, .. } = pending;
        // Sending fails only after the drain has timed out.
        let _ = outlets.refused.send(Refused { message, code, detail, share }).await;
    }
    back.hide(ingest).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_spaced_only_while_messages_arrive_together() {
        let ms = Duration::from_millis;
        assert_eq!(
            [1, 2, 4, 500].map(|messages| gap(messages, ms(30))),
            [30, 60, 120, 120].map(ms)
        );
        assert_eq!(gap(500, ms(20_000)), GAP_MAX);
    }
}
