//! Tunes glibc's allocator for servers that pass batches of several megabytes between threads.

/// Applies the settings, unless the operator has chosen others. See mallopt(3).
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code, reason = "glibc's `mallopt` has no safe wrapper")]
pub(crate) fn tune() {
    use nix::libc::{M_MMAP_THRESHOLD, M_MXFAST, M_TRIM_THRESHOLD, mallopt};

    if std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("glibc.malloc.")) {
        return;
    }
    let settings = [
        // Each large allocation merges the fast bins again, when they are no longer in the cache.
        (M_MXFAST, 0),
        // The next batch reuses a buffer, whose pages the kernel would have to map and zero again.
        (M_MMAP_THRESHOLD, 16 << 20),
        (M_TRIM_THRESHOLD, 32 << 20),
    ];
    for (parameter, value) in settings {
        // SAFETY: `mallopt` takes no pointers, and no other thread has been started yet.
        unsafe { mallopt(parameter, value) };
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) fn tune() {}
