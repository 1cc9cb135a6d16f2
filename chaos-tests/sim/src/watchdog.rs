//! Detects a hung simulation by the CPU time of its thread.
//!
//! Elapsed time says little about a simulation, because it grows with the load of the machine. A
//! run that loops exceeds its CPU budget instead. A run that deadlocks uses almost no CPU time,
//! which is far less than the scheduler gives even a process of the lowest priority. Other
//! threads are not counted, because their timers keep running during a deadlock.

use std::os::unix::thread::JoinHandleExt;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

/// The limits of one run.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// The CPU time that the whole run may use.
    cpu_max: Duration,
    /// The interval between measurements.
    window: Duration,
    /// The CPU time that the run must use in each window.
    window_cpu_min: Duration,
}

/// Most runs take seconds. The minimum is 0.03% of a core: about a fifth of the share of a process
/// at `nice 19` that competes with ten busy threads for one core.
pub(crate) const LIMITS: Limits = Limits {
    cpu_max: Duration::from_secs(300),
    window: Duration::from_secs(60),
    window_cpu_min: Duration::from_millis(20),
};

/// Why a run has no outcome.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Panicked,
    Looping { cpu: Duration },
    Stalled { window: Duration },
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Panicked => write!(f, "the simulation panicked"),
            Failure::Looping { cpu } => {
                write!(f, "the simulation did not end after {} s of CPU time", cpu.as_secs())
            }
            Failure::Stalled { window } => {
                write!(f, "the simulation used almost no CPU time for {} s", window.as_secs())
            }
        }
    }
}

/// Waits for the outcome of a run whose CPU time so far is returned by `cpu_time`.
pub(crate) fn wait<T>(
    ended: &Receiver<T>,
    limits: Limits,
    mut cpu_time: impl FnMut() -> Duration,
) -> Result<T, Failure> {
    let mut before = cpu_time();
    let mut was_idle = false;
    loop {
        match ended.recv_timeout(limits.window) {
            Ok(outcome) => return Ok(outcome),
            // A panic drops the sender without an outcome.
            Err(RecvTimeoutError::Disconnected) => return Err(Failure::Panicked),
            Err(RecvTimeoutError::Timeout) => {}
        }
        let cpu = cpu_time();
        if cpu >= limits.cpu_max {
            return Err(Failure::Looping { cpu });
        }
        // One idle window proves nothing: the whole process may have been suspended during it.
        let is_idle = cpu.saturating_sub(before) < limits.window_cpu_min;
        if is_idle && was_idle {
            return Err(Failure::Stalled { window: 2 * limits.window });
        }
        before = cpu;
        was_idle = is_idle;
    }
}

/// Returns the CPU time of a thread, or zero once it has ended. The simulation's own thread must
/// not call this, because all its clocks are simulated.
#[allow(unsafe_code, reason = "the standard library has no clock of CPU time")]
pub(crate) fn cpu_time<T>(thread: &JoinHandle<T>) -> Duration {
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: both pointers are valid, and the handle shows that the thread has not been joined.
    // A call that fails leaves `time` unchanged.
    unsafe {
        if libc::pthread_getcpuclockid(thread.as_pthread_t(), &raw mut clock) == 0 {
            libc::clock_gettime(clock, &raw mut time);
        }
    }
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;

    use super::*;

    const BRIEF: Limits = Limits { window: Duration::from_millis(1), ..LIMITS };

    /// Watches a run that uses the given CPU time in each window, and then ends.
    fn watch(windows_ms: &[u64]) -> Result<(), Failure> {
        let (sender, ended) = mpsc::sync_channel(1);
        let mut windows_ms = [0].iter().chain(windows_ms).peekable();
        let mut cpu = Duration::ZERO;
        wait(&ended, BRIEF, || {
            cpu += Duration::from_millis(*windows_ms.next().expect("the run has not ended"));
            if windows_ms.peek().is_none() {
                sender.send(()).expect("the watchdog is waiting");
            }
            cpu
        })
    }

    #[test]
    fn a_starved_run_may_take_any_time() {
        assert_eq!(watch(&[100; 50]), Ok(()));
    }

    #[test]
    fn a_run_that_loops_ends_at_its_cpu_budget() {
        assert_eq!(watch(&[60_000; 10]), Err(Failure::Looping { cpu: LIMITS.cpu_max }));
    }

    #[test]
    fn a_run_that_hangs_ends_although_it_wakes_up_to_poll() {
        let stalled = Failure::Stalled { window: 2 * BRIEF.window };
        assert_eq!(watch(&[5_000, 1, 1, 1]), Err(stalled));
    }

    #[test]
    fn a_suspended_run_may_continue() {
        assert_eq!(watch(&[5_000, 0, 5_000, 0, 5_000]), Ok(()));
    }

    #[test]
    fn a_panic_is_reported_at_once() {
        let (sender, ended) = mpsc::sync_channel::<()>(1);
        drop(sender);
        assert_eq!(wait(&ended, LIMITS, || Duration::ZERO), Err(Failure::Panicked));
    }

    #[test]
    fn a_blocked_thread_is_found_to_be_stalled() {
        let (_sender, ended) = mpsc::sync_channel::<()>(1);
        let (_release, released) = mpsc::sync_channel::<()>(1);
        let run = std::thread::spawn(move || released.recv());
        let stalled = Failure::Stalled { window: 2 * BRIEF.window };
        assert_eq!(wait(&ended, BRIEF, || cpu_time(&run)), Err(stalled));
    }

    #[test]
    fn a_spinning_thread_is_found_to_be_looping() {
        let (_sender, ended) = mpsc::sync_channel::<()>(1);
        let is_released = Arc::new(AtomicBool::new(false));
        let seen = is_released.clone();
        let run = std::thread::spawn(move || {
            while !seen.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        });
        let cpu_max = Duration::from_millis(20);
        let limits = Limits { cpu_max, window_cpu_min: Duration::ZERO, ..BRIEF };
        let failure = wait(&ended, limits, || cpu_time(&run));
        is_released.store(true, Ordering::Relaxed);
        assert!(matches!(failure, Err(Failure::Looping { .. })), "{failure:?}");
    }
}
