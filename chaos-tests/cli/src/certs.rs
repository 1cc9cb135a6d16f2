//! `platbook chaos certs`.

use std::path::PathBuf;
use std::time::Instant;

use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::certs::{self, HttpsResults, Plan, Report, Step};
use platbook_client::Client;
use platbook_launch::certs::Keys;
use platbook_program::output;

use crate::{ClusterArgs, progress};

/// Number of write and read pairs per HTTPS connection.
const CALLS_PER_CONNECTION: usize = 50;

/// Rotate all certificates and the CA.
#[derive(Debug, clap::Args)]
pub(crate) struct CertsArgs {
    /// Number of rotations
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: CertsArgs) -> anyhow::Result<()> {
    let mut scratch = args.cluster.scratch()?;
    let mut keys = Keys::new(usize::from(args.cluster.nodes))?;
    let mut layout = args.cluster.layout(&scratch, Vec::new(), None)?;
    layout.tls = Some(keys.path().to_owned());
    let cluster = Cluster::start(&layout).await?;
    let plan = Plan { rounds: args.rounds, pause: args.cluster.pause };
    let url = format!("https://{}", cluster.router_address);
    let tls = keys.path().join("operator");
    let https = move || send_requests(url.clone(), tls.clone());
    let mut rotate = |step: Step| {
        let written = match step {
            Step::AddCa => keys.add_authority(),
            Step::Reissue => keys.issue(),
            Step::RemoveOldCas => keys.drop_old_authorities(),
        };
        written.map(|()| keys.trusted()).map_err(|error| format!("{error:#}"))
    };
    let ended = certs::run(&cluster, plan, &mut rotate, https, &mut progress).await;
    let ended = ended.map(|report| {
        let violations = report.violations.clone();
        (report, violations)
    });
    let Report { before, during, https, reconnects, .. } =
        args.cluster.conclude(&mut scratch, ended)?;
    cluster.stop().await?;
    output::line("")?;
    output::line(&format!("before    {before}"))?;
    output::line(&format!("renewing  {during}"))?;
    output::line(&format!("https     {https}"))?;
    output::line(&format!("renewed   {reconnects} connections between nodes and router"))
}

/// Writes and reads a listing over a new HTTPS connection, using the Platbook client.
async fn send_requests(url: String, tls: PathBuf) -> Result<HttpsResults, String> {
    let client =
        Client::builder(&url).tls_files(tls).build().map_err(|error| format!("https: {error}"))?;
    let listing = r#"{"ListingKey":"https","PostalCode":"98103","ListPrice":1}"#;
    let mut results = HttpsResults::default();
    for _ in 0..CALLS_PER_CONNECTION {
        let from = Instant::now();
        let put = client.put("https", listing).await;
        results.latencies.push(from.elapsed());
        let read = client.get("https").await;
        results.failures.extend(put.err().map(|error| format!("https write: {error}")));
        results.failures.extend(read.err().map(|error| format!("https read: {error}")));
    }
    Ok(results)
}
