//! Starts and signals child processes that exit when their parent does.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{Error, http, wait};

/// The environment variable that passes the parent's id to a `platbook` process, so that the kernel
/// terminates it when the parent exits.
pub const PARENT: &str = "PLATBOOK_PARENT";
/// Timeout for a process to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Timeout for a graceful shutdown, which the processes limit to 10 s.
pub const DRAIN_WITHIN: Duration = Duration::from_secs(12);
/// Number of log lines included in an error.
const TAIL_LINES: usize = 15;

/// The command and settings used to start or restart a process.
#[derive(Clone, Debug)]
pub struct Program {
    /// The name used in messages and for the log file, such as `node-1`.
    pub name: String,
    /// The `platbook` binary.
    pub binary: PathBuf,
    /// The command-line arguments.
    pub args: Vec<OsString>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    /// Directory for the log.
    pub logs: PathBuf,
}

impl Program {
    /// Describes a command without additional environment variables.
    pub fn new(
        name: impl Into<String>,
        binary: impl Into<PathBuf>,
        args: impl IntoIterator<Item: Into<OsString>>,
        logs: impl Into<PathBuf>,
    ) -> Program {
        let args = args.into_iter().map(Into::into).collect();
        Program {
            name: name.into(),
            binary: binary.into(),
            args,
            env: Vec::new(),
            logs: logs.into(),
        }
    }
}

/// A child process, which is killed and reaped on drop.
///
/// Start it from a thread that outlives it, such as the main thread, a test's thread or a runtime
/// worker: the kernel treats the spawning *thread* as the parent.
#[derive(Debug)]
pub struct Process {
    program: Program,
    /// Additional arguments, which may change between restarts.
    flags: Vec<OsString>,
    child: Child,
    is_killed: bool,
}

impl Process {
    /// Starts `program`; stdout and stderr are appended to its log.
    pub fn start(program: Program) -> Result<Process, Error> {
        Process::launch(program, Vec::new())
    }

    fn launch(program: Program, flags: Vec<OsString>) -> Result<Process, Error> {
        let path = log_path(&program);
        let file = |source| Error::File { path: path.clone(), source };
        std::fs::create_dir_all(&program.logs).map_err(file)?;
        let log = File::options().create(true).append(true).open(&path).map_err(file)?;
        let child = Command::new(&program.binary)
            .args(&program.args)
            .args(&flags)
            // A child that is itself an installation must not be found by the user's commands.
            .env("XDG_STATE_HOME", &program.logs)
            .envs(program.env.iter().cloned())
            .env(PARENT, std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone().map_err(file)?))
            .stderr(Stdio::from(log))
            // Only the parent should receive Ctrl-C, so that it can stop its children in order.
            .process_group(0)
            .spawn()
            .map_err(|source| Error::Start { name: program.name.clone(), source })?;
        Ok(Process { program, flags, child, is_killed: false })
    }

    /// Returns the process's name.
    pub fn name(&self) -> &str {
        &self.program.name
    }

    /// Returns the settings that the process was started with.
    pub fn program(&self) -> &Program {
        &self.program
    }

    /// Returns the path of the executable.
    pub fn binary(&self) -> &Path {
        &self.program.binary
    }

    /// Returns the process id, which is valid until the process is reaped.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the path of the log file.
    pub fn log(&self) -> PathBuf {
        log_path(&self.program)
    }

    /// Returns an error that includes the last log lines if the process has exited.
    pub fn check(&mut self) -> Result<(), Error> {
        match self.child.try_wait() {
            Ok(Some(status)) => Err(self.ended(status)),
            Ok(None) => Ok(()),
            Err(source) => Err(self.signal_error(source)),
        }
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) -> Result<(), Error> {
        self.is_killed = true;
        let ended = self.child.kill().and_then(|()| self.child.wait());
        ended.map(|_| ()).map_err(|source| self.signal_error(source))
    }

    /// Sends SIGKILL without waiting, so that several processes can be killed simultaneously. Call
    /// [`Process::kill`] afterwards to reap it.
    pub fn start_killing(&mut self) -> Result<(), Error> {
        self.is_killed = true;
        self.child.kill().map_err(|source| self.signal_error(source))
    }

    /// Returns whether the process was killed through [`Process::kill`] or
    /// [`Process::start_killing`].
    pub fn is_killed(&self) -> bool {
        self.is_killed
    }

    /// Restarts an exited process with the same arguments.
    pub fn start_again(&mut self) -> Result<(), Error> {
        *self = Process::launch(self.program.clone(), self.flags.clone())?;
        Ok(())
    }

    /// Restarts the process from `binary`, which later restarts also use.
    pub fn start_as(&mut self, binary: &Path) -> Result<(), Error> {
        self.program.binary = binary.to_owned();
        self.start_again()
    }

    /// Restarts the process with `flags`, which later restarts also use.
    pub fn start_with(&mut self, flags: &[OsString]) -> Result<(), Error> {
        self.flags = flags.to_vec();
        self.start_again()
    }

    /// Pauses the process with SIGSTOP.
    pub fn pause(&mut self) -> Result<(), Error> {
        self.signal(Signal::SIGSTOP)
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&mut self) -> Result<(), Error> {
        self.signal(Signal::SIGCONT)
    }

    /// Returns the process id, which the system may reuse after the process exits.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub fn interrupt(&mut self) -> Result<(), Error> {
        self.signal(Signal::SIGINT)
    }

    /// Sends SIGTERM to request a graceful shutdown.
    pub fn ask_to_end(&mut self) -> Result<(), Error> {
        self.signal(Signal::SIGTERM)
    }

    /// Sends SIGTERM and waits for the process to exit. After `longest`, kills it and returns an
    /// error.
    pub async fn terminate(&mut self, longest: Duration) -> Result<ExitStatus, Error> {
        self.ask_to_end()?;
        self.ended_within(longest).await
    }

    /// Waits for the process to exit. After `longest`, kills it and returns an error.
    pub async fn ended_within(&mut self, longest: Duration) -> Result<ExitStatus, Error> {
        let what = format!("{} has exited", self.program.name);
        let ended = wait::until(&what, longest, async || match self.child.try_wait() {
            Ok(Some(status)) => Ok(Ok(status)),
            Ok(None) => Err("the process is still running"),
            Err(source) => Ok(Err(self.signal_error(source))),
        });
        match ended.await {
            Ok(status) => status,
            Err(late) => {
                self.kill()?;
                Err(late)
            }
        }
    }

    fn signal(&mut self, signal: Signal) -> Result<(), Error> {
        // Once the process has been reaped, its id may have been reused.
        self.check()?;
        kill(Pid::from_raw(self.child.id().cast_signed()), signal)
            .map_err(|errno| self.signal_error(errno.into()))
    }

    fn signal_error(&self, source: std::io::Error) -> Error {
        Error::Signal { name: self.program.name.clone(), source }
    }

    fn ended(&self, status: ExitStatus) -> Error {
        let log = self.log();
        let text = std::fs::read(&log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
        Error::Ended { name: self.program.name.clone(), status, log, tail }
    }
}

/// Waits until the readiness probe of `process`, which listens on `address`, succeeds.
pub async fn ready(process: &mut Process, address: &str) -> Result<(), Error> {
    let what = format!("{} is ready", process.name());
    wait::until(&what, READY_WITHIN, async || {
        // A process that has exited will never be ready, so report the exit immediately.
        if let Err(ended) = process.check() {
            return Ok(Err(ended));
        }
        http::ready(address).await.map(Ok)
    })
    .await?
}

/// Shuts down the `servers` one after another, and then the `nodes`. Those stop together, because
/// the last ones would have no peers to transfer leadership to.
pub async fn stop_store(servers: [&mut Process; 3], nodes: &mut [Process]) -> Result<(), Error> {
    for process in servers {
        process.terminate(DRAIN_WITHIN).await?;
    }
    nodes.iter_mut().try_for_each(Process::ask_to_end)?;
    for node in nodes {
        node.ended_within(DRAIN_WITHIN).await?;
    }
    Ok(())
}

impl Drop for Process {
    fn drop(&mut self) {
        // Ignore errors, since the process may have exited already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn log_path(program: &Program) -> PathBuf {
    Path::new(&program.logs).join(format!("{}.log", program.name))
}
