//! The rents that a user assumes where a listing states none: a table, or a rate by size.

use std::collections::BTreeMap;

use platbook_api::ApiError;

use crate::bad;

/// Beyond this many square feet, rents grow only with the square root of the area.
const ORDINARY_AREA: f64 = 1_200.0;
/// The table must fit into a link, a saved search and a user's defaults.
const TABLE_BYTES_MAX: usize = 3_000;
/// From a studio to six bedrooms.
const COLUMNS_MAX: usize = 7;
const RENT_MAX: u32 = 100_000;

/// Returns the area to which a rent per square foot applies.
pub(super) fn rentable_area(area: u16) -> f64 {
    let area = f64::from(area);
    area.min((area * ORDINARY_AREA).sqrt())
}

/// Monthly rents by ZIP, and then by the number of bedrooms.
#[derive(Clone, Debug)]
pub(super) struct RentTable(BTreeMap<u32, Vec<Option<u32>>>);

fn parse_row(text: &str) -> Option<(u32, Vec<Option<u32>>)> {
    let (zip, rents) = text.split_once('-')?;
    let is_zip = zip.len() == 5 && zip.bytes().all(|byte| byte.is_ascii_digit());
    let rent = |cell: &str| match cell {
        "" => Some(None),
        _ => cell.parse().ok().filter(|rent| (1..=RENT_MAX).contains(rent)).map(Some),
    };
    let rents: Vec<_> = rents.split('-').map(rent).collect::<Option<_>>()?;
    (is_zip && rents.len() <= COLUMNS_MAX).then_some((zip.parse().ok()?, rents))
}

impl RentTable {
    /// Parses rows such as `98103-1500--2400_98107-1400`. A URL escapes neither separator.
    pub(super) fn parse(text: &str) -> Result<RentTable, ApiError> {
        if text.len() > TABLE_BYTES_MAX {
            return Err(bad(format!("rent_table: the limit is {TABLE_BYTES_MAX} bytes")));
        }
        let mut rows = BTreeMap::new();
        for row in text.split_terminator('_') {
            let (zip, rents) = parse_row(row).ok_or_else(|| {
                bad(format!(
                    "rent_table: `{row}` is not a ZIP and the monthly rents for 0 to 6 bedrooms, \
                     as in `98103-1500-1900-2400`"
                ))
            })?;
            if rows.insert(zip, rents).is_some() {
                return Err(bad(format!("rent_table: {zip:05} has two rows")));
            }
        }
        Ok(RentTable(rows))
    }

    pub(super) fn get(&self, (zip, beds): (u32, u8)) -> Option<f64> {
        self.0.get(&zip)?.get(usize::from(beds))?.map(f64::from)
    }
}
