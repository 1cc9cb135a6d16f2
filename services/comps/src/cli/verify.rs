//! `platbook comps verify`. The service runs the comparison, because it has locked the database.

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use platbook_program::output;
use platbook_runtime::verify::Report;
use serde_json::Value;

use super::{POLL_INTERVAL, ServiceArgs};

#[derive(Debug, clap::Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    service: ServiceArgs,
}

pub(crate) async fn run(args: VerifyArgs) -> Result<()> {
    let service = args.service.connect()?;
    service.call(Method::POST, "/v1/comps/verify", Bytes::new()).await?;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let run = &service.get::<Value>("/v1/comps/status").await?["verified"];
        ensure!(run.is_object(), "the service restarted, or --comps leads to several replicas");
        if let Some(error) = run["error"].as_str() {
            bail!("verification failed: {error}");
        }
        if let Some(different) = run["found"]["different"].as_u64() {
            output::line(&run["found"].to_string())?;
            return Report { different, ..Report::default() }.ensure_equal("the comps database");
        }
    }
}
