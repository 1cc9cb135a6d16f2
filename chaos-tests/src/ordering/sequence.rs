//! One client that writes without timestamps. Every acknowledged write must take effect, whatever
//! the clocks of the routers and nodes say.

use hyper::Method;

use super::{Outcome, Request, Routers, Workloads, listing, read};
use crate::operator::Chance;

pub(super) async fn run(shared: &Workloads, routers: &impl Routers) {
    let mut rng = Chance::new(shared.seed, "sequence");
    let (mut id, mut expected, mut turn) = (shared.id("sequence-0"), None, 0);
    while shared.pause(&mut rng, 3).await {
        // Writes follow each other immediately, so that a small clock error can reorder them.
        for _ in 0..2 {
            turn += 1;
            let body = (rng.below(3) > 0).then(|| listing(&id, rng.below(2), rng.below(2)));
            let method = if body.is_some() { Method::PUT } else { Method::DELETE };
            let request = Request::listing(method, &id, body.clone().unwrap_or_default());
            match Outcome::of(routers.send(turn, &request).await) {
                Outcome::Done => expected = body,
                Outcome::Refused | Outcome::ConditionFailed => {}
                // The write may still take effect at any time, so its listing proves nothing more.
                Outcome::Unknown => (id, expected) = (shared.id(format!("sequence-{turn}")), None),
            }
        }
        turn += rng.below(2);
        let Some(seen) = read(routers, turn, &id).await else { continue };
        let found = seen.map(|(_, body)| body);
        let mut findings = shared.findings();
        findings.in_order += u64::from(found == expected);
        if found != expected {
            findings.violations.push(format!("{id}: wrote {expected:?}, but then read {found:?}"));
            expected = found;
        }
    }
}
