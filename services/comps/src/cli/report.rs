//! Prints a valuation and its grid for a terminal.

use anyhow::Result;
use platbook_program::{output, table};
use platbook_valuation::{Basis, Relation};
use serde_json::{Map, Value};

use super::{gap, id_width};
use crate::valuation::{
    AppliedOverrides, Grid, GridRow, HomeFacts, Kind, Valuation, money, percent, plain,
    present_fields,
};

const LINE_CHARS: usize = 100;
const LABEL_CHARS: usize = 14;

/// Prints the grid of the rent if `is_rent`, and otherwise that of the price.
pub(super) fn print(valuation: &Valuation, is_rent: bool) -> Result<()> {
    let grid = match is_rent {
        true => valuation.rent.as_ref().map(|rent| &rent.grid),
        false => valuation.details.as_ref().map(|details| &details.grid),
    };
    let Some(grid) = grid else { return Ok(()) };
    let mut previous = "";
    for (label, parts) in summary(valuation) {
        let shown = if std::mem::replace(&mut previous, label) == label { "" } else { label };
        print_list(&format!("{shown:LABEL_CHARS$}"), &parts)?;
    }
    print_grid(grid, if is_rent { ["RENT", "DATE"] } else { ["PRICE", "SOLD"] })?;
    output::line(&format!(
        "\nThe estimate is the weighted geometric mean, times {:.4} for recent bias.\n\
         Each adjustment shows the comparable's own value in parentheses.\n\
         NET compounds the adjustments; GROSS compounds them without their signs.\n\
         A WEAK comparable needs adjustments of over 25% net or 50% gross.\n{}",
        grid.recentring, valuation.notice
    ))
}

/// Prints parts separated by commas, and wraps between them.
fn print_list(prefix: &str, parts: &[String]) -> Result<()> {
    let Some((first, rest)) = parts.split_first() else { return Ok(()) };
    let print = |line: &str| output::line(&line.replace(char::is_control, " "));
    let mut line = format!("{prefix}{first}");
    for part in rest {
        if line.len() + part.len() + 3 > LINE_CHARS {
            print(&(line + ","))?;
            line = " ".repeat(prefix.len());
        } else {
            line += ", ";
        }
        line += part;
    }
    print(&line)
}

fn summary(valuation: &Valuation) -> Vec<(&'static str, Vec<String>)> {
    let range = |low, high| format!("(80% interval {} to {})", money(low), money(high));
    let name = format!("{}  {}", plain(&valuation.id), valuation.address());
    let mut lines = vec![("Listing", vec![name.trim().to_string()])];
    lines.extend(valuation.facts.as_ref().map(|home| ("Facts", describe(home))));
    if let Some((estimate, details)) = valuation.estimate.zip(valuation.details.as_ref()) {
        let basis = match details.basis {
            Basis::Sales => format!("closed sales, as of {}", plain(&details.as_of)),
            Basis::Asking => "asking prices, because the market has too few closed sales".into(),
        };
        let estimate = format!("{} {}", money(estimate), range(details.p10, details.p90));
        lines.push(("Estimate", vec![estimate]));
        let confidence = format!("{}. {}", plain(details.confidence), details.confidence_reason);
        lines.extend([("Confidence", vec![confidence.trim().into()]), ("Basis", vec![basis])]);
    }
    if let Some(value) = valuation.value {
        let mut parts = vec![format!("{} {}", money(value.price), range(value.p10, value.p90))];
        let weight = 100.0 * value.asking_weight;
        parts.extend((weight > 0.0).then(|| format!("{weight:.0}% from the asking price")));
        lines.push(("Market value", parts));
    }
    let repaired = valuation.after_repair.as_ref().and_then(|repaired| repaired.value);
    for (label, value) in [("After repair", repaired), ("If renovated", valuation.renovated)] {
        if let Some(value) = value {
            let text = format!("{} {}", money(value.price), range(value.p10, value.p90));
            lines.push((label, vec![text]));
        }
    }
    if let Some(rent) = &valuation.rent {
        let mut parts = vec![format!("{}/mo {}", money(rent.estimate), range(rent.p10, rent.p90))];
        parts.push(format!("{} confidence", plain(rent.confidence)));
        parts.extend(rent.gross_yield.map(|share| format!("gross yield {}", percent(share))));
        parts.push(format!("as of {}", plain(&rent.as_of)));
        lines.push(("Rent", parts));
    }
    if let Some(price) = valuation.asking_price {
        // A sold or withdrawn home has no activity, and its value starts from another price.
        let gap = gap::describe(valuation.activity.and(valuation.value));
        let gap = gap.map(|gap| format!("{} market value", gap.trim_end_matches(" value")));
        lines.push(("Asking", [money(price)].into_iter().chain(gap).collect()));
    }
    if let Some(close) = &valuation.likely_close {
        let price = format!("{} {}", money(close.price), range(close.p10, close.p90));
        let evidence = format!("{} of asking in {} sales", percent(close.ratio), close.sales);
        lines.push(("Likely close", vec![price, evidence]));
    }
    lines.push(("Flag", flag(valuation)));
    // Two of the reasons have their own lines.
    let reasons = valuation.reasons.iter();
    let reasons = reasons.filter(|one| !["after_repair", "edited"].contains(&one.kind.as_str()));
    lines.extend(reasons.map(|reason| ("Reasons", vec![reason.text.clone()])));
    lines.extend(valuation.overrides.as_ref().map(|applied| ("Edited", edits(applied))));
    lines
}

fn flag(valuation: &Valuation) -> Vec<String> {
    let kind = valuation.kind.map(|kind| match kind {
        Kind::Bargain if gap::is_fully_priced(valuation.value) => "fully priced".to_string(),
        kind => plain(kind),
    });
    let repaired = valuation.after_repair.as_ref().and_then(|value| value.level);
    let parts = [
        kind,
        valuation.details.as_ref().and_then(|details| details.level).map(plain),
        repaired.map(|level| format!("{} after repair", plain(level))),
        valuation.flagged_at_text().map(|time| format!("since {time}")),
    ];
    parts.into_iter().flatten().collect()
}

fn edits(applied: &AppliedOverrides) -> Vec<String> {
    let counts = [
        (applied.included.len(), "added"),
        (applied.excluded.len(), "excluded"),
        (applied.ignored, "to exclude not found among the comparables"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let mut parts: Vec<_> = counts.map(|(count, what)| format!("{count} {what}")).collect();
    parts.extend(present_fields(applied.limits).iter().map(|(name, to)| format!("{name} {to}")));
    parts.extend(applied.facts.iter().map(|(name, correction)| {
        format!("{name} from {} to {}", fact(&correction.from), fact(&correction.to))
    }));
    parts.extend(applied.unedited_estimate.map(|was| format!("{} without edits", money(was))));
    parts
}

fn fact(value: &Value) -> String {
    match value {
        Value::Null => "unknown".to_string(),
        Value::Bool(is_present) => if *is_present { "yes" } else { "no" }.to_string(),
        Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
        other => plain(other),
    }
}

fn known_facts(home: &HomeFacts) -> Map<String, Value> {
    let mut facts = present_fields(home.values);
    if let Some(condition) = facts.get_mut("condition").filter(|_| home.condition_inferred) {
        *condition = format!("{} from remarks", plain(&condition)).into();
    }
    facts
}

fn describe(home: &HomeFacts) -> Vec<String> {
    let mut facts = known_facts(home);
    facts.retain(|name, value| *value != false && (*value != 0 || name != "basement_percent"));
    facts.iter().map(|(name, value)| format!("{name} {}", fact(value))).collect()
}

fn print_grid(grid: &Grid, [price, date]: [&'static str; 2]) -> Result<()> {
    let Grid { comparables, others, .. } = grid;
    let columns = [
        table::text("COMPARABLE", id_width(comparables.iter().map(|row| &row.id))),
        table::number("WEIGHT", 6),
        table::number("ADJUSTED", 11),
        table::number(price, 11),
        table::number("NET", 7),
        table::number("GROSS", 6),
        table::text(date, 10),
        table::number("KM", 5),
        table::number("SQ FT", 5),
    ];
    output::line(&format!("\n{}", table::head(&columns)))?;
    for row in comparables {
        let cells = [
            row.id.clone(),
            percent(row.weight),
            money(row.adjusted_price.round() as u64),
            money(row.price),
            format!("{:+.1}%", 100.0 * row.net_adjustment),
            percent(row.gross_adjustment),
            plain(&row.date),
            if row.zip_only { String::new() } else { format!("{:.2}", row.distance_km) },
            row.area.to_string(),
        ];
        output::line(&table::row(&columns, cells))?;
        print_list("    ", &notes(row))?;
    }
    if others.count > 0 {
        let price = others.adjusted_price.map(|price| money(price.round() as u64));
        let cells = [format!("{} others", others.count), percent(others.weight), plain(price)];
        output::line(&table::row(&columns, cells))?;
    }
    Ok(())
}

/// Lists the role of a comparable and its adjustments that do not round to zero, largest first.
fn notes(row: &GridRow) -> Vec<String> {
    let facts = known_facts(&row.facts);
    let describe = |(name, by): (&String, &f64)| {
        let value = |key| facts.get(key).map(fact);
        let own = match name.as_str() {
            "renovation" if facts.contains_key("year_renovated") => value("year_renovated"),
            "time" | "renovation" => return format!("{name} {:+.1}%", 100.0 * by),
            "age" => value("year_built").map(|year| format!("built {year}")),
            "basement" => value("basement_percent").map(|share| share + "%"),
            "townhouse" | "condominium" | "multi_unit" | "manufactured" => value("home_type"),
            other => facts.get(other).map(fact),
        };
        format!("{name} {:+.1}% ({})", 100.0 * by, own.as_deref().unwrap_or("unknown"))
    };
    let mut all: Vec<_> = row.adjustments.iter().filter(|(_, by)| by.abs() >= 0.0005).collect();
    all.sort_by(|a, b| b.1.abs().total_cmp(&a.1.abs()));
    let roles = [
        (row.added, "ADDED"),
        (row.relation == Relation::PreviousSale, "THIS HOME"),
        (row.relation == Relation::SameBuilding, "SAME BUILDING"),
        (row.weak, "WEAK"),
        (all.is_empty(), "no adjustments"),
    ];
    let roles = roles.into_iter().filter(|(holds, _)| *holds).map(|(_, role)| role.to_string());
    roles.chain(all.into_iter().map(describe)).collect()
}
