//! The activity of a home that has had several listings.

use platbook_listing::Date;

use super::*;
use crate::relisting::Spell;

/// Returns a listing that was written `ago` days before today, after `days` on the market.
fn listing(id: &str, status: &str, [ago, days, price]: [i32; 3], more: &str) -> Update {
    let street = if status == "Active" { "Avenue" } else { "Ave" };
    let body = format!(
        r#"{{"Status":"{status}","ListPrice":{price}000,"DaysOnMarket":{days},"SqFt":1500,
        "Lat":47.6,"Lon":-122.3,"Address":"95 Elm {street} NE"{more}}}"#
    );
    let at = TimeMs((TODAY - ago) as u64 * 86_400_000);
    Update::new(id.into(), Revision(1), "98103".parse().unwrap(), Some(body.as_bytes()), at)
}

#[test]
fn a_relisted_home_keeps_its_days_and_cuts_in_any_order_of_arrival() {
    const WITHHELD: &str = r#","InternetAddressDisplayYN":false"#;
    let old = |numbers, more: &str| listing("old", "Canceled", numbers, more);
    let first = listing("first", "Expired", [150, 30, 420], r#","OriginalListPrice":450000"#);
    let dated = format!(r#","CancellationDate":"{}""#, Date(TODAY - 200));
    let absent =
        listing("old", "Active", [20, 60, 400], r#","@platbook.absent_since":"2026-01-01""#);
    let fresh = (10, 0, false);
    let dir = tempfile::tempdir().unwrap();
    let (engine, mut position) = open(dir.path());
    for (mut updates, more, expected) in [
        (vec![old([100, 60, 400], "")], "", (70, 0, true)),
        (vec![old([101, 60, 400], "")], "", fresh),
        (vec![old([0, 60, 400], &dated)], "", fresh),
        (vec![old([20, 60, 410], ""), first], "", (100, 3, true)),
        (vec![old([5, 60, 400], "")], "", (65, 0, true)),
        (vec![absent], "", (70, 0, true)),
        (vec![old([0, 11, 410], "")], "", (11, 0, false)),
        (vec![old([20, 60, 400], WITHHELD)], "", fresh),
        (vec![old([20, 60, 400], "")], WITHHELD, fresh),
        (vec![old([20, 60, 400], r#","APN":"12""#)], r#","APN":"13""#, fresh),
    ] {
        let new = listing("new", "Active", [0, 10, 400], more);
        let spell = Spell::of(new.row.as_ref().unwrap(), TODAY);
        updates.push(new);
        for _ in 0..2 {
            updates.reverse();
            position.epoch += 1;
            engine.commit(updates.clone(), position.clone()).unwrap();
            let found = engine.activity(&spell).unwrap();
            assert_eq!((found.days_on_market.unwrap(), found.cuts, found.back_on_market), expected);
            assert_eq!(engine.unsold(MarketId::of(spell.block)).unwrap().activity(&spell), found);
        }
    }
}

#[test]
fn the_stored_row_and_key_of_an_unsold_listing_are_stable() {
    let row = listing("old", "Canceled", [20, 60, 400], "").row.unwrap();
    let stored = std::fs::read_to_string("tests/row-format-7-unsold.hex").unwrap();
    let (key, hex) = stored.trim().split_once(' ').unwrap();
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    let bytes: Vec<_> = (0..hex.len()).step_by(2).map(byte).collect();
    assert_eq!(format!("{:x}", crate::row::key(&row.sale)), key);
    assert_eq!(crate::row::Row::decode(&bytes).unwrap(), row);
    assert!(row.evidence().is_none() && row.profile.is_none());
}
