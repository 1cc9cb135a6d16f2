//! What is known about each provider. `docs/reference/pull.md` gives the origin of every value.

use serde::{Deserialize, Serialize};

use crate::cursor::Paging;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum PresetName {
    Reso,
    Mlsgrid,
    Trestle,
    Bridge,
    Spark,
}

/// How a listing gets its Media records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Media {
    /// Request them with `$expand=Media`
    Expand,
    /// Request them from the Media resource
    Separate,
    /// Keep what the listing has, if anything
    Inline,
}

/// The defaults and rules of one provider. `None` is detected from the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Preset {
    pub(crate) name: &'static str,
    pub(crate) url: Option<&'static str>,
    /// What replaces the `/odata` of the URL to give the token endpoint, and the scope.
    pub(crate) oauth: Option<(&'static str, &'static str)>,
    /// What follows the resource in the URL of a pass.
    pub(crate) replication_path: &'static str,
    pub(crate) paging: Option<Paging>,
    pub(crate) page_size: usize,
    pub(crate) key_page_size: usize,
    /// The size of a page that has nothing but keys, if that is larger.
    pub(crate) bare_key_page_size: Option<usize>,
    pub(crate) timestamp_field: &'static str,
    pub(crate) overlap_seconds: u32,
    pub(crate) budget: &'static [&'static str],
    /// The quota for downloads, if they do not count against the budget.
    pub(crate) photo_budget: Option<&'static [&'static str]>,
    /// The values of `StandardStatus` for a listing on the market. Every server knows the first.
    pub(crate) offer_statuses: &'static [&'static str],
    pub(crate) media: Option<Media>,
    /// Whether photos can change without a change of the listing's timestamp.
    pub(crate) has_silent_photo_changes: bool,
    /// Whether `$filter` accepts the key. Otherwise each record is looked up by its own URL.
    pub(crate) filters_by_key: bool,
    /// The filter that leaves out the records which only announce a deletion.
    pub(crate) live_filter: Option<&'static str>,
    pub(crate) allows_linking: bool,
    /// The provider's origin for photos, which expects the token as the `User-Agent`.
    pub(crate) photo_origin: Option<&'static str>,
}

const RESO: Preset = Preset {
    name: "reso",
    url: None,
    oauth: None,
    replication_path: "",
    paging: None,
    page_size: 1_000,
    key_page_size: 1_000,
    bare_key_page_size: None,
    timestamp_field: "ModificationTimestamp",
    overlap_seconds: 300,
    budget: &["2/s", "3600/h"],
    photo_budget: None,
    offer_statuses: &["Active", "Active Under Contract", "Coming Soon"],
    media: None,
    has_silent_photo_changes: true,
    filters_by_key: true,
    live_filter: None,
    allows_linking: true,
    photo_origin: None,
};

impl PresetName {
    pub(crate) fn preset(self) -> Preset {
        match self {
            PresetName::Reso => RESO,
            PresetName::Mlsgrid => Preset {
                name: "mlsgrid",
                url: Some("https://api.mlsgrid.com/v2"),
                paging: Some(Paging::Time),
                key_page_size: 5_000,
                budget: &["2/s", "7200/h", "40000/d", "3GB/h", "60GB/d"],
                media: Some(Media::Expand),
                has_silent_photo_changes: false,
                filters_by_key: false,
                live_filter: Some("MlgCanView eq true"),
                allows_linking: false,
                photo_origin: Some("https://media.mlsgrid.com"),
                ..RESO
            },
            // Trestle's replication link advances with every request, so a lost response would
            // lose its page. Key sets never skip rows, and so stay below its limit of a million.
            PresetName::Trestle => Preset {
                name: "trestle",
                url: Some("https://api.cotality.com/trestle/odata"),
                oauth: Some(("/oidc/connect/token", "api")),
                budget: &["180/m", "7200/h"],
                photo_budget: Some(&["300/m", "18000/h"]),
                bare_key_page_size: Some(300_000),
                offer_statuses: &["Active", "ActiveUnderContract", "ComingSoon"],
                media: Some(Media::Expand),
                ..RESO
            },
            PresetName::Bridge => Preset {
                name: "bridge",
                url: Some("https://api.bridgedataoutput.com/api/v2/OData"),
                replication_path: "/replication",
                paging: Some(Paging::Time),
                page_size: 2_000,
                key_page_size: 2_000,
                timestamp_field: "BridgeModificationTimestamp",
                budget: &["330/m", "5000/h"],
                media: Some(Media::Inline),
                has_silent_photo_changes: false,
                ..RESO
            },
            PresetName::Spark => Preset {
                name: "spark",
                url: Some("https://replication.sparkapi.com/Version/3/Reso/OData"),
                paging: Some(Paging::Links),
                overlap_seconds: 1_200,
                media: Some(Media::Expand),
                ..RESO
            },
        }
    }
}
