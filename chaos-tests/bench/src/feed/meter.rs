//! Measures a phase, while keeping the servers' tables out of the page cache.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::stat::{major, minor};

use super::queue::{Phase, Queue};
use crate::usage::{LOGS, Servers};

const EVICTION_INTERVAL: Duration = Duration::from_secs(1);
const SECTOR_BYTES: f64 = 512.0;
/// The servers have settled once they use less than this much CPU time in one interval.
const QUIET_CPU: Duration = Duration::from_millis(100);
const QUIET_INTERVAL: Duration = Duration::from_millis(500);
/// Settling may take this many times as long as its phase.
const SETTLING_FACTOR_MAX: u32 = 4;

/// The results of a phase. Costs are per message, and disk I/O is also per replica. They include
/// the compactions and vacuums that follow the last message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    pub(super) messages: f64,
    /// Until the last message was deleted from the queue.
    pub(super) per_second: f64,
    /// Until the servers had settled.
    pub(super) settled_per_second: f64,
    pub(super) server_cpu_us: f64,
    pub(super) router_cpu_us: f64,
    pub(super) consumer_cpu_us: f64,
    /// The number of disk reads and the bytes written, if the device reports them.
    pub(super) disk: Option<(f64, f64)>,
}

/// A system behind a queue.
pub(super) struct Meter<'a> {
    pub(super) queue: &'a Queue,
    pub(super) servers: Servers,
    /// The process that consumes the queue, or `None` for this one.
    pub(super) consumer: Option<u32>,
}

impl Meter<'_> {
    /// Runs a phase, and returns only its messages per second.
    pub(super) async fn rate(&self, phase: Phase) -> anyhow::Result<f64> {
        let began = Instant::now();
        let messages = self.evicting(self.queue.run(phase)).await?;
        Ok(messages as f64 / began.elapsed().as_secs_f64())
    }

    /// Runs a phase, and waits for the work that it has deferred.
    pub(super) async fn measure(&self, name: &str, phase: Phase) -> anyhow::Result<Measurement> {
        let data = self.servers.data.clone();
        let (cpu_before, disk_before, began) = (self.cpu()?, disk_totals(&data[0]), Instant::now());
        let messages = self.evicting(self.queue.run(phase)).await? as f64;
        let took = began.elapsed();
        let settling = self.evicting(self.settle(name, took * SETTLING_FACTOR_MAX)).await?;
        let per_second = messages / took.as_secs_f64();
        let (cpu, disk) = (self.cpu()?, disk_totals(&data[0]).zip(disk_before));
        let [server_cpu_us, router_cpu_us, consumer_cpu_us] = [0, 1, 2]
            .map(|at| cpu[at].saturating_sub(cpu_before[at]).as_secs_f64() * 1e6 / messages);
        let share = messages * data.len() as f64;
        let disk = disk.map(|(now, was)| ((now.0 - was.0) / share, (now.1 - was.1) / share));
        tracing::info!(phase = name, messages, per_second = per_second as u64, "measured");
        Ok(Measurement {
            messages,
            per_second,
            settled_per_second: messages / (took + settling).as_secs_f64(),
            server_cpu_us,
            router_cpu_us,
            consumer_cpu_us,
            disk,
        })
    }

    pub(super) async fn evicting<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::select! {
            result = work => result,
            error = keep_evicting(self.servers.data.clone()) => Err(error),
        }
    }

    /// Waits until the servers are quiet, and returns for how long they were busy.
    async fn settle(&self, name: &str, limit: Duration) -> anyhow::Result<Duration> {
        let began = Instant::now();
        while began.elapsed() < limit {
            let (busy, before) = (began.elapsed(), self.servers.cpu()?);
            tokio::time::sleep(QUIET_INTERVAL).await;
            if self.servers.cpu()?.saturating_sub(before) < QUIET_CPU {
                return Ok(busy);
            }
        }
        tracing::warn!(phase = name, "the servers are still busy, which burdens the next phase");
        Ok(began.elapsed())
    }

    /// Returns the CPU time of all servers, of the router alone, and of the consumer.
    fn cpu(&self) -> anyhow::Result<[Duration; 3]> {
        let consumer = match self.consumer {
            Some(pid) => crate::usage::of(pid)?.cpu,
            None => crate::usage::of(std::process::id())?.cpu.saturating_sub(self.queue.cpu()?),
        };
        Ok([self.servers.cpu()?, self.servers.router_cpu()?.unwrap_or_default(), consumer])
    }
}

/// Evicts the tables periodically. Returns only if that fails.
async fn keep_evicting(data: Vec<PathBuf>) -> anyhow::Error {
    loop {
        let data = data.clone();
        let evicted = tokio::task::spawn_blocking(move || data.iter().for_each(|dir| evict(dir)));
        if let Err(error) = evicted.await {
            return error.into();
        }
        tokio::time::sleep(EVICTION_INTERVAL).await;
    }
}

/// Drops the files under `dir`, other than logs, from the page cache.
fn evict(dir: &Path) {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| !LOGS.iter().any(|name| entry.file_name() == *name)) {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => evict(&entry.path()),
            // A compaction may have deleted the file.
            Ok(kind) if kind.is_file() => {
                drop(File::open(entry.path()).map(|file| {
                    posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
                }))
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// Returns the read requests and the bytes written on the device of `path`, by all processes.
fn disk_totals(path: &Path) -> Option<(f64, f64)> {
    let device = path.metadata().ok()?.dev();
    let stat = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let stat = std::fs::read_to_string(stat).ok()?;
    let field = |at: usize| stat.split_whitespace().nth(at)?.parse::<f64>().ok();
    Some((field(0)?, field(6)? * SECTOR_BYTES))
}
