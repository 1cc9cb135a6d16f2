//! The real sales that the demonstration and the fault injection replay.

use std::path::PathBuf;

use platbook_installation::Error;

use crate::Sales;

/// Which sales to replay.
#[derive(Clone, Debug, clap::Args)]
pub struct SalesArgs {
    /// Read sales from this directory instead of using the built-in data
    #[arg(long, value_name = "DIR")]
    sales: Option<PathBuf>,
}

impl SalesArgs {
    /// Reads the sales.
    pub fn read(&self) -> Result<Sales, Error> {
        self.sales.as_deref().map_or_else(Sales::built_in, Sales::read)
    }
}
