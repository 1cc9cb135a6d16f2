//! The entry points of the backup and restore programs.

pub mod backup;
pub mod restore;

use platbook_program::run::{EXIT_FAILURE, EXIT_USAGE};
use platbook_storage::{LocationError, is_outage};

fn exit_code(error: &anyhow::Error) -> u8 {
    let is_usage = error.is::<LocationError>() && !is_outage(error.as_ref());
    if is_usage { EXIT_USAGE } else { EXIT_FAILURE }
}
