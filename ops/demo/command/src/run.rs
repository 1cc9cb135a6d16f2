//! Runs the demo: starts a cluster, replays the sales and verifies the result.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use platbook_installation::{DEFAULT_LISTEN, Installation, Scrape, Service};
use platbook_launch::certs::Keys;
use platbook_launch::services::{self, Options, Services};
use platbook_program::output;
use platbook_program::scratch::Scratch;
use platbook_program::screen::Screen;
use platbook_provider::answers::{self, Compared};
use platbook_provider::queue::BATCH_MAX;
use platbook_provider::sales::SOURCES;
use platbook_provider::{Expected, Messages, Queue, SalesArgs, now_ms};

use crate::build::Build;
use crate::progress::Steps;
use crate::store::Store;
use crate::{live, prices, tour};

const NODES: usize = 3;
/// The number of steps that the demo announces, not counting the waits for a build.
const STEPS: u32 = 6;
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

/// The services of the web application, which start before those that write files.
const SITE: [Service; 4] = [Service::Search, Service::Comps, Service::Alerts, Service::Console];
const OPTIONS: Options<'static> = Options {
    // The default of a minute is too slow for a demo.
    wait: Some(1),
    config: None,
    notice: Some(
        "Demo: real King County sales of 2014–15, with their dates moved to the present. \
         Addresses, asking prices, remarks and rents are synthetic.",
    ),
};

/// Arguments of `platbook demo`.
#[derive(Clone, Debug, clap::Args)]
pub struct DemoArgs {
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
pub async fn run(args: DemoArgs) -> anyhow::Result<()> {
    if args.sources {
        return output::text(SOURCES);
    }
    let dir = Scratch::make("platbook-demo-", args.data.as_deref())?;
    let Some((build, building)) = Build::new(dir.path()) else {
        return demonstrate(&args, &dir, None).await;
    };
    let mut demo = Box::pin(demonstrate(&args, &dir, Some(build)));
    tokio::select! {
        biased;
        () = building => demo.await,
        ended = &mut demo => ended,
    }
}

async fn demonstrate(args: &DemoArgs, dir: &Scratch, build: Option<Build>) -> anyhow::Result<()> {
    let mut screen = Screen::with_unit("messages");
    let sales = args.sales.read()?;
    let zips = sales.zips();
    let limit = args.limit.unwrap_or(usize::MAX);
    let (messages, market) = Messages::with_market(sales, args.seed, limit, now_ms());
    let journal = dir.path().join("journal.ndjson");

    let mut steps = Steps::new(STEPS + build.as_ref().map_or(0, |_| Build::STAGES));
    let parts = format!("{NODES} nodes, a router, a feed and an ingester");
    steps.next(&mut screen, &format!("starting {parts} on loopback, with TLS between them"));
    let from = Instant::now();
    let keys = Keys::new(NODES)?;
    let router = TcpListener::bind(&args.listen).is_ok().then(|| args.listen.clone());
    let mut installation = Installation::on_free_ports(dir.path(), NODES, router)?;
    installation.tls = Some(keys.path().to_owned());
    let mut store = Store::start(&installation, &queue_flags(args, &journal)).await?;
    let services = Services::of(&installation);
    let queue = Queue::new(installation.queue_address(), installation.queue_url());
    let router = installation.address("router");
    screen.say(&format!("ready after {:.1} s; data and logs: {}", seconds(from), dir.describe()));
    screen.say(&format!("the store is serving HTTP and HTTPS at {router}"));

    steps.next(&mut screen, "replaying the sales through the queue, and killing a node");
    let from = Instant::now();
    let sent = replay(args, messages, &mut store, &queue, &mut screen).await?;
    drain(sent, &mut store, &queue, &mut screen).await?;
    store.ready().await?;
    let took = from.elapsed();

    steps.next(&mut screen, "comparing every ZIP with a result computed from the queue's journal");
    let expected = tokio::task::block_in_place(|| answers::expected(&journal))?;
    ensure!(
        expected.messages as u64 == sent,
        "the journal has {} messages, but {sent} were sent",
        expected.messages
    );
    let compared = answers::compare(&router, &zips, &expected).await?;
    let counts = counts(&installation.address("ingest")).await?;
    print(&Summary { sent, kills: 1, compared, took, counts })?;
    if !args.once {
        print_requests(&router, &keys.authority())?;
    }

    let mut opening = Opening { args, build, steps, screen, store, services };
    opening.open_services(&expected).await?;
    let Opening { mut screen, store, services, .. } = opening;
    if !args.once {
        return live::serve(store, services, &queue, market, &mut screen).await;
    }
    services.stop().await;
    Ok(store.stop().await?)
}

/// The demo while it starts and shows the services, each as soon as it is built.
struct Opening<'a> {
    args: &'a DemoArgs,
    build: Option<Build>,
    steps: Steps,
    screen: Screen,
    store: Store,
    services: Services,
}

impl Opening<'_> {
    async fn open_services(&mut self, expected: &Expected) -> anyhow::Result<()> {
        self.built("the web application and its services").await?;
        self.steps.next(&mut self.screen, "starting the web application and its services");
        self.plan()?;
        let result = async {
            self.services.start(&SITE, OPTIONS)?;
            tour::print_opportunities(&mut self.services, &mut self.screen).await
        };
        let result = result.await;
        self.tolerate(result)?;
        // Unless a build is in the way, the address comes last, when every page has its data.
        let is_early = self.build.as_ref().is_some_and(Build::is_running);
        if is_early && !self.args.once {
            print_addresses(&self.services)?;
            print_site(&self.services)?;
            self.screen.say("price histories and `platbook sql` follow when they are built");
        }

        self.built("the warehouse and the backup").await?;
        self.steps.next(&mut self.screen, "writing every change into the warehouse's tables");
        let result = prices::load(self.services.installation()).await;
        let result =
            result.and(self.services.start(&[Service::Warehouse, Service::Backup], OPTIONS));
        self.tolerate(result)?;
        let result = tour::cut_a_price(&mut self.services, &mut self.screen).await;
        let cut = self.tolerate(result)?;

        self.built("the SQL engine").await?;
        self.steps.next(&mut self.screen, "querying the warehouse");
        let result =
            prices::show(&self.services, expected, !self.args.once, &mut self.screen).await;
        self.tolerate(result)?;
        if let Some(id) = cut {
            let result = tour::print_history(&id, &mut self.services, &mut self.screen).await;
            self.tolerate(result)?;
        }
        if !self.args.once {
            if !is_early {
                print_addresses(&self.services)?;
            }
            print_query(&self.services)?;
            print_site(&self.services)?;
        }
        Ok(())
    }

    /// Waits for the next stage of the build, if there is one.
    async fn built(&mut self, programs: &str) -> anyhow::Result<()> {
        let Opening { args, build: Some(build), steps, screen, store, services } = self else {
            return Ok(());
        };
        steps.next(screen, &format!("waiting for the build of {programs}"));
        let supervise = |screen: &mut Screen| {
            if args.once { Ok(store.check()?) } else { live::supervise(store, services, screen) }
        };
        let result = build.next_stage(screen, supervise).await;
        self.tolerate(result)
    }

    /// Chooses the addresses of the services that are installed or will still be built.
    fn plan(&mut self) -> anyhow::Result<()> {
        let mut planned = Vec::new();
        for service in services::ALL {
            match services::program(service) {
                Err(missing) if self.build.is_none() || SITE.contains(&service) => {
                    self.screen.say(&format!("{service} was not started: {missing}"));
                }
                Ok(_) | Err(_) => planned.push(service),
            }
        }
        let port = self.args.listen.rsplit(':').next().and_then(|port| port.parse().ok());
        let port = port.filter(|port| *port > 0).unwrap_or(Service::Router.default_port());
        self.services.plan(&planned, port)
    }

    /// Reports the failure of a step without ending an interactive demo, in which whatever is
    /// already running is still useful.
    fn tolerate<T: Default>(&mut self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        if self.args.once {
            // A service that exited explains a failure better than the resulting connection error.
            return self.services.check().and(result);
        }
        Ok(result.unwrap_or_else(|error| {
            let error = self.services.check().err().unwrap_or(error);
            self.screen.say(&format!("{error:#}"));
            T::default()
        }))
    }
}

fn print_requests(router: &str, authority: &Path) -> anyhow::Result<()> {
    let path = format!("{router}/v1/zips/98103/listings?limit=2");
    output::line(&format!("\ntry:  curl -s 'http://{path}'"))?;
    output::line(&format!("or:   curl -s --cacert {} 'https://{path}'", authority.display()))
}

fn print_addresses(services: &Services) -> anyhow::Result<()> {
    let installation = services.installation();
    output::line(&format!("\nrouter     {}", installation.url("router")))?;
    services.print_places()?;
    if services.place(Service::Alerts).is_some() {
        output::line(&format!("emails     {}", installation.path("alerts/mailbox/new")))?;
    }
    output::line("")?;
    services.print_variables()
}

fn print_query(services: &Services) -> anyhow::Result<()> {
    let Some(tables) = services.place(Service::Warehouse) else { return Ok(()) };
    let query = "SELECT zip, count(*) FROM listings_at(now()) GROUP BY zip";
    // After `make demo`, the command is not on the user's PATH.
    let program = std::env::current_exe().context("locating the current executable")?;
    output::line(&format!("\ntry:  '{}' sql --warehouse '{tables}' '{query}'", program.display()))
}

fn print_site(services: &Services) -> anyhow::Result<()> {
    let Some(console) = services.place(Service::Console) else { return Ok(()) };
    output::line(&format!("\nopen the web application at {console}/opportunities\n"))
}

fn queue_flags(args: &DemoArgs, journal: &Path) -> Vec<String> {
    let own = [format!("--seed={}", args.seed), format!("--journal={}", journal.display())];
    FAULTS.into_iter().map(String::from).chain(own).collect()
}

/// Sends all messages at `--rate`, killing and restarting a node along the way.
async fn replay(
    args: &DemoArgs,
    mut messages: Messages,
    store: &mut Store,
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
            store.nodes[VICTIM].kill()?;
            screen.say(&format!("SIGKILL to {}", store.nodes[VICTIM].name()));
        }
        if !restarted && sent * 100 >= all * RESTART_AT {
            restarted = true;
            store.nodes[VICTIM].start_again()?;
            screen.say(&format!("started {} again", store.nodes[VICTIM].name()));
        }
        if polled_at.elapsed() >= POLL_INTERVAL {
            polled_at = Instant::now();
            store.check()?;
            left = queue.left().await?;
        }
        screen.progress(sent, all, &format!("{sent} sent, {left} in the queue"));
    }
}

/// Waits until the ingester has acknowledged everything.
async fn drain(
    sent: u64,
    store: &mut Store,
    queue: &Queue,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    let (mut least, mut since) = (u64::MAX, Instant::now());
    loop {
        ticker.tick().await;
        store.check()?;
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
