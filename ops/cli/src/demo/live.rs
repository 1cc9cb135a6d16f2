//! The interactive phase of the demo: keeps the market moving and restarts what is killed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::operator::{Market, now_ms};
use platbook_launch::services::Services;
use platbook_program::output;
use platbook_program::screen::Screen;

/// How often the processes are checked, and the market is asked for an event.
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a killed part of the store stays down, so that the user can observe the outage.
const RESTART_DELAY: Duration = Duration::from_secs(20);

/// Runs until the future is dropped, or a process cannot be started again.
pub(super) async fn serve(
    mut cluster: Cluster,
    mut services: Services,
    mut market: Market,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    output::line(&format!("to test failover, stop a node: kill -9 {}", cluster.nodes[0].pid()))?;
    output::line("sending new listings, price cuts and closings; serving until Ctrl-C")?;
    let queue = cluster.queue();
    let mut down_since = BTreeMap::new();
    let mut unsent: Option<String> = None;
    loop {
        let others = [&mut cluster.feed, &mut cluster.router, &mut cluster.ingest];
        for (index, process) in cluster.nodes.iter_mut().chain(others).enumerate() {
            if process.check().is_ok() {
                continue;
            }
            let since = down_since.entry(index).or_insert_with(|| {
                let delay = RESTART_DELAY.as_secs();
                screen.say(&format!("{} exited; restarting it in {delay} s", process.name()));
                Instant::now()
            });
            if since.elapsed() >= RESTART_DELAY {
                down_since.remove(&index);
                process.start_again()?;
                screen.say(&format!("restarted {} as process {}", process.name(), process.pid()));
            }
        }
        services.supervisor.poll().iter().for_each(|news| screen.say(news));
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
