//! A seeded generator that writes one listing in many spellings, for tests.
//!
//! [`Sample`] holds the expected values. Its spellings are written out here instead of being taken
//! from the model's tables, so a missing table entry fails a test.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::{Date, Market, Price, PriceKind, Status};

/// The true values of a listing. Tests may change them before calling [`Sample::spell`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// The status.
    pub status: Status,
    /// The market. Rents are monthly.
    pub market: Market,
    /// The asking price.
    pub list_price: u64,
    /// The closing price, written only if the status is `Closed`.
    pub close_price: u64,
    /// The date on which the listing came on the market.
    pub listed_on: Date,
    /// The closing date, written only if the status is `Closed`.
    pub closed_on: Date,
    /// The number of bedrooms.
    pub beds: u16,
    /// The number of bathrooms, a multiple of 0.5.
    pub baths: f64,
    /// The living area in square feet.
    pub living_area: u32,
    /// The lot size in square feet.
    pub lot_square_feet: f64,
    /// The year of construction.
    pub year_built: u16,
    /// The latitude and longitude.
    pub coordinates: (f64, f64),
    /// The house number in `N SW Tamarack Ave #4B, Exampleton, OR`.
    pub house_number: u32,
    /// Whether the lot borders water.
    pub is_waterfront: bool,
    /// Whether the listing may be shown.
    pub is_public: bool,
    /// Whether the street address may be shown.
    pub shows_address: bool,
}

impl Sample {
    /// Generates a public listing with a visible address.
    pub fn new(seed: u64) -> Sample {
        let mut rng = StdRng::seed_from_u64(seed);
        let market = pick(&mut rng, &[Market::Sale, Market::Sale, Market::Lease, Market::Land]);
        let step = if market == Market::Lease { 10 } else { 1_000 };
        let list_price = rng.random_range(100..1_500) * step;
        let listed_on = Date(rng.random_range(18_000..20_000));
        let statuses =
            [Status::Active, Status::ActiveUnderContract, Status::Pending, Status::Closed];
        Sample {
            status: pick(&mut rng, &statuses),
            market,
            list_price,
            close_price: list_price - 5 * step,
            listed_on,
            closed_on: Date(listed_on.0 + rng.random_range(10..90)),
            beds: rng.random_range(1..7),
            baths: f64::from(rng.random_range(2..9)) / 2.0,
            living_area: rng.random_range(500..5_000),
            lot_square_feet: f64::from(rng.random_range(2_000..90_000)),
            year_built: rng.random_range(1900..2019),
            coordinates: (f64::from(rng.random_range(45_000..46_000)) / 1e3, -122.625),
            house_number: rng.random_range(1..9_999),
            is_waterfront: rng.random(),
            is_public: true,
            shows_address: true,
        }
    }

    /// Writes the listing as one line of JSON, in a spelling determined by `seed`.
    pub fn spell(&self, id: &str, zip: &str, seed: u64) -> String {
        let mut out = Writer { rng: StdRng::seed_from_u64(seed), fields: Vec::new() };
        self.write_offer(&mut out);
        self.write_structure(&mut out);
        self.write_location(&mut out, zip);
        let display = ["Internet Entire Listing Display YN", "Mlg Can View", "ACT_IDX Opt In YN"];
        out.flag(&display, self.is_public);
        out.flag(&["Internet Address Display YN", "Internet Address Display"], self.shows_address);
        out.put(&["Private Remarks"], &[json!("Lockbox code 4711")]);
        let fields = out.fields.join(",");
        format!(r#"{{"ListingKey":{},"PostalCode":{},{fields}}}"#, json!(id), json!(zip))
    }

    fn write_offer(&self, out: &mut Writer) {
        let local = match self.status {
            Status::Active => "Back On Market",
            Status::ActiveUnderContract => "Contingent",
            Status::Pending => "Pending Inspection",
            Status::Closed => "Sold",
            other => other.name(),
        };
        out.lookup(&["Standard Status", "Mls Status", "Status"], &[self.status.name(), local]);
        let types = match self.market {
            Market::Sale => ["Residential", "RESI"],
            Market::Lease => ["Residential Lease", "Rental"],
            Market::Land => ["Land", "Vacant Land"],
        };
        out.lookup(&["Property Type"], &types);
        out.money(&["List Price", "Asking Price"], self.list_price);
        out.date(&["On Market Date", "Listing Contract Date", "List Date"], self.listed_on);
        if self.status == Status::Closed {
            out.money(&["Close Price", "Sold Price"], self.close_price);
            out.date(&["Close Date", "Sold Date"], self.closed_on);
        } else {
            out.put(&["Close Price"], &[json!(0), json!(null), json!(""), json!("N/A")]);
            out.put(&["Close Date"], &[json!("1900-01-01"), json!("0000-00-00"), json!(null)]);
        }
    }

    fn write_structure(&self, out: &mut Writer) {
        out.number(&["Bedrooms Total", "Beds"], self.beds.into());
        out.number(&["Year Built"], self.year_built.into());
        if out.rng.random() {
            out.number(&["Bathrooms Total Decimal", "Baths"], self.baths);
        } else {
            out.number(&["Bathrooms Full", "Full Baths"], self.baths.trunc());
            out.number(&["Bathrooms Half", "Bathrooms Partial"], self.baths.fract() * 2.0);
        }
        let area = self.living_area;
        if out.rng.random() {
            let text = format!("{} sq ft", &dollars(area.into())[1..]);
            out.put(&["Living Area", "Square Feet", "Sqft"], &[json!(area), json!(text)]);
            out.number(&["Lot Size Square Feet", "Lot Sqft"], self.lot_square_feet);
        } else {
            out.number(&["Living Area"], f64::from(area) * 0.3048 * 0.3048);
            out.lookup(&["Living Area Units"], &["Square Meters"]);
            out.number(&["Lot Size Acres"], self.lot_square_feet / 43_560.0);
        }
        out.flag(&["Waterfront YN", "Waterfront"], self.is_waterfront);
        let heating = [json!(["Forced Air", "Heat Pump"]), json!("ForcedAir,HeatPump")];
        out.put(&["Heating"], &heating);
    }

    fn write_location(&self, out: &mut Writer, zip: &str) {
        let number = self.house_number;
        if out.rng.random() {
            let locality = format!("Unit 4B, Exampleton, OR {zip}");
            let endings = ["#4B", "Apt. 4B", &locality, &locality.replace(',', "")];
            let lines = endings.map(|end| json!(format!("{number} SW Tamarack Ave {end}")));
            out.put(&["Unparsed Address", "Address"], &lines);
        } else {
            out.put(&["Street Number"], &[json!(number), json!(number.to_string())]);
            out.put(&["Street Dir Prefix"], &[json!("SW")]);
            out.put(&["Street Name"], &[json!("Tamarack")]);
            out.put(&["Street Suffix"], &[json!("Ave")]);
            out.put(&["Unit Number"], &[json!("4B"), json!("#4B"), json!("Unit 4B")]);
        }
        out.put(&["City"], &[json!("Exampleton"), json!(" Exampleton ")]);
        out.lookup(&["State Or Province", "State"], &["OR", "Oregon"]);
        out.number(&["Latitude", "Lat"], self.coordinates.0);
        out.number(&["Longitude", "Lng"], self.coordinates.1);
    }
}

fn pick<T: Clone>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())].clone()
}

fn dollars(amount: u64) -> String {
    Price { amount, kind: PriceKind::Asking, is_rent: false, frequency: None }.to_string()
}

/// Collects JSON fields in random order.
struct Writer {
    rng: StdRng,
    fields: Vec<String>,
}

impl Writer {
    fn respell(&mut self, names: &[&str]) -> String {
        let name = pick(&mut self.rng, names);
        match self.rng.random_range(0..6) {
            0 => name.replace(' ', ""),
            1 => name.replace(' ', "").replace("YN", "Yn"),
            2 => name.replace(' ', "").to_lowercase(),
            3 => name.replace(' ', "_").to_lowercase(),
            4 => name.to_uppercase(),
            _ => name.to_string(),
        }
    }

    fn put(&mut self, names: &[&str], values: &[Value]) {
        let field = format!("\"{}\":{}", self.respell(names), pick(&mut self.rng, values));
        self.fields.insert(self.rng.random_range(0..=self.fields.len()), field);
    }

    fn lookup(&mut self, names: &[&str], values: &[&str]) {
        let value = self.respell(values);
        self.put(names, &[json!(value)]);
    }

    fn number(&mut self, names: &[&str], number: f64) {
        self.put(names, &[json!(number), json!(number.to_string()), json!(format!(" {number:?}"))]);
    }

    fn money(&mut self, names: &[&str], amount: u64) {
        let text = dollars(amount);
        let coded = format!("{}.00 USD", &text[1..]);
        self.put(names, &[json!(amount), json!(format!("{amount}.00")), json!(text), json!(coded)]);
    }

    fn flag(&mut self, names: &[&str], flag: bool) {
        let words = if flag { ["Y", "Yes", "t", "TRUE"] } else { ["N", "No", "f", "FALSE"] };
        let word = pick(&mut self.rng, &words);
        self.put(names, &[json!(flag), json!(u8::from(flag)), json!(word)]);
    }

    fn date(&mut self, names: &[&str], date: Date) {
        let formats = ["%F", "%-m/%-d/%Y", "%B-%-d-%Y", "%Y%m%d", "%F 00:00:00", "%FT00:00:00Z"];
        let time = jiff::Timestamp::from_second(i64::from(date.0) * 86_400).unwrap_or_default();
        self.put(names, &formats.map(|format| json!(time.strftime(format).to_string())));
    }
}
