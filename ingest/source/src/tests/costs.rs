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
}

#[test]
fn a_table_without_a_mapping_keeps_the_period_of_its_fee() {
    for (columns, values) in [("HOA", "$1200/yr"), ("HOA Fee,HOA Fee Paid", "300,Quarterly")] {
        assert_eq!(costs(columns, values, false).0, Some(100.0), "{columns}");
    }
}
