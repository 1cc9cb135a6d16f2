//! A brute-force reference search that shares no code with the service.

use std::collections::BTreeSet;

use serde_json::Value;

/// The generated fields in which plurals are reduced, each with the noun that its values imply.
const DESCRIPTIONS: &str = "PublicRemarks: Appliances: CommunityFeatures:community Cooling: \
    ConstructionMaterials: ExteriorFeatures: Flooring:floor Heating:heat InteriorFeatures: Levels: \
    ParkingFeatures:parking PropertyCondition:condition Roof:roof View:view WaterfrontFeatures:";
/// The generated fields in which abbreviations are expanded.
const NAMES: &str = "UnparsedAddress: City: StateOrProvince: CountyOrParish:county ListingId: \
    SubdivisionName: MLSAreaMajor: ElementarySchool:school HighSchool:school";
const ABBREVIATIONS: &str = "ave:avenue av:avenue st:street pl:place ct:court dr:drive wy:way \
    n:north s:south e:east w:west ne:northeast nw:northwest se:southeast sw:southwest is:island \
    prk:park rdge:ridge est:estate";

/// A parsed listing.
pub(crate) struct Listing {
    pub(crate) id: String,
    pub(crate) zip: String,
    pub(crate) body: Value,
    words: BTreeSet<String>,
    names: BTreeSet<String>,
}

/// The criteria of a search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Search {
    pub(crate) words: Vec<String>,
    pub(crate) zips: Vec<String>,
    pub(crate) status: Option<String>,
    pub(crate) price: (Option<u64>, Option<u64>),
    pub(crate) min_beds: Option<u64>,
    pub(crate) max_baths: Option<f64>,
    /// South, west, north, east.
    pub(crate) bounds: Option<[f64; 4]>,
    /// Latitude, longitude, kilometres.
    pub(crate) circle: Option<[f64; 3]>,
    /// Corners of a triangle.
    pub(crate) triangle: Option<[[f64; 2]; 3]>,
}

fn pairs(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.split(' ').filter_map(|pair| pair.split_once(':'))
}

fn singular(word: &str) -> String {
    let is_plural = word.len() > 3 && word != "this" && !word.ends_with("ss");
    word.strip_suffix('s').filter(|_| is_plural).unwrap_or(word).to_string()
}

fn expanded(word: &str) -> String {
    pairs(ABBREVIATIONS).find(|pair| pair.0 == word).map_or(word, |pair| pair.1).to_string()
}

fn words_of(body: &Value, fields: &str, normalize: fn(&str) -> String) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (field, noun) in pairs(fields) {
        let mut words = BTreeSet::new();
        collect(&body[field], &mut words);
        if !words.is_empty() {
            collect(&noun.into(), &mut words);
        }
        all.extend(words.iter().map(|word| normalize(word)));
    }
    all
}

impl Listing {
    pub(crate) fn new(id: String, zip: String, body: &[u8]) -> Listing {
        let body: Value = serde_json::from_slice(body).expect("JSON");
        let mut words = words_of(&body, DESCRIPTIONS, singular);
        for (applies, text) in [
            (body["PropertySubType"].is_string(), "single family residence"),
            (body["WaterfrontYN"] == true, "waterfront"),
            (body["NewConstructionYN"] == true, "new construction"),
            (body["GarageSpaces"].as_u64() > Some(0), "garage"),
            (body["Cooling"][0].as_str().is_some_and(|kind| kind != "None"), "air conditioning"),
        ] {
            words.extend(text.split(' ').filter(|_| applies).map(String::from));
        }
        let mut names = words_of(&body, NAMES, expanded);
        names.extend(body["PostalCode"].as_str().map(|code| code.chars().take(5).collect()));
        Listing { id, zip, body, words, names }
    }

    fn contains(&self, word: &str) -> bool {
        let has_digit = word.contains(|sign: char| sign.is_ascii_digit());
        let typos =
            if has_digit { 0 } else { usize::from(word.len() > 4) + usize::from(word.len() > 8) };
        let stem = singular(word);
        self.words.iter().any(|own| is_near(&stem, own, typos))
            || self.names.contains(&expanded(word))
            || self.names.iter().any(|own| is_near(word, own, typos))
    }

    pub(crate) fn words(&self) -> impl Iterator<Item = &String> {
        self.words.iter().chain(&self.names)
    }

    pub(crate) fn number(&self, field: &str) -> Option<f64> {
        self.body[field].as_f64()
    }

    /// The integer total counts a half bath as one.
    fn baths(&self) -> Option<f64> {
        let total = self.number("BathroomsTotalInteger").filter(|total| *total > 0.0)?;
        Some(total - self.number("BathroomsHalf").unwrap_or(0.0) / 2.0)
    }

    /// A listing with an asking price and no status is for sale.
    fn status(&self) -> Option<&str> {
        self.body["StandardStatus"].as_str().or(self.number("ListPrice").map(|_| "Active"))
    }

    pub(crate) fn matches(&self, wanted: &Search) -> bool {
        let within = |number: Option<f64>, min: Option<f64>, max: Option<f64>| {
            (min.is_none() && max.is_none())
                || number.is_some_and(|number| {
                    min.is_none_or(|min| number >= min) && max.is_none_or(|max| number <= max)
                })
        };
        let float = |number: Option<u64>| number.map(|number| number as f64);
        let place = self.number("Latitude").zip(self.number("Longitude"));
        let lies = |is_there: &dyn Fn((f64, f64)) -> bool| place.is_some_and(is_there);
        wanted.words.iter().all(|word| self.contains(word))
            && (wanted.zips.is_empty() || wanted.zips.contains(&self.zip))
            && wanted.status.as_ref().is_none_or(|status| self.status() == Some(status))
            && within(self.number("ListPrice"), float(wanted.price.0), float(wanted.price.1))
            && within(self.number("BedroomsTotal"), float(wanted.min_beds), None)
            && within(self.baths(), None, wanted.max_baths)
            && wanted.bounds.is_none_or(|[south, west, north, east]| {
                lies(&|(lat, lon)| south <= lat && lat <= north && west <= lon && lon <= east)
            })
            && wanted
                .circle
                .is_none_or(|[lat, lon, km]| lies(&|place| distance((lat, lon), place) <= km))
            && wanted.triangle.is_none_or(|corners| lies(&|place| is_inside(corners, place)))
    }
}

fn collect(value: &Value, words: &mut BTreeSet<String>) {
    match value {
        Value::String(text) if text != "None" => {
            let text = text.replace("(s)", "").replace('é', "e");
            let cut = text.split(|sign: char| !sign.is_alphanumeric());
            words.extend(cut.filter(|word| !word.is_empty()).map(str::to_lowercase));
        }
        Value::Number(number) => collect(&number.to_string().into(), words),
        Value::Array(values) => values.iter().for_each(|value| collect(value, words)),
        _ => {}
    }
}

/// Returns whether two words match within the typo allowance.
fn is_near(word: &str, other: &str, typos: usize) -> bool {
    word == other || (typos > 0 && typos_between(word, other) <= typos)
}

/// Returns the edit distance, counting a transposition as one edit.
fn typos_between(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut table = vec![vec![0; b.len() + 1]; a.len() + 1];
    for i in 0..=a.len() {
        for j in 0..=b.len() {
            table[i][j] = if i == 0 || j == 0 {
                i + j
            } else {
                let wrong = usize::from(a[i - 1] != b[j - 1]);
                let least = table[i - 1][j - 1] + wrong;
                let least = least.min(table[i - 1][j] + 1).min(table[i][j - 1] + 1);
                let is_swapped = i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1];
                if is_swapped { least.min(table[i - 2][j - 2] + 1) } else { least }
            };
        }
    }
    table[a.len()][b.len()]
}

/// Returns the great-circle distance in kilometres.
fn distance(a: (f64, f64), b: (f64, f64)) -> f64 {
    let vector = |(lat, lon): (f64, f64)| {
        let lat = lat.to_radians();
        let lon = lon.to_radians();
        [lat.cos() * lon.cos(), lat.cos() * lon.sin(), lat.sin()]
    };
    let a = vector(a);
    let b = vector(b);
    let dot: f64 = a.iter().zip(&b).map(|(a, b)| a * b).sum();
    let cross = [a[1] * b[2] - a[2] * b[1], a[2] * b[0] - a[0] * b[2], a[0] * b[1] - a[1] * b[0]];
    let length = cross.iter().map(|part| part * part).sum::<f64>().sqrt();
    length.atan2(dot) * 6_371.008_771_4
}

/// Whether a place lies on the same side of all three sides.
fn is_inside(corners: [[f64; 2]; 3], (lat, lon): (f64, f64)) -> bool {
    let side = |a: [f64; 2], b: [f64; 2]| {
        (b[0] - a[0]) * (lon - a[1]) - (b[1] - a[1]) * (lat - a[0]) > 0.0
    };
    let [a, b, c] = corners;
    side(a, b) == side(b, c) && side(b, c) == side(c, a)
}
