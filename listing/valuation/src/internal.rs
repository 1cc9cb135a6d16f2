//! Items that only the comps service and the console need. They may change in any release.

pub use crate::backtest::{PeriodVisitor, backtest_by_period, test_served_models};
pub use crate::blend::{Blend, Resale, Value, resales};
pub use crate::block::edit::{Edit, edited};
pub use crate::condition::unknown_conditions;
pub use crate::confidence::{Doubt, doubt, gross_adjustment, is_weak};
pub use crate::index::{Change, PriceIndex};
pub use crate::kriging::Forecast;
pub use crate::model::{Models, Parameters};
pub use crate::pricing::bidding::{Bidding, CONTESTS_MAX, Contest};
pub use crate::pricing::renovation::{PriceLevels, Renovation};
pub use crate::pricing::{Hindsight, Pricing, Record, past_estimates};
pub use crate::reach::{ChangedSales, Reach, traced};
pub use crate::read::home_type;
pub use crate::remarks::suspicion::{WordCounts, WordWeights};
pub use crate::remarks::vocabulary::Words;
pub use crate::repair::{after_repair, with_unknown_work};
pub use crate::repeats::{Repeat, deflated, quick_resales, repeat_sales};
