//! Display flags that are recognized by their meaning, and names that only resemble them.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::{listing, warned};
use crate::{Listing, Mapping, Visibility};

/// Returns the strongest restriction of a listing with a photo, or `unclear` if a harmless flag
/// would stop a load.
fn outcome(fields: &str) -> &'static str {
    let listing = listing(&format!(r#""PrimaryPhoto":"https://a",{fields}"#));
    match listing.visibility() {
        Visibility::Hidden(reason) => reason.name(),
        Visibility::AddressWithheld => "address",
        Visibility::Public if !listing.allows_valuation() => "valuation",
        Visibility::Public if listing.photos().is_empty() => "photos",
        Visibility::Public if listing.display_flags().iter().any(|one| !one.is_clear) => "unclear",
        Visibility::Public => "public",
    }
}

/// Reports every case with another outcome at once.
fn check<'a>(cases: impl IntoIterator<Item = (String, &'a str)>) {
    let wrong = cases.into_iter().filter(|(fields, expected)| outcome(fields) != *expected);
    let wrong = wrong
        .map(|(fields, expected)| format!("{fields} is {}, not {expected}\n", outcome(&fields)));
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

/// The outcomes of a yes and of a no, and the `|`-separated names that have them.
const NAMES: &[(&str, &str, &str)] = &[
    (
        "public",
        "opt_out",
        "Internet Y/N|Display on Internet (Y/N)|VOWEntireListingDisplayYN|\
         IDXEntireListingDisplayYn|\
         DisplayFlagListing|PublishToInternetSitesYN|PublishToPublicSitesYN|Show On Web|\
         Show On Website|Include In IDX|IDX Display|Permit Internet|LV_vow_include|VOWList|\
         perm_adv|Permission To Advertise|Public Display|Visible To Public|Is Visible|Published|\
         Web YN|Available On Internet|Seller Allows Internet Display|Show In Search|\
         Display Listing And Address|rets30_ShowOnline|Send To Internet|Internet Ad",
    ),
    (
        "opt_out",
        "public",
        "Owner Opt Out|IDX Opt Out Y/N|Opt Out (Yes/No)|Opted Out|Opt Out Of Internet Display|\
         Seller Internet Opt Out|Hide From Public|Hide On Web|Is Hidden|Suppress Listing|\
         Exclude From IDX|Exclude From Internet|Do Not Show|Do Not Advertise|Don't Display Online|\
         No IDX|Not For Internet Display|ConfidentialListingYN|Private Listing|Unpublished|\
         Office Exclusive|DelayedMarketingYN|Block Internet|Withhold From Internet|\
         Keep Off Internet",
    ),
    (
        "public",
        "address",
        "VOWAddressDisplay|VOWAddressDisplayYN|VOWAddr|LV_vow_address|IDXAddressDisplayYn|\
         ShowAddressToPublic|PermitAddressOnInternet|DisplayFlagAddress|disp_addr|Display Address|\
         AddressonPublicInternet|AddressExportAllowed|Address Public|Publish Address|\
         Address On Internet|Show Street Number|Address Visible|privacy_show_address|Show Map|\
         Show Map Link|Display Map Pin",
    ),
    (
        "address",
        "public",
        "Address Opt Out|Address Withheld|Address Hidden|Suppress Address Display|Hide Street|\
         Do Not Display Address|Address Private|Confidential Address|Hide Exact Location|\
         Hide Address (2)|Hide_Address__c|Mask Address|Keep Address Private",
    ),
    (
        "public",
        "valuation",
        "allow_avm|AVMYN|VOWAVM|VOWAutomatedValuationDisplayYN|EstimateValueYN|Show Estimate",
    ),
    ("valuation", "public", "No AVM|AVM Opt Out|hideZestimate|Disable Valuation|Block AVM"),
    ("public", "photos", "PermitPictureOnInternet|Display Photos"),
    ("photos", "public", "Hide Photos|Photo Opt Out"),
    (
        "unclear",
        "unmapped_flag",
        "Internet|Web|Online|Is Public|Show|Visibility|Seller Consent|Allow Public View|Opt In|\
         Syndicate To Internet|Display Status|Internet Marketing|OwnerApprPublicMktg",
    ),
    (
        "unmapped_flag",
        "unclear",
        "Private|Confidential|Seller Privacy Request|No Internet|Marketing Opt Out|Hide Owner|\
         Agent Only|Excluded|Syndication Opt Out|Withheld|Do Not Syndicate|Do Not Market|\
         Seller Wants No Internet",
    ),
    ("unmapped_flag", "unmapped_flag", "Show/Hide Address|Opt In/Out|Do Not Hide"),
    (
        "public",
        "public",
        "HighSpeedInternet|Internet Service|Internet Included|Has Internet|Internet Access|\
         FiberInternetYN|InternetConsumerCommentYN|VOWConsumerComment|DisplayName|DisplayOrder|\
         PublicRemarksYN|Public Water|PublicTransportYN|PrivatePool|Private Road|Private Street|\
         Private Access|Private Seller|Privacy Fence|GrazingPermitsPrivateYn|PetsAllowedYn|\
         NonOwnerOccRentalPermittedYn|FarmFixturesExcludedYn|Fire Suppression|Email Opt Out|\
         Do Not Call|Show Agent Phone|OfficeIDX|HiddenFranchiseIDXOptInYN|ShowingRequirements|\
         Shower|Disposal|Disclosures|Show Home|SyndicateYN|DDFYN|Block|Address Block|Restricted|\
         Permit No|Visible From Street|Online Bidding|SignOnPropertyYN|Photo Private|Zestimate|\
         L_DisplayId|Public Record|Private Outdoor|ACT_OpenHousePublicCount|VOWComm|Is Ad",
    ),
];

#[test]
fn a_name_has_the_same_meaning_in_every_style() {
    let mut cases = Vec::new();
    for (if_yes, if_no, names) in NAMES {
        for name in names.split('|') {
            let snake = name.replace(' ', "_");
            let joined = name.replace(' ', "");
            let mut styles = vec![name.to_string(), snake.to_lowercase(), snake.to_uppercase()];
            styles.extend([joined.to_lowercase(), format!("ACME_{joined}"), joined]);
            // An unknown word makes the start of a name a qualifier instead of a provider.
            styles.retain(|style| style == name || !name.contains('_'));
            for style in styles {
                cases.push((format!("{}:\"Y\"", json!(style)), *if_yes));
                cases.push((format!("{}:false", json!(style)), *if_no));
                cases.push((format!("{0}:null,{0}:\" \"", json!(style)), "public"));
            }
        }
    }
    check(cases);
}

#[test]
fn an_object_lends_its_name_to_its_members() {
    let cases = [
        (r#""address":{"line":"1 Elm St","display":false}"#, "address"),
        (r#""address":{"display":"1 Elm St","block":"12"}"#, "public"),
        (r#""address":{"hideListing":true}"#, "opt_out"),
        (r#""display":{"listing":true,"address":false}"#, "address"),
        (r#""optOut":null,"optOuts":{"internet":true}"#, "opt_out"),
        (r#""permissions":{"internet":false}"#, "opt_out"),
        (r#""permissions":{"edit":false,"displayPublic":"Y"}"#, "public"),
        (r#""privacy":{"showAddress":true}"#, "public"),
        (r#""acme":{"extra":{"InternetEntireListingDisplayYN":false}}"#, "opt_out"),
        (r#""marketinginformation":[{"vowaddressdisplay":[false]}]"#, "address"),
        (r#""CustomFields":[{"Main":[{"Show Address To Public":"No"}]}]"#, "address"),
        (r#""flags":{"private":true}"#, "unmapped_flag"),
        (r#""amenities":{"internet":false,"private":true}"#, "public"),
        (r#""agent":{"hidden":true},"office":{"idx":false}"#, "public"),
        (r#""Media":[{"Hidden":true}],"photo":{"visible":false}"#, "public"),
        (r#""otherHomes":[{"isUndisclosedAddress":true}]"#, "public"),
    ];
    check(cases.map(|(fields, expected)| (fields.to_string(), expected)));
}

#[test]
fn the_value_decides_whether_a_name_is_a_flag() {
    let cases = [
        (r#""DisplayAddress":"12 Hidden Valley Rd""#, "public"),
        (r#""DisplayAddress":"Private Road, Kent""#, "public"),
        (r#""DisplayAddress":"Main Street","DisplayStreetNumber":"12""#, "public"),
        (r#""DisplayAddress":"Address withheld""#, "address"),
        (r#""Address Display":"Partial""#, "unmapped_flag"),
        (r#""IDX Display":"Yes Without Address""#, "address"),
        (r#""IDX Display":"Allowed""#, "public"),
        (r#""IDX Display":"Do not display""#, "opt_out"),
        (r#""Owner Opt Out":"Internet""#, "unreadable"),
        (r#""Owner Opt Out":"2024-05-06""#, "unreadable"),
        (r#""Show On Web":"unknown""#, "unreadable"),
        (r#""ShowAddressToPublic":2"#, "unreadable"),
        (r#""allow_avm":"sometimes""#, "valuation"),
        (r#""Published":"2024-05-06","PublishedOnWeb":"2024-05-06","AVM":350000"#, "public"),
        (r#""Internet":"Fiber","Website":"https://a","Web":"N/A""#, "public"),
        (r#""Internet":"Not included","InternetAddress":"www.a.example""#, "public"),
        (r#""Visibility":"Private""#, "unmapped_flag"),
        (r#""Privacy":"Public""#, "unclear"),
        (r#""Private":"X""#, "unmapped_flag"),
        (r#""Permission":["IDX","VOW"]"#, "public"),
        (r#""Permission":["Private"]"#, "unmapped_flag"),
        (r#""idx":7,"zone_idx":0"#, "public"),
        (r#""IDX":"N""#, "opt_out"),
        (r#""Owner Opt Out":[]"#, "public"),
        (r#""Free Internet Ad":"N""#, "unmapped_flag"),
        (r#""Internet Listing":"None""#, "unmapped_flag"),
        (r#""IDX":"None""#, "unmapped_flag"),
        (r#""Address Display":"None""#, "unmapped_flag"),
        (r#""Internet":"None""#, "public"),
        (r#""idx":0"#, "unmapped_flag"),
        (r#""Private":"Y","Owner Opt Out":"Y""#, "opt_out"),
    ];
    check(cases.map(|(fields, expected)| (fields.to_string(), expected)));
    assert_eq!(warned(&listing(r#""Show On Web":"ask""#)), ["InternetEntireListingDisplayYN"]);
}

#[test]
fn only_a_flag_outside_the_catalog_can_be_ignored() {
    let cases = [
        (r#""Internet":"N","IgnoreFlags":["/internet"]"#, "public"),
        (r#""IgnoreFlags":"/Web Y/N, /a/Hidden","Web Y/N":"N","a":{"Hidden":1}"#, "public"),
        (r#""Internet":"N","Private":"Y","IgnoreFlags":["/Internet"]"#, "unmapped_flag"),
        (r#""InternetYN":"N","IgnoreFlags":["/InternetYN"]"#, "opt_out"),
        (r#""Source.ShowAddress":"Code 7","InternetAddressDisplayYN":true"#, "public"),
    ];
    check(cases.map(|(fields, expected)| (fields.to_string(), expected)));
    let mapping = Mapping::default().with([("ignore_flags", "/Web, /Internet")]).unwrap();
    let mapping = mapping.with([("price", "/Ask")]).unwrap();
    assert!(Listing::new(&mapping, br#"{"Internet":"N"}"#).is_public());
    let other = mapping.clone().with([("ignore_flags", "")]).unwrap();
    assert_ne!(mapping.fingerprint(), other.fingerprint());
    assert!(mapping.with([("ignore_flags", "Internet")]).is_err());
}

#[test]
fn an_opt_out_cannot_be_crowded_out() {
    let many = r#""Show On Web":"Y","#.repeat(1_000);
    let fields = format!(r#"{many}"Owner Opt Out":"Y","IgnoreFlags":["/Show On Web"]"#);
    assert_eq!(outcome(&fields), "unmapped_flag");
    let deep = format!(r#""a":{}1{}"#, r#"{"a":"#.repeat(50_000), "}".repeat(50_000));
    assert_eq!(outcome(&deep), "public");
}

#[test]
fn no_other_field_lifts_an_opt_out() {
    let pieces = "Show~hide~IDX~opt~Out~no~Address~web~Y~N~/~_~.~'~ ~é~🏠~7~x~Private~~\"";
    let pieces: Vec<&str> = pieces.split('~').collect();
    for seed in 0..3_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut text = || {
            let length = rng.random_range(0..6);
            json!(
                (0..length).map(|_| pieces[rng.random_range(0..pieces.len())]).collect::<String>()
            )
        };
        let other = format!("{}:{},{}:{{{}:[{}]}}", text(), text(), text(), text(), text());
        assert!(!listing(&format!(r#"{other},"HideOnWeb":1"#)).is_public(), "seed {seed}");
    }
}

#[test]
fn neither_photos_nor_remarks_reveal_a_withheld_address() {
    let shown = |photo: &str, remarks: &str| {
        let body = json!({
            "UnparsedAddress": "4417 Quill Dr", "InternetAddressDisplayYN": false,
            "Media": [{"MediaURL": format!("https://img.example/{photo}")}],
            "PublicRemarks": remarks,
        });
        let body = body.to_string();
        let public = crate::read(body.as_bytes()).into_public().unwrap();
        (public.photos().len(), public.text(crate::Field::PublicRemarks).is_some())
    };
    assert_eq!(shown("44170.jpg", "A home of 1417 square feet near Quill Park"), (1, true));
    assert_eq!(shown("4417.jpg", "Look for 4417"), (0, false));
    assert_eq!(shown("4417-Quill-Dr-1.jpg", "On Quill Dr, number 4417"), (0, false));
    assert_eq!(shown("4417%20Quill.jpg", "At 4417 Quill"), (0, false));
}
