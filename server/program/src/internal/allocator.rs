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

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;
    use std::sync::Barrier;

    const THREADS: usize = 8;
    /// A thread's heap is aligned to 64 MiB.
    const HEAP_SHIFT: u32 = 26;
    const IS_ALONE: &str = "ALLOCATOR_TEST_IS_ALONE";

    #[test]
    fn threads_allocate_from_shared_heaps() {
        // The limit does not affect the heaps that other tests have created, so this one needs a
        // process of its own.
        if std::env::var_os(IS_ALONE).is_none() {
            let mut command = Command::new(std::env::current_exe().expect("the test's program"));
            command.arg("threads_allocate_from_shared_heaps").env(IS_ALONE, "1");
            let output = command.env_remove("MALLOC_ARENA_MAX").output().expect("it runs");
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(text.contains("1 passed; 0 failed"), "{text}");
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
