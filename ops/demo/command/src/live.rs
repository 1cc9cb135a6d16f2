//! The interactive phase of the demo: keeps the market moving and restarts what is killed.

use std::time::Duration;

use platbook_launch::services::Services;
use platbook_program::output;
use platbook_program::screen::Screen;
use platbook_provider::{Market, Queue, now_ms};

use crate::store::Store;

/// How often the processes are checked, and the market is asked for an event.
const EVENT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the future is dropped, or a process cannot be started again.
pub(crate) async fn serve(
    mut store: Store,
    mut services: Services,
    queue: &Queue,
    mut market: Market,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    output::line(&format!("to test failover, stop a node: kill -9 {}", store.nodes[0].pid()))?;
    output::line("sending new listings, price cuts and closings; serving until Ctrl-C")?;
    let mut unsent: Option<String> = None;
    loop {
        supervise(&mut store, &mut services, screen)?;
        // An event that the queue has not accepted is sent again, so the market stays consistent.
        unsent = unsent.or_else(|| market.next(now_ms()));
        if let Some(message) = &unsent
            && queue.send(std::slice::from_ref(message)).await.is_ok()
        {
            unsent = None;
        }
        tokio::time::sleep(EVENT_INTERVAL).await;
    }
}

/// Restarts the processes that have exited and are due.
pub(crate) fn supervise(
    store: &mut Store,
    services: &mut Services,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    store.restart_exited(screen)?;
    services.supervisor.poll().iter().for_each(|news| screen.say(news));
    Ok(())
}
