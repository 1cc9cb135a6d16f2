//! The public view of the tables, which has what the pages show.
//!
//! The view is applied in the scan of each table, so it also covers the views, the table functions
//! and every predefined query. A row's [`Restriction`] is the stricter of its own `visibility` and
//! its listing's [present] one.
//!
//! - [`columns`] lists what may be shown. Any other column is null, and so is never read.
//! - [`mask`] drops the hidden rows of a batch, and replaces the withheld values.
//! - [`exec`] keeps the query's own expressions away from the rows until they are masked.
//!
//! [`Restriction`]: platbook_warehouse::restrictions::Restriction

mod columns;
mod exec;
mod mask;
pub(crate) mod present;

use datafusion::common::plan_err;
use datafusion::common::tree_node::TreeNode;
use datafusion::error::Result;
use datafusion::logical_expr::LogicalPlan;

pub(crate) use self::columns::Purpose;
pub(crate) use self::exec::MaskExec;
pub(crate) use self::mask::{Mask, NullColumns};

/// How a client gets the whole tables.
const GRANT: &str = "a key, token or certificate with the permission `private`";

/// Fails if a statement would describe the files or count their rows, which include hidden ones.
pub(crate) fn verify(plan: &LogicalPlan) -> Result<()> {
    if plan.exists(|node| Ok(matches!(node, LogicalPlan::Explain(_) | LogicalPlan::Analyze(_))))? {
        return plan_err!("EXPLAIN requires {GRANT}");
    }
    Ok(())
}
