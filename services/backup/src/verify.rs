//! `platbook backup verify`: checks every file and reports the restorable time ranges.

use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::table::{self, Column};
use platbook_server::Clock;
use platbook_storage::Location;
use serde_json::{Value, json};

use crate::archive::{self, Archive, Series, shown};
use crate::lines::{self, Record};
use crate::partition;
use crate::timeline::is_future;

/// The flags of `platbook backup verify`.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    /// Location of the backup
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_BACKUP")]
    from: Location,
    #[command(flatten)]
    output: OutputArgs,
}

const COLUMNS: [Column; 7] = [
    table::number("SERIES", 8),
    table::text("FROM", 24),
    table::text("UNTIL", 24),
    table::number("FILES", 8),
    table::number("LINES", 12),
    table::number("BYTES", 14),
    table::text("SLOTS", 11),
];

/// Prints a summary of each series. Fails if a file is corrupt or missing, or if no snapshot is
/// complete.
pub async fn run(args: VerifyArgs) -> anyhow::Result<()> {
    let archive = Archive::new(args.from.open()?);
    let (mut rows, mut faults) = (Vec::new(), Vec::new());
    let now = Clock::system().wall();
    let catalog = partition::catalog(&archive).await?;
    let all = catalog.iter().flat_map(|(slots, all)| all.iter().map(move |one| (*slots, one)));
    for (slots, (number, series)) in all {
        let Contents { bytes, intact, faults: mut found } =
            read(&archive.partition(slots), series).await;
        found.extend(series.missing.map(|hole| hole.to_string()));
        // An older series cannot be continued, and a restore does not prefer it for its time.
        let is_newest = archive::newest(&catalog[&slots]) == Some(series);
        if let Some(until) = series.until().filter(|until| is_newest && is_future(*until, now)) {
            found.push(format!(
                "series {number:08} ends at {}, in the future, so it may lack any change since a \
                 clock went wrong; correct the clocks and run the backup again",
                shown(until)
            ));
        }
        let mut row = json!({
            "series": number,
            "from": intact.from().map(shown),
            "until": intact.until().map(shown),
            "files": series.files.len(),
            "lines": series.files.iter().map(|file| file.lines).sum::<u64>(),
            "bytes": bytes,
            "faults": found,
        });
        if slots != partition::Partition::ALL {
            row["slots"] = slots.to_string().into();
            found.iter_mut().for_each(|fault| fault.insert_str(0, &format!("slots {slots}: ")));
        }
        rows.push(row);
        faults.append(&mut found);
    }
    match args.output.format() {
        Format::Table => {
            output::line(&table::head(&COLUMNS))?;
            for row in &rows {
                let names = ["series", "from", "until", "files", "lines", "bytes", "slots"];
                output::line(&table::row(&COLUMNS, names.map(|name| table::shown(&row[name]))))?;
            }
        }
        Format::Ndjson => rows.iter().try_for_each(|row| output::line(&row.to_string()))?,
        Format::Json => output::line(&Value::from(rows.clone()).to_string())?,
    }
    anyhow::ensure!(faults.is_empty(), "{}", faults.join("; "));
    partition::choose(&catalog, None).map(drop)
}

/// The result of reading a series.
struct Contents {
    bytes: usize,
    /// The files before the first corrupt one. A restore cannot skip that.
    intact: Series,
    faults: Vec<String>,
}

/// Reads all files of a series.
async fn read(archive: &Archive, series: &Series) -> Contents {
    let (mut bytes, mut faults, mut files) = (0, Vec::new(), Vec::new());
    for file in &series.files {
        let read = async {
            let (compressed, expected) = (archive.read(file).await?, file.lines);
            bytes += compressed.len();
            let read = tokio::task::spawn_blocking(move || {
                lines::read(&compressed, expected, |record| match record {
                    Record::Row(line) => Ok(line.revision().map(drop)?),
                    Record::Ordering(_) => Ok(()),
                })
            });
            anyhow::Ok(read.await?.map(drop)?)
        };
        if let Err(error) = read.await {
            faults.push(format!("{file}: {error:#}"));
        }
        if faults.is_empty() {
            files.push(*file);
        }
    }
    Contents { bytes, intact: Series { files, missing: None }, faults }
}
