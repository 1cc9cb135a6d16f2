//! Measures one replica with a million saved searches on PostgreSQL.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::{Cluster, http, wait};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::database::write_backup;
use crate::service::postgres::Postgres;
use crate::service::{Alerts, Relay, home, run};

const SEARCHES_PER_ZIP: u64 = 100;
/// The searches that are restored from a backup. They fill the ZIPs 10000 to 10099.
const RESTORED: u64 = 10_000;
const LATENCY: Duration = Duration::from_millis(50);
const PHASE_TIMEOUT: Duration = Duration::from_secs(600);

type Arrivals = Arc<Mutex<Vec<Instant>>>;

/// Serves one SMTP connection, and accepts each message after [`LATENCY`]. aiosmtpd would use most
/// of a CPU core at this rate.
async fn relay(stream: TcpStream, arrivals: Arrivals) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    stream.write_all(b"220 ready\r\n").await?;
    while stream.read_until(b'\n', &mut line).await? > 0 {
        if line == b"DATA\r\n" {
            stream.write_all(b"354 continue\r\n").await?;
            while !line.ends_with(b"\r\n.\r\n") && stream.read_until(b'\n', &mut line).await? > 0 {}
            tokio::time::sleep_until((Instant::now() + LATENCY).into()).await;
            arrivals.lock().unwrap().push(Instant::now());
        }
        stream.write_all(b"250 ok\r\n").await?;
        line.clear();
    }
    Ok(())
}

/// Returns the CPU time of a process and its children in microseconds.
fn cpu_micros(pid: u32) -> u64 {
    let mut ticks = 0;
    for entry in std::fs::read_dir("/proc").unwrap() {
        let Ok(stat) = std::fs::read_to_string(entry.unwrap().path().join("stat")) else {
            continue;
        };
        let Some((head, rest)) = stat.rsplit_once(") ") else { continue };
        let fields: Vec<&str> = rest.split(' ').collect();
        if head.starts_with(&format!("{pid} ")) || fields[1] == pid.to_string() {
            ticks += fields[11..15].iter().map(|field| field.parse::<u64>().unwrap()).sum::<u64>();
        }
    }
    ticks * 10_000
}

fn peak_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1_024
}

/// Returns a listing of about 10 KB with 250 fields.
fn template() -> Value {
    let mut listing: Value = serde_json::from_str(&home("", 0, "")).unwrap();
    let extra = json!({
        "PropertyType": "Residential", "PropertySubType": "Single Family Residence",
        "BathroomsTotalInteger": 2, "LivingArea": 1_850, "LotSizeSquareFeet": 5_200,
        "YearBuilt": 1984, "OnMarketDate": "2026-06-01", "CountyOrParish": "King",
        "Latitude": 47.673_21, "Longitude": -122.342_87, "GarageSpaces": 2,
    });
    listing.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    for field in 0..230 {
        listing[format!("ProviderField{field}")] = "a value of the provider".into();
    }
    listing
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect(name))
}

/// Copies the restored searches to other users and ZIPs, which is faster than restoring them all.
async fn multiply(postgres: &Postgres, factor: u64) {
    let sql = format!(
        r#"INSERT INTO searches SELECT new, 'email-' || md5('u' || new), name, md5('l' || new),
            replace(replace(replace(json, user_id, 'email-' || md5('u' || new)),
                link, md5('l' || new)), '"zip","100', '"zip","' || (100 + k))
            FROM searches, generate_series(1, {factor} - 1) k,
                LATERAL (SELECT id + k * {RESTORED} AS new) next;
        INSERT INTO instant_index
            SELECT bucket + k * 100, search + k * {RESTORED},
                min_price, max_price, min_beds, max_beds, conditions
            FROM instant_index, generate_series(1, {factor} - 1) k ORDER BY 2;
        INSERT INTO schedules (search)
            SELECT generate_series({RESTORED} + 1, {factor} * {RESTORED});
        UPDATE search_counts SET active = (SELECT count(*) FROM searches)"#
    );
    postgres.connect("alerts").await.batch_execute(&sql).await.unwrap();
    postgres.tool("psql", &["-c", "VACUUM ANALYZE", "-c", "CHECKPOINT"]);
}

struct Bench {
    alerts: Alerts,
    postgres: Postgres,
    cluster: Cluster,
    zips: u64,
}

impl Bench {
    /// Writes listings, and waits until the service has processed them and sent `emails` in total.
    /// Returns the CPU time of the service and of PostgreSQL in microseconds.
    async fn phase(&self, count: u64, price: u64, remarks: &str, emails: u64) -> [u64; 2] {
        let session = self.postgres.connect("alerts").await;
        let pids = [self.alerts.process.pid(), self.postgres.pid()];
        let before = pids.map(cpu_micros);
        let common = template().to_string();
        let common =
            common.replace(r#""PublicRemarks":"""#, &format!(r#""PublicRemarks":"{remarks}""#));
        let common = common.replace(r#""ListPrice":0"#, &format!(r#""ListPrice":{price}"#));
        let (head, tail) = common.split_once(r#""PostalCode":"""#).unwrap();
        for first in (0..count).step_by(500) {
            let mut body = String::new();
            for n in first..count.min(first + 500) {
                let zip = 10_000 + n % self.zips;
                let keys = format!(r#""ListingKey":"L{n:011}","UnitNumber":{n}"#);
                body += &format!("{head}{keys},\"PostalCode\":\"{zip}\"{tail}\n");
            }
            let response =
                http::post(&self.cluster.router_address, "/v1/listings", &[], body).await;
            assert_eq!(response.unwrap().status, 200);
        }
        let written = Instant::now();
        let is_done = async || {
            tokio::time::sleep_until((Instant::now() + Duration::from_millis(250)).into()).await;
            let elapsed = written.elapsed().as_secs_f64();
            if self.alerts.metric("lag_seconds").await >= elapsed
                || self.alerts.metric("sent_total").await < emails as f64
            {
                return Err(self.alerts.log());
            }
            let sql = "SELECT FROM transitions UNION ALL SELECT FROM outbox LIMIT 1";
            session.query(sql, &[]).await.unwrap().is_empty().then_some(()).ok_or(sql.to_string())
        };
        wait::until("the service is idle", PHASE_TIMEOUT, is_done).await.unwrap();
        [0, 1].map(|at| cpu_micros(pids[at]) - before[at])
    }

    /// Returns the size of tables, including their indexes.
    async fn bytes(&self, tables: &str) -> u64 {
        let sql = format!(
            "SELECT sum(pg_total_relation_size(t))::bigint FROM unnest('{{{tables}}}'::text[]) t"
        );
        self.postgres.number(&sql).await as u64
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark; run by `make bench-alerts`"]
#[allow(clippy::print_stdout, reason = "the figures are the result")]
async fn alerts_benchmark() {
    let searches = setting("SEARCHES", 1_000_000).next_multiple_of(RESTORED);
    let emails = setting("EMAILS", 20_000).next_multiple_of(SEARCHES_PER_ZIP).min(searches);
    let listings = setting("LISTINGS", 10_000);
    let zips = searches / SEARCHES_PER_ZIP;
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::with(&["shared_buffers=1GB", "max_wal_size=4GB"], &[]).await;
    let url = postgres.url();
    write_backup(&dir.path().join("backup"), RESTORED, RESTORED / SEARCHES_PER_ZIP, "instant");
    run(dir.path(), &format!("restore --from backup --database {url}")).unwrap();
    multiply(&postgres, searches / RESTORED).await;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let smtp = format!("smtp://{}", listener.local_addr().unwrap());
    let arrivals = Arrivals::default();
    let shared = arrivals.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(relay(stream, shared.clone()));
        }
    });
    let cluster = store(dir.path(), 1).await.unwrap();
    let env = [("PLATBOOK_SMTP", &smtp[..]), ("PLATBOOK_DATABASE", &url[..])];
    let unused = Relay::start(dir.path(), &[]).await;
    let alerts =
        Alerts::with_relay(&cluster, dir.path(), unused, &["--smtp-connections=128"], &env).await;
    alerts.wait_for_metric("baseline_complete", |value| value == 1.0).await;
    assert_eq!(alerts.metric("searches").await, searches as f64);
    let bench = Bench { alerts, postgres, cluster, zips };
    let search_bytes = bench.bytes("searches,instant_index,schedules").await / searches;
    let report = |unit: &str, count: u64, [service, database]: [u64; 2]| {
        println!(
            "CPU per {unit}: service {} µs, PostgreSQL {} µs",
            service / count,
            database / count
        );
    };

    report("email", emails, bench.phase(emails / SEARCHES_PER_ZIP, 500_000, "", emails).await);
    let times = arrivals.lock().unwrap().clone();
    assert_eq!(times.len() as u64, emails);
    let rate = emails as f64 / (times[times.len() - 1] - times[0]).as_secs_f64();
    // These prices exceed every budget, so the changes are evaluated but send no email.
    report("new listing", listings, bench.phase(listings, 2_000_000, "", emails).await);
    let listing_bytes = bench.bytes("profiles").await / listings;
    report("price change", listings, bench.phase(listings, 1_900_000, "", emails).await);
    report("other change", listings, bench.phase(listings, 1_900_000, "edited", emails).await);
    println!("bytes per search: {search_bytes}, listing: {listing_bytes}");
    let mib = peak_mib(bench.alerts.process.pid());
    println!("{searches} searches: peak memory {mib} MiB, {rate:.0} emails per second");
    assert!(mib <= 256, "the target is 256 MiB");
    assert!(rate >= 1_000.0, "the target is 1,000 emails per second");
}
