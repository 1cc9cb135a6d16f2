//! Guarantees that every fault is reverted, even if this process dies.
//!
//! A second process, the *watchdog*, receives each undo action over a pipe before the fault is
//! injected. If the pipe closes with actions still pending, this process has died and the watchdog
//! performs them. The watchdog has a separate process group, so that Ctrl-C does not terminate
//! both.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::process::PARENT;

/// Identifies a process by id and start time, because ids are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessRef {
    pid: u32,
    /// The start time, in clock ticks since boot.
    started: u64,
}

impl ProcessRef {
    /// Looks up the process that currently has this id.
    pub fn is(pid: u32) -> Option<ProcessRef> {
        Some(ProcessRef { pid, started: started(pid)? })
    }

    fn signal(self, signal: Signal) {
        if started(self.pid) == Some(self.started) {
            // The process may have just exited, leaving nothing to undo.
            let _ = kill(Pid::from_raw(self.pid.cast_signed()), signal);
        }
    }
}

/// Reads a process's start time: field 22 of `/proc/PID/stat`, the 20th after the name.
fn started(pid: u32) -> Option<u64> {
    let line = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, behind_name) = line.rsplit_once(')')?;
    behind_name.split_whitespace().nth(19)?.parse().ok()
}

/// An action that reverts a fault. It is idempotent, and harmless if the fault was never injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Undo {
    /// Sends SIGCONT to a paused process.
    Resume(ProcessRef),
    /// Sends SIGTERM to a fault-injecting process, such as `strace`.
    End(ProcessRef),
    /// Deletes a file that fills a disk.
    Remove(PathBuf),
    /// Unmounts a file system.
    Unmount(PathBuf),
}

impl Undo {
    /// Performs the action.
    pub fn perform(&self) {
        match self {
            Undo::Resume(process) => process.signal(Signal::SIGCONT),
            Undo::End(process) => process.signal(Signal::SIGTERM),
            // The file may not exist any more.
            Undo::Remove(path) => drop(std::fs::remove_file(path)),
            Undo::Unmount(path) => {
                // Unmount lazily, since an exiting process may still be using the file system.
                let mut umount = Command::new("umount");
                let umount = umount.arg("-l").arg(path).stdin(Stdio::null());
                drop(umount.stdout(Stdio::null()).stderr(Stdio::null()).status());
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Line {
    Register(u64, Undo),
    Done(u64),
}

/// A handle on the watchdog. Clones share it.
#[derive(Clone, Debug)]
pub struct Watchdog(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    /// `None` once the last handle is dropped.
    pipe: Option<ChildStdin>,
    child: Child,
    last: u64,
}

impl Watchdog {
    /// Starts `platbook chaos watchdog`.
    pub fn start(binary: &Path) -> Result<Watchdog, Error> {
        let failed = |source| Error::Start { name: "the watchdog".to_string(), source };
        let mut child = Command::new(binary)
            .args(["chaos", "watchdog"])
            // The watchdog must outlive this process.
            .env_remove(PARENT)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(failed)?;
        let pipe = child.stdin.take();
        Ok(Watchdog(Arc::new(Mutex::new(Inner { pipe, child, last: 0 }))))
    }

    /// Registers an action; call it before the fault is injected.
    pub fn register(&self, undo: Undo) -> Result<UndoGuard, Error> {
        let mut inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        inner.last += 1;
        let number = inner.last;
        inner.send(&Line::Register(number, undo.clone()))?;
        drop(inner);
        Ok(UndoGuard { watchdog: self.clone(), number, undo })
    }
}

impl Inner {
    fn send(&mut self, line: &Line) -> Result<(), Error> {
        let mut text = serde_json::to_vec(line).unwrap_or_default();
        text.push(b'\n');
        let failed = |source| Error::Signal { name: "the watchdog".to_string(), source };
        match &mut self.pipe {
            Some(pipe) => pipe.write_all(&text).map_err(failed),
            None => Ok(()),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.pipe = None;
        // The watchdog exits when its pipe closes.
        let _ = self.child.wait();
    }
}

/// A registered action. Dropping the guard performs it.
#[derive(Debug)]
#[must_use = "dropping the guard undoes the fault"]
pub struct UndoGuard {
    watchdog: Watchdog,
    number: u64,
    undo: Undo,
}

impl Drop for UndoGuard {
    fn drop(&mut self) {
        self.undo.perform();
        let mut inner = self.watchdog.0.lock().unwrap_or_else(PoisonError::into_inner);
        // If the watchdog is gone, there is nothing to cancel.
        let _ = inner.send(&Line::Done(self.number));
    }
}

/// Runs the watchdog: reads until the pipe closes, performs the pending actions in reverse order,
/// and returns their number.
pub fn watch(lines: impl BufRead) -> usize {
    let mut pending = BTreeMap::new();
    for line in lines.lines() {
        // A truncated line means that the writer died before it injected the fault.
        let Ok(line) = line.map_err(drop).and_then(|l| serde_json::from_str(&l).map_err(drop))
        else {
            break;
        };
        match line {
            Line::Register(number, undo) => drop(pending.insert(number, undo)),
            Line::Done(number) => drop(pending.remove(&number)),
        }
    }
    pending.values().rev().for_each(Undo::perform);
    pending.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_pid_is_not_signalled() {
        let own = ProcessRef::is(std::process::id()).expect("this process runs");
        assert_eq!(ProcessRef::is(own.pid), Some(own));
        // If the start time were ignored, this would terminate the test process.
        Undo::End(ProcessRef { started: own.started + 1, ..own }).perform();
        assert_eq!(ProcessRef::is(u32::MAX >> 1), None);
    }

    #[test]
    fn open_actions_are_performed_when_the_pipe_ends() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = [1, 2, 3].map(|number| dir.path().join(number.to_string()));
        paths.iter().for_each(|path| std::fs::write(path, "").expect("written"));
        let line = |line: Line| serde_json::to_string(&line).expect("JSON") + "\n";
        let pending = |at: usize| line(Line::Register(at as u64, Undo::Remove(paths[at].clone())));
        let text =
            [pending(0), pending(1), line(Line::Done(0)), pending(2), "{\"Register\":[4".into()]
                .concat();
        assert_eq!(watch(text.as_bytes()), 2);
        assert_eq!(paths.each_ref().map(|path| path.exists()), [true, false, false]);
    }
}
