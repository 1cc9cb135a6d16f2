//! Items that only Platbook's own services need. They may change in any release.

pub use crate::background::{Background, DAYS_MAX, origin};
pub use crate::catalog::{Values, lists, with_filters};
pub use crate::strategy::activity::{Activity, ActivityFilter};
pub use crate::strategy::inputs::{Cost, Inputs, Worth};
pub use crate::strategy::outcome::{
    CostDoubt, Figures, Goal, Outcome, Payment, RentSource, Rental, Resale,
};
pub use crate::strategy::terms::{Plan, Term, Terms};
pub use crate::strategy::{Fit, Strategy};
