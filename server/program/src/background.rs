//! Runs long jobs at a lower priority, so that they take only the CPU time that changes and
//! requests leave.
//!
//! Only a privileged process may raise a priority again, so these jobs have threads of their own.
//! A job may have to wait for a core, so it must not hold a lock for long that other work needs.

use std::io;
use std::sync::OnceLock;

use anyhow::Context;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Linux gives such a thread a ninth of the share of an ordinary one, so a job always advances.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;
const THREAD_NAME: &str = "background";

/// Lowers the priority of the calling thread to [`NICENESS`] below that of the main thread.
/// Other systems have one priority per process, which stays as it is.
#[allow(unsafe_code, reason = "`getpriority` and `setpriority` have no safe wrappers in nix")]
fn lower_priority() {
    #[cfg(target_os = "linux")]
    // SAFETY: both calls take and return only integers. If one fails, the job merely competes.
    unsafe {
        // A thread inherits its niceness, so an increment would add up in the blocking pool.
        let main = libc::getpriority(libc::PRIO_PROCESS, std::process::id());
        libc::setpriority(libc::PRIO_PROCESS, 0, main + NICENESS);
    }
}

/// Runs `job` at a lower priority, and blocks until it ends.
pub fn run<T: Send>(job: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name(THREAD_NAME.into()).spawn_scoped(scope, || {
                lower_priority();
                job()
            });
        let ended = thread.context("cannot start a thread")?.join();
        Ok(ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Runs `job`, and the tasks that it spawns, at a lower priority. Dropping the future cancels it.
pub async fn spawn<T: Send + 'static>(
    job: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    Ok(AbortOnDropHandle::new(runtime()?.spawn(job)).await?)
}

/// The runtime lasts as long as the process, because a job may leave its connections in a pool.
fn runtime() -> io::Result<&'static Runtime> {
    static RUNTIME: OnceLock<io::Result<Runtime>> = OnceLock::new();
    let built = RUNTIME.get_or_init(|| {
        let mut builder = Builder::new_multi_thread();
        builder.thread_name(THREAD_NAME).on_thread_start(lower_priority).enable_all().build()
    });
    built.as_ref().map_err(|error| io::Error::new(error.kind(), error))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    fn niceness() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("the thread's status");
        // The name, which is the second field, may contain spaces.
        let (_, fields) = stat.rsplit_once(") ").expect("a name");
        fields.split(' ').nth(16).and_then(|field| field.parse().ok()).expect("a number")
    }

    fn lowered(niceness: i32) -> i32 {
        (niceness + NICENESS).min(19)
    }

    #[test]
    fn a_job_has_a_lower_priority_than_its_caller_keeps() {
        let own = niceness();
        assert_eq!(run(niceness).unwrap(), lowered(own));
        assert_eq!(niceness(), own);
    }

    #[tokio::test]
    async fn the_blocking_tasks_of_a_job_share_its_priority() {
        let own = niceness();
        let job = async { [niceness(), tokio::task::spawn_blocking(niceness).await.unwrap()] };
        assert_eq!(spawn(job).await.unwrap(), [lowered(own); 2]);
        assert_eq!(tokio::task::spawn_blocking(niceness).await.unwrap(), own);
    }

    #[tokio::test]
    async fn a_job_ends_with_its_caller() {
        let (started, has_started) = oneshot::channel();
        let (held, is_dropped) = oneshot::channel::<()>();
        let job = spawn(async move {
            started.send(()).unwrap();
            std::future::pending::<()>().await;
            drop(held);
        });
        tokio::select! {
            _ = job => panic!("the job never ends"),
            _ = has_started => {}
        }
        assert!(is_dropped.await.is_err());
    }
}
