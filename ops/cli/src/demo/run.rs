//! Runs the demo: starts a cluster, replays the sales and verifies the result.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use platbook_chaos_tests::operator::SalesArgs;
use platbook_chaos_tests::operator::answers::{self, Compared};
use platbook_chaos_tests::operator::queue::BATCH_MAX;
use platbook_chaos_tests::operator::sales::SOURCES;
use platbook_chaos_tests::operator::{Messages, Queue, now_ms};
use platbook_chaos_tests::{Cluster, Layout, Scrape};
use platbook_launch::certs::Keys;
use platbook_launch::services::{DEFAULT_BASE_PORT, DEFAULT_LISTEN, Service, Services};
use platbook_program::output;
use platbook_program::scratch::Scratch;
use platbook_program::screen::Screen;

use super::build::Build;
use super::progress::Steps;
use super::{live, prices, tour};

const NODES: usize = 3;
/// The number of steps that the demo announces, not counting the wait for a build.
const STEPS: u32 = 5;
/// The node to kill. The two thresholds below are percentages of the messages sent.
const VICTIM: usize = 1;
const KILL_AT: u64 = 45;
const RESTART_AT: u64 = 70;
/// Faults injected into the local queue, all of which can occur with SQS.
const FAULTS: [&str; 8] =
    ["--shuffle", "500", "--duplicate", "0.05", "--resurrect", "0.01", "--fail-delete", "0.01"];
/// The demo fails if the backlog does not shrink for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// How often to read the length of the queue.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `platbook demo`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DemoArgs {
    /// Exit after the checks instead of serving until Ctrl-C
    #[arg(long)]
    once: bool,
    /// Directory for data and logs; defaults to a temporary one
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    sales: SalesArgs,
    /// Print the sources and licences of the data, and which fields are synthetic
    #[arg(long)]
    sources: bool,
    /// Replay only this many sales
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Messages per second
    #[arg(long, value_name = "N", default_value_t = 2_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Random seed for events and faults
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Router address; the services use the next ports, and any port that is taken is replaced
    #[arg(long, value_name = "ADDR", default_value = DEFAULT_LISTEN)]
    listen: String,
}

/// The results, printed at the end.
struct Summary {
    sent: u64,
    kills: u32,
    compared: Compared,
    took: Duration,
    counts: Vec<(&'static str, u64)>,
}

/// Runs the demo. Dropping the future stops all child processes.
pub(crate) async fn run(args: DemoArgs) -> anyhow::Result<()> {
    if args.sources {
        return output::text(SOURCES);
    }
    let mut screen = Screen::with_unit("messages");
    let sales = args.sales.read()?;
    let zips = sales.zips();
    let limit = args.limit.unwrap_or(usize::MAX);
    let (messages, market) = Messages::with_market(sales, args.seed, limit, now_ms());
    let dir = Scratch::make("platbook-demo-", args.data.as_deref())?;
    let journal = dir.path().join("journal.ndjson");

    let build = Build::start(dir.path())?;
    let mut steps = Steps::new(STEPS + u32::from(build.is_some()));
    let parts = format!("{NODES} nodes, a router, a feed and an ingester");
    steps.next(&mut screen, &format!("starting {parts} on loopback, with TLS between them"));
    let from = Instant::now();
    let keys = Keys::new(NODES)?;
    let layout =
        Layout { tls: Some(keys.path().to_owned()), ..layout(&args, dir.path(), &journal)? };
    let mut cluster = Cluster::start(&layout).await?;
    let queue = cluster.queue();
    let router = cluster.router_address.clone();
    screen.say(&format!("ready after {:.1} s; data and logs: {}", seconds(from), dir.describe()));
    screen.say(&format!("the store is serving HTTP and HTTPS at {router}"));

    steps.next(&mut screen, "replaying the sales through the queue, and killing a node");
    let from = Instant::now();
    let sent = replay(&args, messages, &mut cluster, &queue, &mut screen).await?;
    drain(sent, &mut cluster, &queue, &mut screen).await?;
    cluster.ready().await?;
    let took = from.elapsed();

    steps.next(&mut screen, "comparing every ZIP with a result computed from the queue's journal");
    let expected = tokio::task::block_in_place(|| answers::expected(&journal))?;
    ensure!(
        expected.messages as u64 == sent,
        "the journal has {} messages, but {sent} were sent",
        expected.messages
    );
    let compared = answers::compare(&cluster.router_address, &zips, &expected).await?;
    let counts = counts(&cluster.ingest_address).await?;
    print(&Summary { sent, kills: 1, compared, took, counts })?;

    if !args.once {
        print_requests(&router, &keys.authority())?;
    }
    if let Some(build) = build {
        steps.next(&mut screen, "waiting for the build of the services");
        let result = build.finish(&mut screen).await;
        tolerate(result, &args, &mut screen)?;
    }
    steps.next(&mut screen, "writing every change into the warehouse's tables");
    prices::show(&router, dir.path(), &expected, !args.once, &mut screen).await?;
    steps.next(&mut screen, "starting the services");
    let port = args.listen.rsplit(':').next().and_then(|port| port.parse().ok());
    let port = port.filter(|port| *port > 0).unwrap_or(DEFAULT_BASE_PORT);
    let ingest = &cluster.ingest_address;
    let mut services = tour::start(&router, ingest, port, dir.path(), &mut screen)?;
    let result = tour::show(&router, &mut services, &mut screen).await;
    // A service that exited explains a failure better than the resulting connection error.
    tolerate(services.check().and(result), &args, &mut screen)?;
    if !args.once {
        print_addresses(&services, &cluster, dir.path())?;
        return live::serve(cluster, services, market, &mut screen).await;
    }
    services.stop().await;
    Ok(cluster.stop().await?)
}

/// Reports the failure of a step without ending an interactive demo, in which whatever is already
/// running is still useful.
fn tolerate(
    result: anyhow::Result<()>,
    args: &DemoArgs,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    match result {
        Err(error) if !args.once => screen.say(&format!("{error:#}")),
        result => result?,
    }
    Ok(())
}

fn print_requests(router: &str, authority: &Path) -> anyhow::Result<()> {
    let path = format!("{router}/v1/zips/98103/listings?limit=2");
    output::line(&format!("\ntry:  curl -s 'http://{path}'"))?;
    output::line(&format!("or:   curl -s --cacert {} 'https://{path}'", authority.display()))
}

fn print_addresses(services: &Services, cluster: &Cluster, dir: &Path) -> anyhow::Result<()> {
    output::line(&format!("\nrouter     http://{}", cluster.router_address))?;
    services.lines().try_for_each(|line| output::line(&line))?;
    if services.place(Service::Alerts).is_some() {
        output::line(&format!("emails     {}", dir.join("alerts/mailbox/new").display()))?;
    }
    output::line("")?;
    services.print_variables(&cluster.router_address, &cluster.ingest_address)?;
    if let Some(tables) = services.place(Service::Warehouse) {
        let query = "SELECT zip, count(*) FROM listings_at(now()) GROUP BY zip";
        // After `make demo`, the command is not on the user's PATH.
        let program = std::env::current_exe().context("locating the current executable")?;
        output::line(&format!(
            "\ntry:  '{}' sql --warehouse '{tables}' '{query}'",
            program.display()
        ))?;
    }
    if let Some(console) = services.place(Service::Console) {
        output::line(&format!("\nopen the web application at {console}/opportunities\n"))?;
    }
    Ok(())
}

fn layout(args: &DemoArgs, dir: &Path, journal: &Path) -> anyhow::Result<Layout> {
    let mut feed: Vec<String> = FAULTS.iter().map(ToString::to_string).collect();
    feed.extend(["--seed".to_string(), args.seed.to_string()]);
    feed.extend(["--journal".to_string(), journal.display().to_string()]);
    let router = TcpListener::bind(&args.listen).is_ok().then(|| args.listen.clone());
    Ok(Layout {
        binary: std::env::current_exe().context("locating the current executable")?,
        dir: dir.to_owned(),
        nodes: NODES,
        shards: None,
        feed,
        router,
        links: None,
        tls: None,
        node_env: Vec::new(),
    })
}

/// Sends all messages at `--rate`, killing and restarting a node along the way.
async fn replay(
    args: &DemoArgs,
    mut messages: Messages,
    cluster: &mut Cluster,
    queue: &Queue,
    screen: &mut Screen,
) -> anyhow::Result<u64> {
    let all = messages.remaining() as u64;
    let mut ticker = tokio::time::interval(Duration::from_secs(BATCH_MAX as u64) / args.rate);
    let (mut sent, mut killed, mut restarted) = (0, false, false);
    let mut polled_at = Instant::now();
    let mut left = 0;
    loop {
        ticker.tick().await;
        let batch = messages.batch(now_ms(), BATCH_MAX);
        if batch.is_empty() {
            return Ok(sent);
        }
        queue.send(&batch).await?;
        sent += batch.len() as u64;
        if !killed && sent * 100 >= all * KILL_AT {
            killed = true;
            cluster.kill_node(VICTIM)?;
            screen.say(&format!("SIGKILL to {}", cluster.nodes[VICTIM].name()));
        }
        if !restarted && sent * 100 >= all * RESTART_AT {
            restarted = true;
            cluster.start_node(VICTIM)?;
            screen.say(&format!("started {} again", cluster.nodes[VICTIM].name()));
        }
        if polled_at.elapsed() >= POLL_INTERVAL {
            polled_at = Instant::now();
            cluster.check()?;
            left = queue.left().await?;
        }
        screen.progress(sent, all, &format!("{sent} sent, {left} in the queue"));
    }
}

/// Waits until the ingester has acknowledged everything.
async fn drain(
    sent: u64,
    cluster: &mut Cluster,
    queue: &Queue,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    let (mut least, mut since) = (u64::MAX, Instant::now());
    loop {
        ticker.tick().await;
        cluster.check()?;
        let left = queue.left().await?;
        if left == 0 {
            screen.say(&format!("all {sent} messages are acknowledged"));
            return Ok(());
        }
        if left < least {
            (least, since) = (left, Instant::now());
        }
        ensure!(since.elapsed() < STALL_TIMEOUT, "the queue is stuck at {left} messages");
        screen.progress(sent.saturating_sub(left), sent, &format!("{left} in the queue"));
    }
}

async fn counts(ingest: &str) -> anyhow::Result<Vec<(&'static str, u64)>> {
    let scrape = Scrape::of(ingest).await?;
    let outcome = |name: &'static str| {
        let label = format!("outcome=\"{name}\"");
        (name, scrape.sum("platbook_ingest_messages_total", &label) as u64)
    };
    let outcomes = ["applied", "unchanged", "duplicate", "stale", "suspect", "quarantined"];
    let received = scrape.sum("platbook_ingest_messages_received_total", "") as u64;
    let mut counts = vec![("received", received)];
    counts.extend(outcomes.map(outcome));
    Ok(counts)
}

fn print(summary: &Summary) -> anyhow::Result<()> {
    let Summary { compared, took, .. } = summary;
    let rate = summary.sent as f64 / took.as_secs_f64();
    output::line("")?;
    output::line(&format!("sent          {}", summary.sent))?;
    for (name, count) in &summary.counts {
        output::line(&format!("{name:13} {count}{}", remark(name)))?;
    }
    output::line(&format!("poison        {} planted, all in quarantine", compared.quarantined))?;
    output::line(&format!("nodes killed  {0}, survived {0}", summary.kills))?;
    output::line(&format!("took          {:.1} s ({rate:.0}/s)", took.as_secs_f64()))?;
    output::line(&format!("checked       {} listings, byte for byte", compared.listings))?;
    output::line(&format!("ZIPs checked  {0}/{0} right", compared.zips))
}

/// Returns an explanation for counters whose names are not self-explanatory.
fn remark(name: &str) -> &'static str {
    match name {
        "received" => " (including redeliveries)",
        "duplicate" => " (dropped: seen before)",
        "stale" => " (dropped: a newer message came first)",
        "suspect" => " (flagged for review: the message's timestamps conflict)",
        _ => "",
    }
}

fn seconds(from: Instant) -> f64 {
    from.elapsed().as_secs_f64()
}
