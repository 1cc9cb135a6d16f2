//! Limits the sign-in links per address and per client over a sliding window.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use blake3::Hash;

pub(crate) const WINDOW_MS: u64 = 15 * 60_000;
const PER_ADDRESS_MAX: u32 = 5;
const PER_CLIENT_MAX: u32 = 30;
/// Bounds the memory used. All requests are refused while the window is full.
const ENTRIES_MAX: usize = 200_000;

/// Returns the keys under which a request is counted, each with its limit.
pub(crate) fn limits(address: &str, client: Option<&str>) -> Vec<(Hash, u32)> {
    // `name+tag@domain` reaches the same mailbox as `name@domain`.
    let (name, domain) = address.rsplit_once('@').unwrap_or((address, ""));
    let name = name.split('+').next().unwrap_or(name);
    let key = |text: String| blake3::hash(text.as_bytes());
    let mut limits = vec![(key(format!("{name}@{domain}")), PER_ADDRESS_MAX)];
    limits.extend(client.map(|client| (key(format!("client {client}")), PER_CLIENT_MAX)));
    limits
}

/// The counters of a single process. Replicas share theirs through PostgreSQL instead.
#[derive(Default)]
pub(crate) struct Throttle {
    counts: HashMap<Hash, u32>,
    /// The counted keys with their expiry times, oldest first.
    window: VecDeque<(u64, Hash)>,
}

impl Throttle {
    /// Counts a request, or returns `false` if it exceeds a limit.
    pub(crate) fn admit(&mut self, address: &str, client: Option<&str>, now: u64) -> bool {
        while let Some(&(_, key)) = self.window.front().filter(|(expires, _)| *expires <= now) {
            self.window.pop_front();
            if let Entry::Occupied(count) = self.counts.entry(key).and_modify(|count| *count -= 1)
                && *count.get() == 0
            {
                count.remove();
            }
        }
        let limits = limits(address, client);
        let is_reached = limits.iter().any(|(key, max)| self.counts.get(key) >= Some(max));
        if is_reached || self.window.len() >= ENTRIES_MAX {
            return false;
        }
        for (key, _) in limits {
            *self.counts.entry(key).or_default() += 1;
            self.window.push_back((now + WINDOW_MS, key));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_apply_per_mailbox_and_client_until_the_window_has_passed() {
        let mut throttle = Throttle::default();
        let tagged = (0..99).filter(|n| throttle.admit(&format!("a+{n}@b.c"), None, 0));
        assert_eq!(tagged.count(), 5);
        let one_client = (0..99).filter(|n| throttle.admit(&format!("{n}@b.c"), Some("x"), 0));
        assert_eq!(one_client.count(), 30);
        assert!(!throttle.admit("a@b.c", None, WINDOW_MS - 1));
        assert!(throttle.admit("a@b.c", Some("x"), WINDOW_MS));
        assert_eq!(throttle.counts.len(), 2);
    }
}
