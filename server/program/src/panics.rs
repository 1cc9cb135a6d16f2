//! Stops the process when a task or thread panics.
//!
//! Tokio ends only the task that panicked, so a server would keep answering its probes without, for
//! example, the task that starts its replicas. Stopping is always safe, because every program
//! survives SIGKILL. Work whose owner reports the failure is exempt; see
//! [`platbook_server::panics::contained`].

use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use platbook_server::panics::is_contained;
use tracing::error;

use crate::ending;

/// The exit code of any Rust program whose main thread panics.
const EXIT_PANIC: u8 = 101;
/// Time for the main thread to unwind, which removes temporary files and stops child processes.
const UNWIND_MAX: Duration = Duration::from_secs(5);
/// Threads that run third-party code on a user's file or query. Their owners report a panic as an
/// error of that file or query.
const CONTAINED_THREADS: [&str; 2] = ["workbook", "sql-query"];

static IS_ENDING: AtomicBool = AtomicBool::new(false);

/// Records that the program's work is over. Tasks may panic while their runtime is torn down, which
/// must not change the exit code.
pub(crate) fn on_work_ended() {
    IS_ENDING.store(true, Ordering::Relaxed);
}

/// Installs the panic hook, which runs after the default one has printed the message.
pub(crate) fn stop_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        if !IS_ENDING.load(Ordering::Relaxed) {
            on_panic(panic);
        }
    }));
}

fn on_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or_default();
    // A lock that an earlier panic poisoned would fail every later request too.
    let is_lasting = panic.payload_as_str().is_some_and(|text| text.contains("PoisonError"));
    if (is_contained() || CONTAINED_THREADS.contains(&name)) && !is_lasting {
        return;
    }
    error!(%panic, "a task panicked: stopping this process");
    if name != "main" {
        ending::end(EXIT_PANIC);
    }
    // Unwinding waits for the runtime's threads, which may never finish.
    let deadline = std::thread::Builder::new().spawn(|| {
        std::thread::sleep(UNWIND_MAX);
        ending::end(EXIT_PANIC);
    });
    if deadline.is_err() {
        ending::end(EXIT_PANIC);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Mutex;

    use platbook_server::blocking::blocking;
    use platbook_server::panics::{catch_panic, contained};

    use super::*;

    /// Names the scenario that a copy of the test process runs.
    const SCENARIO: &str = "PANIC_SCENARIO";
    const TEST: &str = "panics::tests::a_panic_stops_the_process_unless_an_owner_reports_it";

    fn fail() {
        panic!("planted");
    }

    async fn run(scenario: &str) {
        let has_failed = match scenario {
            "task" => tokio::spawn(async { fail() }).await.is_err(),
            "blocking" => blocking(fail).await.is_err(),
            "thread" => std::thread::spawn(fail).join().is_err(),
            "request" => tokio::spawn(contained(async { fail() })).await.is_err(),
            "blocking request" => contained(blocking(fail)).await.is_err(),
            "caught" => catch_panic(fail).is_none(),
            "task after a request" => {
                catch_panic(fail);
                catch_panic(|| ()).is_some() && blocking(fail).await.is_err()
            }
            "poisoned lock" => {
                let lock = Mutex::new(());
                let hold = || {
                    let _held = lock.lock().expect("never poisoned");
                    fail();
                };
                catch_panic(hold).is_none() && catch_panic(hold).is_none()
            }
            name => {
                let thread = std::thread::Builder::new().name(name.to_string());
                thread.spawn(fail).unwrap().join().is_err()
            }
        };
        assert!(has_failed);
    }

    #[test]
    fn a_panic_stops_the_process_unless_an_owner_reports_it() {
        if let Ok(scenario) = std::env::var(SCENARIO) {
            stop_on_panic();
            return crate::shutdown::runtime().unwrap().block_on(run(&scenario));
        }
        let fatal = ["task", "blocking", "thread", "task after a request", "poisoned lock"];
        let reported = ["request", "blocking request", "caught", "workbook"];
        for (scenarios, code) in [(&fatal[..], EXIT_PANIC), (&reported[..], 0)] {
            for scenario in scenarios {
                let mut copy = Command::new(std::env::current_exe().unwrap());
                copy.args(["--exact", TEST, "--nocapture"]).env(SCENARIO, scenario);
                let ended = copy.output().unwrap();
                assert_eq!(ended.status.code(), Some(code.into()), "{scenario}");
                assert!(String::from_utf8_lossy(&ended.stderr).contains("planted"), "{scenario}");
            }
        }
    }
}
