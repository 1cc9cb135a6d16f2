//! Settings of glibc's allocator, which mallopt(3) describes.

/// Makes all threads share two heaps, unless the operator has set `MALLOC_ARENA_MAX`. Call this
/// before starting the runtime.
///
/// By default there are up to eight heaps per core, and memory that is freed in one cannot be used
/// in another. A large job, such as a refit or a step of a round, runs on any thread of the
/// blocking pool, so in time every heap would grow to the size of the largest job.
#[allow(unsafe_code, reason = "glibc's `mallopt` has no safe wrapper")]
pub fn share_heaps() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: this parameter is an integer that glibc reads when a thread needs a heap.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 2) };
    }
}

/// Returns the free pages of every heap to the system. Call this after a large job.
///
/// By itself, glibc shrinks a heap only at its end, so the scratch space of a job stays resident
/// wherever a result was allocated after it.
#[allow(unsafe_code, reason = "glibc's `malloc_trim` has no safe wrapper")]
pub fn release_free_pages() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the call locks each heap in turn, and changes no allocated block.
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;
    use std::sync::Barrier;

    const THREADS: usize = 8;
    /// A thread's heap is aligned to 64 MiB.
    const HEAP_SHIFT: u32 = 26;
    const IS_ALONE: &str = "ALLOCATOR_TEST_IS_ALONE";

    /// Runs a test in a process of its own, whose heaps no other test has used. Returns `false`
    /// within that process.
    fn passes_alone(test: &str) -> bool {
        if std::env::var_os(IS_ALONE).is_some() {
            return false;
        }
        let mut command = Command::new(std::env::current_exe().expect("the test's program"));
        command.arg(test).env(IS_ALONE, "1");
        let output = command.env_remove("MALLOC_ARENA_MAX").output().expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("1 passed; 0 failed"), "{text}");
        true
    }

    fn resident_kib() -> usize {
        let status = std::fs::read_to_string("/proc/self/status").expect("the process's status");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        line.and_then(|it| it.split_whitespace().next()?.parse().ok()).expect("a size")
    }

    #[test]
    fn scratch_space_between_results_is_released() {
        if passes_alone("scratch_space_between_results_is_released") {
            return;
        }
        // Both sizes are below that at which glibc maps a block separately.
        let job = |_| std::hint::black_box((vec![1_u8; 100 << 10], vec![1_u8; 4 << 10]));
        let (scratch, results): (Vec<_>, Vec<_>) = (0..400).map(job).unzip();
        drop(scratch);
        let before = resident_kib();
        super::release_free_pages();
        let after = resident_kib();
        assert!(after + 30_000 < before, "{before} KiB became {after}");
        assert!(results.iter().flatten().all(|byte| *byte == 1));
    }

    #[test]
    fn threads_allocate_from_shared_heaps() {
        if passes_alone("threads_allocate_from_shared_heaps") {
            return;
        }
        super::share_heaps();
        // A thread that has ended would pass its heap on.
        let all_alive = Barrier::new(THREADS);
        let heap = || {
            let block = std::hint::black_box(vec![1_u8; 4_096]);
            all_alive.wait();
            block.as_ptr().addr() >> HEAP_SHIFT
        };
        let heaps: BTreeSet<usize> = std::thread::scope(|scope| {
            let threads = [(); THREADS].map(|()| scope.spawn(heap));
            threads.into_iter().map(|thread| thread.join().expect("it ends")).collect()
        });
        // The main heap is not aligned, so it can count twice.
        assert!(heaps.len() <= 3, "{heaps:x?}");
    }
}
