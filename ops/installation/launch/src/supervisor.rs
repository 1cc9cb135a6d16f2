//! Runs the child processes of `serve`, `dev` and `demo`: restarts those that exit, limits their
//! logs, and stops them in order.
//!
//! The kernel kills a child when the *thread* that started it ends, so none outlives a killed
//! supervisor. A supervisor must therefore stay on the main thread, outside any spawned task.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use platbook_program::parent;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout, timeout_at};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);
/// The exit of a process that has run this long is unrelated to its earlier ones.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The size at which a log replaces its predecessor, `NAME.log.1`.
const LOG_BYTES_MAX: u64 = 16 << 20;
const LAST_LINE_BYTES_MAX: u64 = 4 << 10;

/// The running processes. Dropping this kills them, which every program survives.
pub struct Supervisor {
    logs: PathBuf,
    /// In the order of their start. A stage depends only on earlier ones.
    stages: Vec<Vec<Process>>,
    may_start: Box<Condition>,
}

/// Decides whether the process of the given name may start now.
type Condition = dyn Fn(&str) -> bool + Send + Sync;

struct Process {
    name: String,
    command: Command,
    log: PathBuf,
    state: State,
    /// The number of exits in quick succession.
    failures: u32,
    last_failure: String,
}

enum State {
    Running { child: Child, since: Instant },
    Waiting { until: Instant },
}

impl Supervisor {
    /// Creates a supervisor whose processes write to `NAME.log` in the directory `logs`.
    pub fn new(logs: &Path) -> Supervisor {
        Supervisor { logs: logs.to_owned(), stages: Vec::new(), may_start: Box::new(|_| true) }
    }

    /// Asks `condition` before every start and restart. A refused process keeps waiting.
    pub fn start_only_if(&mut self, condition: impl Fn(&str) -> bool + Send + Sync + 'static) {
        self.may_start = Box::new(condition);
    }

    /// Starts named processes, which will stop together and before all earlier ones.
    pub fn start(&mut self, commands: Vec<(String, Command)>) -> Result<()> {
        let mut stage = Vec::new();
        for (name, mut command) in commands {
            let log = self.logs.join(format!("{name}.log"));
            let state = if (self.may_start)(&name) {
                spawn(&mut command, &log).with_context(|| format!("starting {name}"))?
            } else {
                State::Waiting { until: Instant::now() }
            };
            let last_failure = String::new();
            stage.push(Process { name, command, log, state, failures: 0, last_failure });
        }
        self.stages.push(stage);
        Ok(())
    }

    /// Restarts the processes that are due, and returns what has happened since the last call.
    pub fn poll(&mut self) -> Vec<String> {
        self.stages.iter_mut().flatten().filter_map(|one| one.poll(&self.may_start)).collect()
    }

    /// Supervises the processes until `work` is complete, and logs their exits.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.poll().iter().for_each(|news| tracing::warn!("{news}"));
            if let Ok(result) = timeout(POLL_INTERVAL, &mut work).await {
                return result;
            }
        }
    }

    /// Fails with the last reason if the process has exited `times` times in quick succession.
    pub fn check(&self, name: &str, times: u32) -> Result<()> {
        match self.stages.iter().flatten().find(|one| one.name == name && one.failures >= times) {
            Some(process) => bail!("{} (see {})", process.last_failure, process.log.display()),
            None => Ok(()),
        }
    }

    /// Returns the name and ID of each running process.
    pub fn running(&self) -> impl Iterator<Item = (&str, u32)> {
        self.stages.iter().flatten().filter_map(|one| Some((one.name.as_str(), one.id()?)))
    }

    /// Stops the stages in reverse order, so that each drains while its dependencies still run. A
    /// process that takes longer than `grace` is killed.
    pub async fn stop(mut self, grace: Duration) {
        while let Some(stage) = self.stages.pop() {
            for id in stage.iter().filter_map(Process::id) {
                // The ID cannot have been reused, because the child has not been reaped.
                let _ = kill(Pid::from_raw(id.cast_signed()), Signal::SIGTERM);
            }
            let deadline = Instant::now() + grace;
            for Process { name, state, .. } in stage {
                if let State::Running { mut child, .. } = state
                    && timeout_at(deadline, child.wait()).await.is_err()
                {
                    tracing::warn!(%name, "killing a process that did not stop in time");
                    // A process that is stuck on a disk must not hold up the others.
                    let _ = timeout(POLL_INTERVAL, child.kill()).await;
                }
            }
        }
    }
}

impl Process {
    fn id(&self) -> Option<u32> {
        match &self.state {
            State::Running { child, .. } => child.id(),
            State::Waiting { .. } => None,
        }
    }

    fn poll(&mut self, may_start: &Condition) -> Option<String> {
        let name = &self.name;
        if let Err(error) = rotate(&self.log) {
            tracing::debug!(%name, %error, "cannot rotate the log");
        }
        self.last_failure = match &mut self.state {
            State::Running { child, since } => {
                if since.elapsed() >= STABLE_AFTER {
                    self.failures = 0;
                }
                let status = child.try_wait().ok()??;
                // The last line of a killed process has nothing to do with its end.
                let reason = status.code().and_then(|_| last_line(&self.log));
                let reason = reason.map(|line| format!(": {line}")).unwrap_or_default();
                format!("{name} exited ({status}){reason}")
            }
            State::Waiting { until } if Instant::now() < *until || !may_start(name) => return None,
            State::Waiting { .. } => match spawn(&mut self.command, &self.log) {
                Ok(state) => {
                    self.state = state;
                    return Some(format!("restarted {name}"));
                }
                // The program may be missing for a moment while its package is replaced.
                Err(error) => format!("cannot start {name}: {error:#}"),
            },
        };
        let delay = restart_delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.state = State::Waiting { until: Instant::now() + delay };
        Some(format!("{}; restarting it in {} s", self.last_failure, delay.as_secs()))
    }
}

fn restart_delay(earlier_failures: u32) -> Duration {
    Duration::from_secs(2u64.saturating_pow(earlier_failures)).min(RESTART_DELAY_MAX)
}

fn spawn(command: &mut Command, log: &Path) -> Result<State> {
    let open = || {
        log.parent().map(fs::create_dir_all).transpose()?;
        File::options().create(true).append(true).open(log)
    };
    let file = open().with_context(|| format!("opening {}", log.display()))?;
    let child = command
        .env(parent::VARIABLE, std::process::id().to_string())
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        // Only the supervisor receives Ctrl-C; it then stops its children in order.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    Ok(State::Running { child, since: Instant::now() })
}

/// Copies and truncates a long log, because its process keeps the file open. A line that is written
/// between the two steps is lost.
fn rotate(log: &Path) -> std::io::Result<()> {
    if fs::metadata(log)?.len() < LOG_BYTES_MAX {
        return Ok(());
    }
    // The log is truncated even if a full disk prevents the copy.
    let copied = fs::copy(log, log.with_extension("log.1"));
    File::create(log).and(copied).map(drop)
}

/// Returns the error with which a program ended.
fn last_line(log: &Path) -> Option<String> {
    let mut file = File::open(log).ok()?;
    let start = file.metadata().ok()?.len().saturating_sub(LAST_LINE_BYTES_MAX);
    file.seek(SeekFrom::Start(start)).ok()?;
    let mut tail = Vec::new();
    file.take(LAST_LINE_BYTES_MAX).read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    let mut line = tail.lines().next_back()?;
    // A usage error is followed by advice on the command line, which the user did not write.
    if line.starts_with("For more information") {
        line = tail.lines().rfind(|line| line.starts_with("error: "))?;
    }
    Some(line.trim_start_matches("platbook: ").to_string())
}

#[cfg(test)]
mod tests {
    use platbook_installation::wait;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn shell(dir: &Path, name: &str, script: &str) -> Vec<(String, Command)> {
        let mut command = Command::new("sh");
        command.current_dir(dir).args(["-c", script]);
        vec![(name.to_string(), command)]
    }

    async fn created(path: PathBuf) {
        let exists = async || fs::metadata(&path).map_err(|error| error.to_string());
        wait::until("the script has started", TIMEOUT, exists).await.unwrap();
    }

    #[test]
    fn the_delay_doubles_up_to_a_limit() {
        assert_eq!([0, 1, 4, 5, u32::MAX].map(|n| restart_delay(n).as_secs()), [1, 2, 16, 30, 30]);
    }

    #[tokio::test]
    async fn a_process_that_exits_is_restarted_and_reported_with_its_reason() {
        let dir = tempfile::tempdir().unwrap();
        let mut supervisor = Supervisor::new(dir.path());
        let script = "[ -e first ] && touch second; touch first; echo no disk; exit 3";
        supervisor.start(shell(dir.path(), "a", script)).unwrap();
        supervisor.during(created(dir.path().join("second"))).await;
        let error = supervisor.check("a", 1).unwrap_err().to_string();
        assert!(error.starts_with("a exited (exit status: 3): no disk"), "{error}");
    }

    #[tokio::test]
    async fn a_refused_process_is_neither_restarted_nor_started() {
        let dir = tempfile::tempdir().unwrap();
        let mut supervisor = Supervisor::new(dir.path());
        supervisor.start(shell(dir.path(), "a", "exit 3")).unwrap();
        let refusals = dir.path().to_owned();
        supervisor.start_only_if(move |name| fs::write(refusals.join(name), "").is_err());
        supervisor.start(shell(dir.path(), "b", "sleep 60")).unwrap();
        supervisor.during(created(dir.path().join("a"))).await;
        assert_eq!(supervisor.running().count(), 0);
    }

    #[tokio::test]
    async fn a_stage_stops_only_after_the_later_ones_have_drained() {
        let dir = tempfile::tempdir().unwrap();
        let mut supervisor = Supervisor::new(dir.path());
        for (name, drain) in [("store", 0.0), ("feed", 0.3)] {
            let script = format!(
                "trap 'sleep {drain}; echo {name} >>order; exit' TERM; touch {name}
                 while :; do sleep 0.05; done"
            );
            supervisor.start(shell(dir.path(), name, &script)).unwrap();
            created(dir.path().join(name)).await;
        }
        supervisor.stop(TIMEOUT).await;
        assert_eq!(fs::read_to_string(dir.path().join("order")).unwrap(), "feed\nstore\n");
    }

    #[test]
    fn a_long_log_replaces_its_predecessor() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("a.log");
        File::create(&log).unwrap().set_len(LOG_BYTES_MAX).unwrap();
        rotate(&log).and_then(|()| rotate(&log)).unwrap();
        let sizes =
            ["a.log", "a.log.1"].map(|name| dir.path().join(name).metadata().unwrap().len());
        assert_eq!(sizes, [0, LOG_BYTES_MAX]);
    }
}
