//! The member loop: joins the group, processes and acknowledges batches, and reconnects after a
//! reassignment or a connection failure.

use std::future::{pending, poll_fn, ready};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use http::HeaderValue;
use http::header::ACCEPT;
use platbook_protocol::backoff::Backoff;
use platbook_protocol::history::marks::marks_of;
use platbook_protocol::problem::Code;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::handler::failed;
use super::hold::{Dropped, Unacknowledged};
use super::{Batch, Group, Handler};
use crate::changes::{Deliveries, Delivery};
use crate::error::{Error, Source, WriteError};
use crate::limits::{BACKOFF_MAX, BACKOFF_MIN, HANDLER_PAUSE_MAX, UNJOINED_LEAVE_TIMEOUT};
use crate::problem::Problem;
use crate::token::Token;
use crate::transport::Call;

const BINARY_OR_LINES: &str = "application/vnd.platbook.changes, application/x-ndjson;q=0.5";
/// How often to acknowledge a position that advances only because a filter skips snapshot rows.
const SKIPPED_EVERY: Duration = Duration::from_secs(5);

/// How a connection ended.
enum Ended {
    /// The group has assigned other shards to this member.
    Reassigned,
    /// The connection failed, a hold was dropped or another member claimed some of the shards.
    Broken,
    /// The caller stopped it.
    Stopped,
}

/// The tokens that a member presents when it connects.
struct Presented {
    /// Delivery resumes after these.
    own: Vec<Token>,
    /// The store checks that it still has these, because its offsets are rewound with its disks.
    seen: Vec<Token>,
}

impl Group {
    /// Joins the group and processes batches for as long as the future is polled.
    ///
    /// Dropping the future may leave a processed batch unacknowledged, and other members take over
    /// only after the session expires. Use [`Group::run_until`] for a graceful shutdown.
    ///
    /// # Errors
    ///
    /// Returns only on a permanent error, for example if the group was deleted, or if the store
    /// has lost delivered changes because its disks were restored.
    pub async fn run<H: Handler>(&self, handler: H) -> Result<(), Error> {
        self.run_until(handler, pending()).await
    }

    /// Like `run`, but stops when `stop` completes. It then completes and acknowledges the current
    /// batch, lets the handler [finish](Handler::finish) and leaves the group.
    pub async fn run_until<H: Handler>(
        &self,
        mut handler: H,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let mut stop = pin!(stop);
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut last = None;
        let mut has_joined = false;
        loop {
            let began = Instant::now();
            let opened = async {
                let mut presented = self.positions(&mut handler).await;
                presented.seen.extend(last.clone());
                let call = self.call(presented);
                Deliveries::open(&self.client.transport.apart(), &call).await
            };
            let Some(opened) = unless(stop.as_mut(), opened).await else { break };
            let ended = match opened {
                Ok(deliveries) => {
                    has_joined = true;
                    self.follow(deliveries, &mut handler, &mut last, stop.as_mut()).await?
                }
                Err(Error::Refused(problem)) if will_pass(&problem) => Ended::Broken,
                Err(error) => return Err(error),
            };
            match ended {
                Ended::Stopped => break,
                Ended::Reassigned => backoff.reset(),
                Ended::Broken => {
                    // Reset the backoff after a long-lived connection.
                    if began.elapsed() >= BACKOFF_MAX {
                        backoff.reset();
                    }
                    let pause = sleep(backoff.next_delay(rand::random()));
                    if unless(stop.as_mut(), pause).await.is_none() {
                        break;
                    }
                }
            }
        }
        // An unanswered attempt may have joined, but a wrong address must not delay the shutdown.
        let limit = if has_joined { Duration::MAX } else { UNJOINED_LEAVE_TIMEOUT };
        let client = self.client.with_deadline(self.client.transport.deadline().min(limit));
        if let Err(error) = client.admin().remove(self.member_path()).await {
            tracing::debug!(%error, "leaving the group failed; the session will expire");
        }
        Ok(())
    }

    /// Posts the positions in the request body, because they may exceed the URL length limit.
    fn call(&self, Presented { mut own, mut seen }: Presented) -> Call {
        own.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
        own.dedup();
        // Only tokens with eras can be checked, and only routers that issue them accept `seen`.
        seen.retain(|token| marks_of(token.as_str()).is_ok_and(|marks| !marks.is_empty()));
        let mut document = json!({
            "member": self.member,
            "session": self.session.as_secs(),
            "body": self.has_bodies,
            "from": own,
        });
        if let Some(fields) = document.as_object_mut().filter(|_| !seen.is_empty()) {
            fields.insert("seen".into(), json!(seen));
        }
        let mut call = self.post_call("/changes", &document);
        call.headers.insert(ACCEPT, HeaderValue::from_static(BINARY_OR_LINES));
        call.with_late(self.wants_late)
    }

    /// Processes the deliveries of one connection, and keeps the token of the `last` one.
    async fn follow<H: Handler>(
        &self,
        mut deliveries: Deliveries,
        handler: &mut H,
        last: &mut Option<Token>,
        mut stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Ended, Error> {
        let mut known: Option<(Token, Instant)> = None;
        let mut opened_at = None;
        let mut unacknowledged = Unacknowledged::default();
        loop {
            let next = next(stop.as_mut(), &mut unacknowledged, &mut deliveries).await;
            let Delivery { events, token, is_last } = match next {
                Next::Stopped => {
                    // Make only one attempt, so that shutdown is not delayed.
                    self.persist(handler, None, pin!(ready(()))).await;
                    self.acknowledge_rest(&mut unacknowledged).await?;
                    return Ok(Ended::Stopped);
                }
                Next::Released(Ok(token)) => {
                    if !self.acknowledge(&token).await? {
                        return Ok(Ended::Broken);
                    }
                    known = Some((token, Instant::now()));
                    continue;
                }
                Next::Released(Err(Dropped)) => {
                    tracing::warn!(group = %self.name, "AckGuard dropped; replaying its batch");
                    return Ok(Ended::Broken);
                }
                Next::Delivered(Ok(delivery)) => delivery,
                Next::Delivered(Err(error)) => {
                    tracing::debug!(%error, "group stream interrupted");
                    return Ok(Ended::Broken);
                }
            };
            *last = Some(token.clone());
            let opened_at = opened_at.get_or_insert_with(|| token.clone());
            if !events.is_empty() {
                let batch = Batch::new(events, token.clone(), opened_at.clone());
                if !self.persist(handler, Some(&batch), stop.as_mut()).await {
                    return Ok(Ended::Stopped);
                }
                unacknowledged.push(token, batch.take_holds());
            } else if let Some((known, at)) = &known {
                let is_owed = *known != token && at.elapsed() >= SKIPPED_EVERY;
                if is_owed && unacknowledged.is_empty() {
                    unacknowledged.push(token, Vec::new());
                }
            } else {
                // The starting position needs no acknowledgement.
                known = Some((token, Instant::now()));
            }
            if is_last {
                if !self.persist(handler, None, stop.as_mut()).await {
                    return Ok(Ended::Stopped);
                }
                return match self.acknowledge_rest(&mut unacknowledged).await? {
                    true => Ok(Ended::Reassigned),
                    false => Ok(Ended::Broken),
                };
            }
        }
    }

    /// Retries `handle`, or `finish` if there is no batch, until it succeeds. Returns `false` if
    /// `stop` completed between attempts.
    async fn persist<H: Handler>(
        &self,
        handler: &mut H,
        batch: Option<&Batch>,
        mut stop: Pin<&mut impl Future<Output = ()>>,
    ) -> bool {
        let mut backoff = Backoff::new(BACKOFF_MIN, HANDLER_PAUSE_MAX);
        loop {
            let attempt = async {
                match batch {
                    Some(batch) => handler.handle(batch.clone()).await,
                    None => handler.finish().await,
                }
            };
            let Err(error) = self.present_during(attempt).await else { return true };
            // Discard the holds of the failed attempt.
            batch.map(Batch::take_holds);
            let (error, pause) = (failed(error), backoff.next_delay(rand::random()));
            tracing::warn!(group = %self.name, %error, ?pause, "batch failed; retrying");
            if unless(stop.as_mut(), self.present_during(sleep(pause))).await.is_none() {
                return false;
            }
        }
    }

    /// Acknowledges the released batches when a connection ends. The result is that of
    /// [`Group::acknowledge`].
    async fn acknowledge_rest(&self, unacknowledged: &mut Unacknowledged) -> Result<bool, Error> {
        match unacknowledged.released_now() {
            Some(Ok(token)) => self.acknowledge(&token).await,
            Some(Err(Dropped)) | None => Ok(true),
        }
    }

    async fn positions<H: Handler>(&self, handler: &mut H) -> Presented {
        let mut backoff = Backoff::new(BACKOFF_MIN, HANDLER_PAUSE_MAX);
        loop {
            let loaded = async {
                let own = handler.positions().await?;
                Ok::<_, H::Error>(Presented { own, seen: handler.seen().await? })
            };
            match loaded.await {
                Ok(presented) => return presented,
                Err(error) => {
                    let error = failed(error);
                    tracing::warn!(group = %self.name, %error, "cannot load positions; retrying");
                    sleep(backoff.next_delay(rand::random())).await;
                }
            }
        }
    }

    /// Runs `work` while renewing the session, because the router renews it only for as long as
    /// this member reads its stream.
    async fn present_during<T>(&self, work: impl Future<Output = T>) -> T {
        let presence = async {
            loop {
                sleep(self.session / 3).await;
                if let Err(error) = self.renew().await {
                    tracing::debug!(%error, "renewing the session failed");
                }
            }
        };
        unless(pin!(presence), work).await.expect("the renewal loop never ends")
    }

    /// Acknowledges all changes up to `token`. Returns `false` if another member has claimed some
    /// of the shards or the outcome is unknown.
    async fn acknowledge(&self, token: &Token) -> Result<bool, Error> {
        let document = json!({"token": token.as_str()});
        match self.post("/ack", &document).await {
            Ok(_) => Ok(true),
            Err(WriteError::NotDone(Error::Refused(problem))) if !will_pass(&problem) => {
                Err(Error::Refused(problem))
            }
            Err(error) => {
                tracing::debug!(%error, "acknowledging failed");
                Ok(false)
            }
        }
    }
}

/// The next event in the member loop.
enum Next {
    Stopped,
    Released(Result<Token, Dropped>),
    Delivered(Result<Delivery, Source>),
}

async fn next(
    mut stop: Pin<&mut impl Future<Output = ()>>,
    unacknowledged: &mut Unacknowledged,
    deliveries: &mut Deliveries,
) -> Next {
    let mut released = pin!(unacknowledged.released());
    let mut delivered = pin!(deliveries.next());
    poll_fn(|cx| {
        if stop.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Next::Stopped);
        }
        if let Poll::Ready(released) = released.as_mut().poll(cx) {
            return Poll::Ready(Next::Released(released));
        }
        delivered.as_mut().poll(cx).map(Next::Delivered)
    })
    .await
}

/// Whether a refusal is temporary.
fn will_pass(problem: &Problem) -> bool {
    [Code::StaleGeneration, Code::GroupFull, Code::DiskFull].iter().any(|code| problem.is(*code))
}

/// Returns the output of `work`, or `None` if `stop` completes first.
async fn unless<T>(
    mut stop: Pin<&mut impl Future<Output = ()>>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    poll_fn(|cx| match stop.as_mut().poll(cx) {
        Poll::Ready(()) => Poll::Ready(None),
        Poll::Pending => work.as_mut().poll(cx).map(Some),
    })
    .await
}
