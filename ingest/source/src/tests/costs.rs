//! Fees and taxes, and the periods for which they are stated.

use platbook_listing::Field;

use super::{load, suggest};

/// Returns the fee per month and the tax per year.
fn costs(columns: &str, values: &str, is_mapped: bool) -> (Option<f64>, Option<u64>) {
    let table = format!("MLS #,Zip,Status,List Price,{columns}\n7,97091,Active,450000,{values}\n");
    let mapping = is_mapped.then(|| suggest(&table).unwrap());
    let loaded = load(&table, mapping.as_deref());
    (loaded.listing(0).monthly_fee(), loaded.listing(0).money(Field::TaxAnnualAmount))
}

#[test]
fn a_period_is_read_from_a_name_a_value_or_another_column() {
    for (columns, values) in [
        ("HOA Fee,Taxes", "100,3600"),
        ("HOA Fee,HOA Frequency,Taxes", "300,Q,3600"),
        ("HOA Fee,HOA Fee Paid,Tax Amount", "1200,Annually,3600"),
        ("Assoc Fee,Assoc Fee Freq,Annual Taxes", "600,Semi-Annual,3600"),
        ("HOA Dues,Per,Taxes,Tax Period", "300,Qtr,1800,Semi-Annual"),
        ("Condo Fee,Payment Period,Tax Year,RE Taxes", "1200,Yearly,2025,3600"),
        ("Annual HOA Fee,HOA Frequency,Tax Rate,Property Tax", "1200,Monthly,1.2,3600"),
        ("HOA Fee (Annual),Monthly Taxes", "1200,300"),
        ("quarterly_hoa_dues,Taxes/Yr", "300,3600"),
        ("HOA $/Qtr,Tax Value,Taxes (2025)", "300,41000,3600"),
        ("HOA,Taxes", "$1200/yr,$300/mo"),
        ("Annual HOA Fee,Monthly Taxes", "$100/mo,3600 per year"),
        ("HOA Fee,Taxes", "\"$1,200 annually\",$900 (quarterly)"),
        ("Monthly HOA,Taxes", "$1200/yr,3600"),
        ("Annual Dues,Tax,Tax Frequency", "1200,300,Monthly"),
        ("Common Charges,Taxes", "100,3600"),
        ("Quarterly HOA Assessment,Taxes", "300,3600"),
        ("HOA Fee,Condo Fee,Taxes", "30,70,3600"),
        ("Monthly HOA,Annual Condo Fee,Taxes", "50,600,3600"),
        ("HOA Fee,Condo Fee,Condo Fee Freq,Taxes", "50,600,A,3600"),
        ("HOA Fee,HOA Freq,Condo Fee,Maintenance Fee,Taxes", "600,A,30,20,3600"),
        // A second column may only restate the fee.
        ("HOA Fee,Annual HOA Fee,Taxes", "100,1200,3600"),
        ("HOA Fee,Condo Fee,Taxes", "100,100,3600"),
        ("HOA Fee,HOA Fee 2,HOA Fee 2 Freq,Taxes", "50,600,A,3600"),
    ] {
        assert_eq!(costs(columns, values, true), (Some(100.0), Some(3_600)), "{columns}: {values}");
    }
}

#[test]
fn a_stated_period_that_cannot_be_read_leaves_the_cost_unknown() {
    let columns = "HOA Fee,HOA Fee Freq,Taxes,Tax Frequency";
    assert_eq!(costs(columns, "600,S,1800,Other", true), (None, None));
    assert_eq!(costs(columns, "100,,3600,", true), (Some(100.0), Some(3_600)));
    for name in ["Biannual HOA Fee", "HOA Fee (Bi-Annual)", "HOA Dues every 4 months"] {
        assert_eq!(costs(name, "600", true).0, None, "{name}");
    }
}

#[test]
fn a_tax_with_a_grouping_point_is_found() {
    let table = "MLS #;Zip;Status;Price;Taxes\n7;97091;Active;450.000,00;3.600\n";
    let loaded = load(table, Some(&suggest(table).unwrap()));
    assert_eq!(loaded.listing(0).money(Field::TaxAnnualAmount), Some(3_600));
}

#[test]
fn a_cost_that_only_a_mapping_can_read_is_named() {
    for (columns, values, unread) in [
        ("Annual HOA Fee,Monthly Taxes", "1200,300", &["Annual HOA Fee", "Monthly Taxes"][..]),
        ("HOA/Year,Taxes", "1200,4000", &["HOA~1Year", "Taxes"]),
        ("HOA Fee,Condo Fee", "50,400", &["Condo Fee"]),
        ("Condo Fee", "400", &["Condo Fee"]),
        ("HOA Fee,Annual HOA Fee", "100,1200", &[]),
    ] {
        let table =
            format!("MLS #,Zip,Status,List Price,{columns}\n7,97091,Active,450000,{values}\n");
        let warnings = |mapping: Option<&str>| {
            let bodies: Vec<_> = load(&table, mapping).records.into_iter().flatten().collect();
            crate::suggest::unused_columns(&bodies, &[])
        };
        let found = warnings(None);
        let named = found.iter().map(|warning| &warning.split('"').nth(1).unwrap()[1..]);
        assert_eq!(Vec::from_iter(named), unread, "{found:?}");
        assert_eq!(warnings(Some(&suggest(&table).unwrap())), [""; 0], "{columns}");
    }
}

#[test]
fn the_name_of_a_rent_or_a_lot_gives_its_unit() {
    for (name, value, price) in [
        ("Weekly Rent", 600, "$600/week"),
        ("Rent per year", 24_000, "$24,000/yr"),
        ("Rent/Month", 2_000, "$2,000/mo"),
    ] {
        let table = format!("MLS #,Zip,Status,{name},Lot Size (ha)\n7,97091,Active,{value},2\n");
        let loaded = load(&table, Some(&suggest(&table).unwrap()));
        assert_eq!(loaded.listing(0).price().unwrap().to_string(), price, "{name}");
        assert_eq!(loaded.listing(0).lot_acres().map(f64::round), Some(5.0));
    }
}

#[test]
fn a_table_without_a_mapping_keeps_the_period_of_its_fee() {
    for (columns, values) in [("HOA", "$1200/yr"), ("HOA Fee,HOA Fee Paid", "300,Quarterly")] {
        assert_eq!(costs(columns, values, false).0, Some(100.0), "{columns}");
    }
}
