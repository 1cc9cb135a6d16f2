//! Sets most clocks ahead, as a wrong time source does, corrects them, and checks that the cluster
//! heals.

use std::time::Duration;

use http_body_util::BodyExt;
use tokio::sync::watch;

use super::target::Target;
use crate::changes::consume::{SseParser, connect};
use crate::operator::now_ms;
use crate::ordering::corrections::{Stamped, is_present, resolved_time};
use crate::{Error, wait};

/// An hour, a day, more than the tombstone retention, and years.
const ERRORS_S: [i64; 4] = [3_600, 86_400, 90 * 86_400, 10 * 365 * 86_400];
/// The clocks are wrong for this many writes, which outlast the router's comparison of clocks.
const WRITES: u32 = 10;
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const HEALS_WITHIN: Duration = Duration::from_secs(30);

/// Injects the fault, and returns a description of it. `which` chooses the nodes and the error.
pub(super) async fn inject(target: &Target, which: usize) -> Result<String, Error> {
    let (clocks, nodes) = (target.own()?.clocks()?, target.nodes());
    let error = ERRORS_S[which % ERRORS_S.len()];
    let first = which / ERRORS_S.len();
    let majority = nodes / 2 + 1;
    let set = |seconds| (0..majority).try_for_each(|at| clocks.set((first + at) % nodes, seconds));
    let routers = vec![target.router()];
    let resolved = watch::Sender::new(0);
    let scenario = async {
        let mut stamped = Stamped::new(&format!("chaos-{}-future", now_ms()));
        set(error)?;
        for _ in 0..WRITES {
            tokio::time::sleep(WRITE_INTERVAL).await;
            stamped.stamp(&routers).await;
        }
        set(0)?;
        let corrected = now_ms();
        wait::until("the resolved time follows the correction", HEALS_WITHIN, async || {
            let at = *resolved.borrow();
            if at > corrected && is_present(at) { Ok(()) } else { Err(format!("it is {at}")) }
        })
        .await?;
        stamped.update(&routers).await.map_err(|what| Error::Violated { what })?;
        stamped.check(&routers).await.map_err(|what| Error::Violated { what })
    };
    tokio::select! {
        ended = scenario => ended?,
        () = follow_resolved(&routers[0], &resolved) => {}
    }
    Ok(format!("{majority} of {nodes} nodes by {error:+} s"))
}

/// Publishes the resolved times of a stream. It never returns.
async fn follow_resolved(router: &str, resolved: &watch::Sender<u64>) {
    loop {
        if let Some((200, mut body)) = connect(router, "now", None).await {
            let mut parser = SseParser::default();
            while let Some(Ok(frame)) = body.frame().await {
                let events = frame.data_ref().map(|chunk| parser.push(chunk)).unwrap_or_default();
                let events = events.iter().filter(|event| event.name == "resolved");
                for at in events.filter_map(|event| resolved_time(&event.data)) {
                    resolved.send_replace(at);
                }
            }
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
