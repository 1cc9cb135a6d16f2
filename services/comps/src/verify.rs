//! Compares the revision of every listing in the database with the store.
//!
//! The store cannot tell in which block a listing is. A replica that stores only some blocks
//! therefore completes its side with those of other members, and compares the whole store.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::changes::Filter;
use platbook_runtime::verify::{
    Difference, Keep, PARTITIONS, Report, VersionWriter, Versions, compare_partition, drop_changed,
    scan_store,
};
use platbook_server::blocking::blocking;

use crate::api::App;
use crate::database::Standing;
use crate::group;

/// How long the database may take to catch up with the scan of the store.
const LAG_MAX: Duration = Duration::from_secs(30);
const CONCURRENT_RECHECKS: usize = 16;

/// Reports the differences, except in listings that change during the comparison.
pub(crate) async fn compare(app: &App) -> Result<Report> {
    let store = scan_store(&app.client, Filter::new(), |change| change.id.to_string()).await?;
    let sides = Arc::new((store, versions(app).await?));
    let mut report = Report::default();
    for partition in 0..PARTITIONS {
        let sides = sides.clone();
        let (listings, differences) =
            blocking(move || compare_partition(&sides.0, &sides.1, partition)).await??;
        report.listings += listings;
        let differences = drop_changed(&app.client, differences).await?;
        let rechecks = stream::iter(differences).map(|difference| recheck(app, difference));
        let remaining: Vec<_> = rechecks.buffered(CONCURRENT_RECHECKS).try_collect().await?;
        remaining.iter().flatten().for_each(|difference| report.add(difference));
    }
    Ok(report)
}

async fn versions(app: &App) -> Result<Versions> {
    let now = app.clock.wall().0;
    app.wait_until(now, LAG_MAX).await;
    let elsewhere = app.engine.database.catalog().blocks(|it| it != Standing::Stored);
    let mut writer = VersionWriter::create()?;
    if !elsewhere.is_empty() {
        let group = app.group.as_ref().context("markets are still being loaded")?;
        group.versions(&elsewhere, now, &mut |id, version| writer.push(id, version)).await?;
    }
    let engine = app.engine.clone();
    let own = blocking(move || {
        let mut next = Some(String::new());
        while let Some(first) = next {
            next = engine.database.versions(&first, |id, version, block| {
                if elsewhere.contains(&block) { Ok(()) } else { writer.push(id, version) }
            })?;
        }
        writer.finish(Keep::Greatest)
    });
    own.await?
}

/// Drops the difference of a listing that has changed in the database. One that was created and
/// deleted since the scan looks unchanged in the store.
async fn recheck(app: &App, difference: Difference) -> Result<Option<Difference>> {
    let current = group::version(&app.engine, app.group.as_deref(), &difference.key).await?;
    Ok((current == difference.sink).then_some(difference))
}
