//! The visibility rule and the public projection.

use serde_json::json;

use super::{listing, warned};
use crate::{HiddenReason, Visibility, read};

#[test]
fn any_denial_hides_the_listing() {
    for (fields, reason) in [
        (r#""InternetEntireListingDisplayYn":false"#, HiddenReason::OptOut),
        (r#""internet_entire_listing_display_yn":"f""#, HiddenReason::OptOut),
        (r#""permissions":{"displayPublic":"N"}"#, HiddenReason::OptOut),
        (r#""permissions.displayInternetEntireListing":"N""#, HiddenReason::OptOut),
        (r#""mlgcanview":0,"MlgCanView":true"#, HiddenReason::Revoked),
        (r#""MlgCan\u0056iew":false,"MlgCanView":true"#, HiddenReason::Revoked),
        (r#""MlgCanUse":["BO","VOW"]"#, HiddenReason::NotLicensed),
        (r#""MlgCanUse":[]"#, HiddenReason::NotLicensed),
        (r#""ACT_IDXOptInYN":"0""#, HiddenReason::NotLicensed),
        (r#""IDXOptOutYN":true"#, HiddenReason::OptOut),
        (r#""Seller Opt Out":"Y""#, HiddenReason::OptOut),
        (r#""Opt Out":"Yes""#, HiddenReason::OptOut),
        (r#""Do Not Publish":"Yes""#, HiddenReason::OptOut),
        (r#""Hide Address":"ask""#, HiddenReason::Unreadable),
        (r#""Internet Display":"N""#, HiddenReason::OptOut),
        (r#""Internet Display":"ask""#, HiddenReason::Unreadable),
        (r#""StandardStatus":"Active","MlsStatus":"Active (Private)""#, HiddenReason::NotLicensed),
        (r#""StandardStatus":"Incomplete""#, HiddenReason::Draft),
        (r#""status":"deleted""#, HiddenReason::Deleted),
        (r#""InternetEntireListingDisplayYN":"unknown""#, HiddenReason::Unreadable),
        (r#""InternetAddressDisplayYN":2"#, HiddenReason::Unreadable),
        (r#""MlgCanUse":{"IDX":false}"#, HiddenReason::Unreadable),
    ] {
        let listing = listing(&format!(r#""City":"Kent",{fields}"#));
        assert_eq!(listing.visibility(), Visibility::Hidden(reason), "{fields}");
        assert_eq!(warned(&listing).len(), usize::from(reason == HiddenReason::Unreadable));
        assert_eq!(listing.public_json(), None);
        listing.for_each_public_text(|_, text| panic!("{fields} exposes {text}"));
    }
    for body in [&b""[..], b"[]", b"{\"City\":\"Kent\"", b"{}{}", b"{\"a\":\"\xff\"}"] {
        assert!(!read(body).is_public(), "{body:?}");
    }
}

#[test]
fn an_opt_out_restricts_only_its_subject() {
    assert_eq!(listing(r#""Hide Address":"Yes""#).visibility(), Visibility::AddressWithheld);
    assert_eq!(listing(r#""Hide Address":"No""#).visibility(), Visibility::Public);
    assert_eq!(listing(r#""email_opt_out":true"#).visibility(), Visibility::Public);
}

#[test]
fn absent_and_granted_permissions_leave_the_listing_public() {
    for fields in [
        "",
        r#""InternetEntireListingDisplayYN":null,"MlgCanView":"","ACT_IDXOptInYN":null"#,
        r#""mlgcanuse":"IDX, VOW, BO""#,
        r#""MlgCanUse":"{BO,IDX}""#,
        r#""Rooms":[{"MlgCanView":false}]"#,
    ] {
        assert_eq!(listing(fields).visibility(), Visibility::Public, "{fields}");
    }
    let listing = listing(r#""InternetAutomatedValuationDisplayYN":false"#);
    assert!(listing.is_public() && !listing.allows_valuation());
}

#[test]
fn private_values_appear_in_no_projection() {
    let listing = listing(
        r#""InternetAddressDisplayYn":"N","Address":"77 Secret Lane","City":"Kent","Lat":47.5,
        "Lon":-122.5,"PublicRemarks":"Welcome to 77 Secret Ln!","PrivateRemarks":"Secret",
        "text":"Secret","View":[{"Note":"Secret"}],"MlsStatus":"Pending","ClosePrice":4750"#,
    );
    let mut shown = json!(listing.public_json()).to_string();
    listing.for_each_public_text(|_, text| shown.push_str(text));
    assert!(
        shown.contains("Kent") && !shown.contains("Secret") && !shown.contains("47"),
        "{shown}"
    );
    assert_eq!(listing.into_public().unwrap().summary().latitude_e7, None);
}

#[test]
fn the_house_number_alone_withholds_the_remarks() {
    for (address, remarks, is_shown) in [
        ("77 5th Ave", "Welcome to 77 Fifth Avenue", false),
        ("77 O'Connor St", "At OConnor, look for no. 77.", false),
        ("77B Elm St", "#77 is the blue one", false),
        ("77 Elm St", "77-79 Elm", false),
        ("Heronwood Rd", "Build on Heronwood", false),
        ("77 Elm St", "Built in 1977, with 770 sq ft of decks", true),
    ] {
        let listing = listing(&format!(
            r#""InternetAddressDisplayYN":false,"Address":"{address}","PublicRemarks":"{remarks}""#
        ));
        let shown = listing.public_json().unwrap();
        assert_eq!(shown.contains_key("PublicRemarks"), is_shown, "{remarks}");
    }
}

#[test]
fn the_present_choice_restricts_an_older_version_but_never_publishes_one() {
    let opted_out = Visibility::Hidden(HiddenReason::OptOut);
    let mut old = listing(r#""Address":"77 Secret Lane","City":"Kent""#);
    old.restrict_to(Visibility::AddressWithheld);
    old.restrict_to(Visibility::Public);
    let body = old.public_body("A").unwrap();
    assert!(body.contains("Kent") && !body.contains("Secret"), "{body}");
    old.restrict_to(opted_out);
    old.restrict_to(Visibility::AddressWithheld);
    assert_eq!((old.visibility(), old.public_body("A")), (opted_out, None));
}

#[test]
fn a_public_view_cannot_be_written_back() {
    let body = listing(r#""PostalCode":"98103","ListPrice":5"#).public_body("A").unwrap();
    let (parser, id) = (crate::parser(), "A".parse().unwrap());
    let refused = Some(platbook_parser::ListingError::PublicView);
    assert_eq!(parser.listing(body.as_bytes(), &id).err(), refused);
    assert_eq!(parser.message(body.as_bytes()).err(), refused);
    let enveloped = format!(r#"{{"op":"upsert","listing":{body}}}"#);
    assert_eq!(parser.message(enveloped.as_bytes()).err(), refused);
    assert!(parser.message(body.replace(r#""public""#, "null").as_bytes()).is_ok());
}

#[test]
fn only_public_photos_are_returned_in_order() {
    let media = json!([
        {"Order": "10", "MediaURL": "https://b", "Permission": ["IDX", "VOW"]},
        {"order": 2, "media_url": "https://a", "permission": null},
        {"Order": "1", "MediaURL": "https://0", "MediaCategory": "Floor Plan"},
        {"MediaURL": "https://1", "Permission": ["Public", "Private"]},
        {"MediaURL": "https://2", "permission": "AgentOnly"},
        {"MediaURL": "https://3", "Permission": ["VOW"]},
        {"MediaURL": "https://4", "Permission": {}},
        {"MediaURL": "https://5", "PrivateYn": "Y"},
        {"MediaURL": "https://6", "MlgCanView": false},
        {"MediaURL": "https://7", "MediaCategory": "Document"},
        {"MediaURL": "javascript:alert(1)"},
    ]);
    for media in [&media, &json!(media.to_string()), &json!("https://a, https://b")] {
        assert_eq!(listing(&format!(r#""Media":{media}"#)).photos(), ["https://a", "https://b"]);
    }
    let limited = listing(&format!(r#""Media":{media},"NWM_IDXMustRemovePhotosYN":true"#));
    assert_eq!(limited.photos(), ["https://a"]);
}
