//! Rules for features, property types, markets and statuses.
//!
//! A structured field decides whenever the listing has one. Otherwise a mention in the description
//! counts, so `pool` finds "two pools" but neither "no pool" nor a listing whose flag is false.

use platbook_criteria::{Measure, key};
use platbook_listing::{Feature, OFF_THE_MARKET, Status};

use super::free_text::described;
use super::lexicon::{COMPONENTS, HOUSE, KEYWORDS, Meaning, QUALIFIERS, SCENERY};
use super::parser::{Parser, Proposal};
use super::quantity::range_term;
use super::{Kind, Term};
use crate::background::RETURNED;
use crate::condition::Condition::{self, Any, Near, OneOf};
use crate::condition::{Tag, TermField};
use crate::content::OFFER;
use crate::request::Sort;
use crate::text::words;

/// Selects the listings that a range keyword describes, although their measure is not in the range.
fn implied(of: Measure, patterns: &'static str) -> Condition {
    let in_remarks = mentioned(patterns).and(Condition::range(of, Some(0), None).negated());
    // A cut after a rise can leave the price above the first one.
    if of == Measure::PriceCut { in_remarks.or(Tag::History.is("1")) } else { in_remarks }
}

/// Selects the listings that are known to be back on the market, or whose remarks say so.
fn returned(patterns: &'static str) -> Term {
    let condition = Tag::History.is(RETURNED).or(mentioned(patterns));
    Term::new(Kind::Range, "Back on the market", condition).with("back_on_market", "true")
}

/// Matches a description that contains one of the patterns and does not deny it.
fn mentioned(patterns: &str) -> Condition {
    let mention = |text| described(text).and(described(&format!("no {text}")).negated());
    // Without its symbol, `55 +` is any 55.
    Any(patterns.split('|').filter(|text| !text.ends_with('+')).map(mention).collect())
}

fn named<'a>(field: TermField, names: impl IntoIterator<Item = &'a str>) -> Condition {
    OneOf(field, names.into_iter().map(key).collect())
}

fn capitalized(text: &str) -> String {
    let mut text = text.to_string();
    text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    text
}

fn feature(feature: Feature, patterns: &str) -> Term {
    let name = feature.name();
    let (patterns, unrelated) = match feature {
        Feature::Pool => ("pool", "pool table|for a pool|for pool|car pool"),
        Feature::Spa => (patterns, "spa like|spa inspired"),
        Feature::View => (patterns, "to view"),
        Feature::Waterfront => (patterns, "to the waterfront|near the waterfront|waterfront park"),
        Feature::AirConditioning => ("air conditioning|air conditioned|central air|ac|a c", ""),
        Feature::NewConstruction => ("new construction|newly built|newly constructed", ""),
        _ => (patterns, ""),
    };
    let denials = unrelated.split_terminator('|').map(described).chain([Tag::Lacks.is(name)]);
    let implied = mentioned(patterns).and(Any(denials.collect()).negated());
    Term::new(Kind::Feature, capitalized(name), Tag::Has.is(name).or(implied)).with("feature", name)
}

fn subtype(names: &str, patterns: &str) -> Term {
    let label = names.split('|').next().unwrap_or_default();
    let of_type = |names: &str| named(TermField::Type, names.split('|'));
    let implied = match label {
        HOUSE => of_type("Land|Commercial Sale|Commercial Lease|Residential Income").negated(),
        "Apartment" => of_type("Residential Lease").or(mentioned(patterns)),
        "Multi Family" => of_type("Residential Income"),
        "Manufactured Home" => of_type("Manufactured In Park").or(mentioned(patterns)),
        _ => mentioned(patterns),
    };
    let condition = Tag::Subtype.any_of(names.split('|')).or(Tag::Subtype.is("").and(implied));
    let term = Term::new(Kind::Type, if label == HOUSE { "House" } else { label }, condition);
    names.split('|').fold(term, |term, name| term.with("subtype", name))
}

/// Matches the ways in which a listing describes a view of `scenery`.
fn view_of(scenery: &str) -> Condition {
    let kinds = match scenery {
        "water" => "water|lake|ocean|sound|bay|river|harbor|canal",
        "mtn" | "mountain" => "mountain|mtn",
        "sea" | "ocean" => "ocean|sea",
        "city" | "skyline" => "city|skyline",
        other => other,
    };
    let mut any = Vec::new();
    for kind in kinds.split('|') {
        any.push(Near(TermField::Description, [kind, "view"].map(String::from)));
        any.extend(["of", "of the"].map(|link| described(&format!("view {link} {kind}"))));
    }
    let others = ["lake", "mountain", "city", "water", "sound"];
    any.extend(others.map(|other| described(&format!("{scenery} and {other} view"))));
    Any(any)
}

impl Parser<'_> {
    pub(super) fn keyword(&self, at: usize) -> Option<Proposal> {
        let proposals = [self.listed_keyword(at), self.view(at), self.qualified(at)];
        proposals.into_iter().flatten().rev().max_by_key(|(end, _)| *end)
    }

    /// Returns whether a quantity, or a keyword for a structured field, starts at `at`.
    pub(super) fn is_criterion(&self, at: usize) -> bool {
        let meaning = self.tokens.find_in(at, KEYWORDS).map(|(_, meaning)| meaning);
        !matches!(meaning, None | Some(Meaning::Synonyms | Meaning::Idiom))
            || self.quantity(at).is_some()
    }

    fn listed_keyword(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let matches = KEYWORDS.iter().filter_map(|entry| Some((tokens.find(at, entry.0)?, *entry)));
        let (end, (patterns, meaning)) = matches.max_by_key(|(end, _)| *end)?;
        let typed = tokens.source(at, end);
        let term = match meaning {
            Meaning::Feature(found) => feature(found, patterns),
            Meaning::Frontage(water) => {
                let name = Feature::Waterfront.name();
                let stated = mentioned(patterns).and(Tag::Lacks.is(name).negated());
                let condition = Tag::Has.is(name).and(described(water)).or(stated);
                Term::new(Kind::Feature, capitalized(typed), condition).with("feature", name)
            }
            Meaning::Subtype(names) => subtype(names, patterns),
            // After an adjective, a lot is part of a home.
            Meaning::Type(_)
                if tokens.is(at, "lot")
                    && matches!(self.previous_kind(at), Some(Kind::Text | Kind::Ignored)) =>
            {
                return None;
            }
            Meaning::Type(names) => {
                let label = names.split(['|', ' ']).next()?;
                let mut term =
                    Term::new(Kind::Type, label, named(TermField::Type, names.split('|')));
                // Small farms are usually listed as residential.
                if label == "Farm" {
                    term = term.map(|stated| stated.or(mentioned(patterns)));
                }
                names.split('|').fold(term, |term, name| term.with("type", name))
            }
            Meaning::ForSale => self.offered("For sale", &["sale", "land"]),
            Meaning::ForRent => self.offered("For rent", &["lease"]),
            Meaning::NewListings => {
                let offered = self.offered("New listings", &["sale", "land", "lease"]);
                let term = Term::new(Kind::Sort, offered.label, offered.condition);
                Term { sort: Sort::parse("newest").ok(), ..term.with("sort", "newest") }
            }
            Meaning::Status(statuses) => {
                let is_off_market =
                    statuses.len() > 1 && statuses.iter().all(|s| s.is_off_market());
                let absent = is_off_market.then_some(OFF_THE_MARKET);
                let names = statuses.iter().map(|status| status.name()).chain(absent);
                let condition = named(TermField::Status, names.clone());
                // No date limit applies, so the label must not promise recent sales.
                let is_sold = statuses == [Status::Closed];
                let label = if is_sold { "Sold".to_string() } else { capitalized(typed) };
                let term = Term::new(Kind::Status, label, condition);
                names.fold(term, |term, name| term.with("status", name))
            }
            Meaning::Range(label, of, min, max) => {
                let term = range_term(of, min, max).map(|stated| stated.or(implied(of, patterns)));
                Term { label: label.to_string(), ..term }
            }
            Meaning::Returned => returned(patterns),
            Meaning::Sort(name, label) => {
                let term = Term::new(Kind::Sort, label, None).with("sort", name);
                Term { sort: Sort::parse(name).ok(), ..term }
            }
            Meaning::Synonyms => Term {
                synonyms: Some(patterns),
                ..Term::new(Kind::Text, typed, mentioned(patterns))
            },
            Meaning::Idiom => Term::new(Kind::Text, typed, described(typed)),
        };
        Some((end, term))
    }

    /// Matches listings in `markets` that are still offered, unless the query names a status.
    fn offered(&self, label: &str, markets: &[&str]) -> Term {
        let mut condition = Tag::Market.any_of(markets);
        let is_unrestricted = |at| {
            self.tokens.is(at, "sold|closed|expired|withdrawn|sales|pending|contract")
                || self.tokens.is(at, "no rental|not for rent|not a rental|not rental")
        };
        if !(0..self.tokens.len()).any(is_unrestricted) {
            // Documents that an earlier release indexed have only their status.
            let ended = [
                Status::Pending,
                Status::Closed,
                Status::Canceled,
                Status::Expired,
                Status::Withdrawn,
                Status::Hold,
            ];
            let ended = named(TermField::Status, ended.map(Status::name));
            condition = condition.and(ended.or(Tag::Lacks.is(OFFER)).negated());
        }
        let term = Term::new(Kind::Market, label, condition);
        markets.iter().fold(term, |term, market| term.with("market", market))
    }

    /// Reads `lake view`, `view of the lake`, and the first word of `lake and mountain views`.
    fn view(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let start = tokens.skip(at, "view of|view of the|overlooking|overlooking the");
        let mut end = tokens.find(start, SCENERY)?;
        let scenery = &tokens.all.get(tokens.skip(start, "puget"))?.stem;
        let second = tokens.find(tokens.skip(end, "and|or|&|/|,"), SCENERY);
        if start == at && !second.is_some_and(|after| tokens.is(after, "view")) {
            end = tokens.find(tokens.skip(end, "-"), "view")?;
        }
        let label = format!("{} view", capitalized(scenery));
        Some((end, Term::new(Kind::Feature, label, view_of(scenery)).with("feature", "view")))
    }

    /// Reads a pair such as `tile roof`, which must not match a tile floor under a metal roof.
    fn qualified(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let noun = tokens.skip(tokens.find(at, QUALIFIERS)?, "-");
        let end = tokens.find(noun, COMPONENTS)?;
        let nouns = match tokens.all[noun].stem.as_str() {
            "floor" | "flooring" => "floor|flooring",
            "heat" | "heating" => "heat|heating",
            other => other,
        };
        let qualifier = words::singular(tokens.text(at));
        let pair = |noun: &str| Near(TermField::Description, [qualifier.clone(), noun.to_string()]);
        let mut any: Vec<_> = nouns.split('|').map(pair).collect();
        // Enumerations also have `Garage - Attached`, or just `Attached` as a kind of parking.
        if nouns == "garage" {
            any.extend([described(&format!("garage {qualifier}")), pair("parking")]);
        } else if qualifier == "wood" && nouns.starts_with("floor") {
            any.push(described("hardwood"));
        }
        let condition = Any(any);
        let term = Term::new(Kind::Text, tokens.source(at, end), condition.clone());
        self.vocabulary.has(&condition).then_some((end, term))
    }
}
