//! The integration tests of `platbook-node`.

mod catch_up;
mod clock;
mod cluster;
mod comparison;
mod contents;
mod cut_off;
mod fenced;
mod follow;
mod garbage;
mod grow;
mod harness;
mod lost_history;
mod power;
mod quiet;
mod reclaim;
mod scrub;
mod slow_disk;
mod split;
mod stalls;
mod upgrade;
