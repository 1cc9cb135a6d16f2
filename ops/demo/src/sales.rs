//! The real sales that the demonstration replays.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use flate2::read::GzDecoder;
use platbook_installation::Error;

/// One sale as recorded by the county.
#[derive(Clone, Debug)]
pub(crate) struct Sale {
    /// The county's property id, used as the listing id.
    pub(crate) id: String,
    /// The sale date in a sortable format, such as `20141013T000000`.
    pub(crate) date: String,
    /// The price in dollars.
    pub(crate) price: u64,
    pub(crate) bedrooms: u64,
    /// Number of bathrooms, in steps of 0.25. A toilet with a basin counts as 0.5.
    pub(crate) bathrooms: f64,
    /// The area in square feet.
    pub(crate) living_area: u64,
    /// The area in square feet.
    pub(crate) lot: u64,
    pub(crate) floors: String,
    pub(crate) waterfront: bool,
    /// The view rating, from 0 to 4.
    pub(crate) view: u64,
    /// The condition rating, from 1 to 5.
    pub(crate) condition: u64,
    /// The construction grade, from 1 to 13.
    pub(crate) grade: u64,
    /// The area in square feet.
    pub(crate) basement: u64,
    pub(crate) built: u64,
    /// The year of renovation, or 0 if never renovated.
    pub(crate) renovated: u64,
    pub(crate) zip: String,
    pub(crate) latitude: f64,
    pub(crate) longitude: f64,
}

/// All sales in order of date, and the city of each ZIP.
#[derive(Clone, Debug)]
pub struct Sales {
    pub(crate) sales: Vec<Sale>,
    pub(crate) cities: BTreeMap<String, String>,
}

/// The data's sources and licences.
pub const SOURCES: &str = include_str!("../data/SOURCES.md");
const SALES: &[u8] = include_bytes!("../data/king-county-sales.csv.gz");
const CITIES: &str = include_str!("../data/king-county-cities.csv");

impl Sales {
    /// Loads the sales embedded in the binary.
    pub fn built_in() -> Result<Sales, Error> {
        Sales::parse(SALES, CITIES)
    }

    /// Loads the sales and cities from a directory laid out like `ops/demo/data`.
    pub fn read(dir: &Path) -> Result<Sales, Error> {
        let read = |name: &str| {
            let path = dir.join(name);
            std::fs::read(&path).map_err(|source| Error::File { path, source })
        };
        let (sales, cities) = (read("king-county-sales.csv.gz")?, read("king-county-cities.csv")?);
        Sales::parse(&sales, &String::from_utf8_lossy(&cities))
    }

    fn parse(packed: &[u8], cities: &str) -> Result<Sales, Error> {
        let mut text = String::new();
        GzDecoder::new(packed).read_to_string(&mut text).map_err(|error| Error::Malformed {
            what: "the gzip-compressed sales file".to_string(),
            reason: error.to_string(),
        })?;
        let mut sales = Vec::new();
        for (at, line) in text.lines().enumerate().skip(1) {
            let what = || format!("line {} of the sales", at + 1);
            let sale = parse(line).map_err(|reason| Error::Malformed { what: what(), reason })?;
            sales.push(sale);
        }
        sales.sort_by(|a, b| (&a.date, &a.id).cmp(&(&b.date, &b.id)));
        let pairs = cities.lines().skip(1).filter_map(|line| line.split_once(','));
        let cities = pairs.map(|(zip, city)| (zip.to_string(), city.to_string())).collect();
        Ok(Sales { sales, cities })
    }

    /// Returns the number of sales.
    pub fn count(&self) -> usize {
        self.sales.len()
    }

    pub(crate) fn city(&self, sale: &Sale) -> &str {
        self.cities.get(&sale.zip).map_or("King County", String::as_str)
    }

    /// The ZIPs of the county.
    pub fn zips(&self) -> Vec<String> {
        self.cities.keys().cloned().collect()
    }
}

fn parse(line: &str) -> Result<Sale, String> {
    let fields: Vec<&str> = line.split(',').map(|field| field.trim_matches('"')).collect();
    let field = |at: usize| fields.get(at).copied().ok_or("a field is missing");
    // Some prices are written as 1.225e+006.
    let number = |at: usize| -> Result<f64, String> {
        field(at)?.parse().map_err(|_| format!("field {} is not a number", at + 1))
    };
    let whole = |at: usize| -> Result<u64, String> { Ok(number(at)? as u64) };
    Ok(Sale {
        id: field(0)?.to_string(),
        date: field(1)?.to_string(),
        price: whole(2)?,
        bedrooms: whole(3)?,
        bathrooms: number(4)?,
        living_area: whole(5)?,
        lot: whole(6)?,
        floors: field(7)?.to_string(),
        waterfront: whole(8)? == 1,
        view: whole(9)?,
        condition: whole(10)?,
        grade: whole(11)?,
        basement: whole(13)?,
        built: whole(14)?,
        renovated: whole(15)?,
        zip: field(16)?.to_string(),
        latitude: number(17)?,
        longitude: number(18)?,
    })
}

#[cfg(test)]
pub(crate) fn for_tests() -> Sales {
    Sales::built_in().expect("the data is part of the program")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_data_has_the_size_that_its_source_states() {
        let Sales { sales, cities } = for_tests();
        let ids: BTreeSet<&str> = sales.iter().map(|sale| sale.id.as_str()).collect();
        let zips: BTreeSet<&str> = sales.iter().map(|sale| sale.zip.as_str()).collect();
        assert_eq!((sales.len(), ids.len(), zips.len()), (21_613, 21_436, 70));
        assert!(zips.iter().all(|zip| cities.contains_key(*zip)));
        let first = sales.iter().find(|sale| sale.id == "7129300520").expect("the first line");
        assert_eq!((first.price, first.zip.as_str(), first.bedrooms), (221_900, "98178", 3));
        assert!(sales.iter().all(|sale| sale.price > 10_000), "1.225e+006 is read as a number");
    }
}
