//! Display flags in mappings and suggestions, and the check for unclear ones.

use platbook_listing::Visibility;

use super::{load, suggest, try_load, with_file};
use crate::unclear_flags::{check_flags_ahead, check_flags_of};
use crate::{Keys, SourceArgs, SourceMapping};

const TABLE: &str = "ListingKey,Price,Private,Code,Owner Opt Out\na,5,N,N,N\nb,5,Y,N,N\nc,5,,Y,\n";

/// Returns the restriction of each record, or `stop` if it would stop a load.
fn outcomes(text: &str, mapping: &str) -> String {
    let loaded = load(text, Some(mapping));
    let outcome = |(at, record): (usize, &Result<String, String>)| {
        let listing = loaded.listing(at);
        match listing.visibility() {
            _ if check_flags_of(record.as_ref().unwrap().as_bytes()).is_err() => "stop",
            Visibility::Hidden(reason) => reason.name(),
            Visibility::AddressWithheld => "address",
            Visibility::Public if listing.allows_valuation() => "public",
            Visibility::Public => "valuation",
        }
    };
    loaded.records.iter().enumerate().map(outcome).collect::<Vec<_>>().join(" ")
}

#[test]
fn an_unclear_column_needs_an_entry() {
    for (mapping, expected) in [
        ("", "stop stop public"),
        ("fields.PoolPrivateYN = '/Private'", "stop stop public"),
        ("constants.InternetEntireListingDisplayYN = true", "stop stop public"),
        ("display.'/private' = 'ignore'", "public public public"),
        ("display.'/Private' = 'hides listing'", "public opt_out public"),
        ("display.'/Private' = 'shows listing'", "opt_out public public"),
        ("display.'/Private' = 'hides valuation'", "public valuation public"),
        ("display = { '/Private' = 'ignore', '/Code' = 'hides address' }", "public public address"),
        ("fields.IDXOptOutYN = '/Private'", "public opt_out public"),
    ] {
        assert_eq!(outcomes(TABLE, mapping), expected, "{mapping}");
    }
}

#[test]
fn codes_can_be_translated_at_any_depth_and_the_others_hide() {
    let lines = [1, 2, 3]
        .map(|code| format!(r#"{{"ListingKey":"a","Price":5,"flags":{{"visibility":{code}}}}}"#));
    let mapping = "fields.InternetYN = '/flags/visibility'\n\
                   values.InternetYN = { 1 = false, 2 = true }";
    assert_eq!(outcomes(&lines.join("\n"), mapping), "opt_out public unreadable");
    let mapping = "display.'/flags/visibility' = 'shows listing'";
    assert_eq!(outcomes(&lines.join("\n"), mapping), "public unreadable unreadable");
}

#[test]
fn no_mapping_loses_an_opt_out_by_accident() {
    let home = |fields: &str| format!(r#"{{"ListingKey":"a","Price":5,{fields}}}"#);
    let opted_out = r#""Owner Opt Out":"Y""#;
    for (fields, mapping, expected) in [
        (opted_out, "display.'/Owner Opt Out' = 'shows listing'", "opt_out"),
        (opted_out, "fields.InternetYN = '/Owner Opt Out'", "opt_out"),
        (opted_out, "fields.PoolPrivateYN = '/Owner Opt Out'", "opt_out"),
        (opted_out, "display.'/Owner Opt Out' = 'hides address'", "address"),
        (r#""office":{"Beds":2,"HideOnWeb":true}"#, "root = '/office'", "opt_out"),
        (r#""x":[{"Beds":2,"Internet":false}]"#, "root = '/x/0'", "stop"),
        (r#""x":{"Beds":2},"HideOnWeb":true"#, "root = '/x'", "opt_out"),
        (
            r#""InternetYN":"ask""#,
            "fields.InternetAutomatedValuationDisplayYN = '/InternetYN'",
            "unreadable",
        ),
        (r#""StandardStatus":"Private""#, "constants.status = 'Active'", "not_licensed"),
        (
            r#""St":"A - Private""#,
            "fields.status = '/St'\nvalues.status.'*' = 'Active'",
            "not_licensed",
        ),
    ] {
        assert_eq!(outcomes(&home(fields), mapping), expected, "{mapping}");
    }
    let lifted = "fields.status = '/St'\nvalues.status.'*' = 'Active'\ndisplay.'/St' = 'ignore'";
    assert_eq!(outcomes(&home(r#""St":"Private Treaty""#), lifted), "public");
}

#[test]
fn a_queue_message_is_mapped_and_checked_inside_its_envelope() {
    let message = r#"{"op":"upsert","listing":{"ListingKey":"a","Price":5,"Private":"Y"}}"#;
    let notification = serde_json::json!({"Type": "Notification", "Message": message}).to_string();
    assert!(check_flags_of(message.as_bytes()).is_err());
    assert!(check_flags_of(notification.as_bytes()).is_err());
    let mapping = SourceMapping::parse("display.'/Private' = 'ignore'").unwrap();
    check_flags_of(&mapping.apply(message.into()).unwrap()).unwrap();
}

#[test]
fn the_check_ahead_finds_a_late_column_and_says_what_to_do() {
    let plain = "{\"ListingKey\":\"a\",\"Price\":5}\n".repeat(2_000);
    let text = plain + r#"{"ListingKey":"b","Price":5,"Internet":"N","Private":"N"}"#;
    let source = SourceArgs::default().open(Keys::Required).unwrap();
    let error = with_file(&text, |path| check_flags_ahead(&source, &[path.into()])).unwrap_err();
    let error = format!("{error:#}");
    for part in [r#""/Internet" = "shows listing""#, r#"= "ignore""#, r#""/Private" (such as "N")"#]
    {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_suggestion_lists_every_flag_and_decides_no_unclear_one() {
    let mapping = suggest(TABLE).unwrap();
    assert!(mapping.contains(r#"# "/Owner Opt Out" = "hides listing""#), "{mapping}");
    assert_eq!(outcomes(TABLE, &mapping), "stop stop public");
    let decided = mapping.replace(r#"# "/Private" = "hides"#, r#""/Private" = "hides"#);
    assert_eq!(outcomes(TABLE, &decided), "public opt_out public");
}

#[test]
fn mistakes_under_display_are_named() {
    for (mapping, expected) in [
        ("display.'/Private' = 'hide'", "\"shows\" or \"hides\""),
        ("display.Private = 'ignore'", "not a JSON pointer"),
        ("display.'/Privat' = 'hides listing'", "\"/Privat\", but the table has"),
        ("display.'/InternetYN' = 'ignore'", "in the field catalog"),
    ] {
        let error = try_load(TABLE, Some(mapping), Keys::Required).unwrap_err();
        assert!(format!("{error:#}").contains(expected), "{error:#}");
    }
}
