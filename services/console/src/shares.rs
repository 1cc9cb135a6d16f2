//! Links that share a valuation until their owner revokes them.
//!
//! A link's content is one of its owner's entries in the alerts service, so deleting the entry or
//! the account revokes it. The link's token must lead to that entry without revealing the owner. It
//! is the owner's name, encrypted with a key that the alerts service stores for all replicas, and
//! its random nonce names the entry.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use platbook_api::params::{self, Document, Segment};
use platbook_api::{ApiError, Reader};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

use crate::accounts::UserPath;
use crate::app::App;
use crate::entries;
use crate::listings::read_cards;
use crate::reply::{ApiResult, configured};
use crate::service::Service;

/// The user whose entries are the keys. No caller may act for it through the console.
pub(crate) const KEY_HOLDER: &str = "platbook:link-keys";
/// The kind of entry in which pages keep their state.
const KIND: &str = "visits";
/// Names are padded to a multiple of this, so that a token's length does not identify its owner.
const NAME_BLOCK_BYTES: usize = 80;

/// What the reader of a link receives.
#[derive(Deserialize, Serialize)]
pub(crate) struct Shared {
    pub(crate) listing: String,
    /// The query of the edited valuation.
    pub(crate) edits: String,
}

/// Marks a request whose only credential is a link, with what the link's author has included.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Guest {
    /// A link without sections opens the whole valuation.
    Valuation,
    Report(Sections),
}

/// The optional parts of a report.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Sections {
    pub(crate) has_photos: bool,
    pub(crate) has_map: bool,
    pub(crate) has_comparables: bool,
    pub(crate) has_competitors: bool,
    pub(crate) has_repair: bool,
    pub(crate) has_offer: bool,
}

impl Sections {
    /// Parses the comma-separated names of `web/core/report.js`.
    pub(crate) fn parse(names: &str) -> Sections {
        let has = |section| names.split(',').any(|name| name == section);
        Sections {
            has_photos: has("photos"),
            has_map: has("map"),
            has_comparables: has("comparables"),
            has_competitors: has("competitors"),
            // An offer is computed from the value after repair, and would reveal it anyway.
            has_repair: has("repair") || has("offer"),
            has_offer: has("offer"),
        }
    }
}

/// The text of a link's entry. It includes the token, so that the owner can copy the link again.
#[derive(Deserialize, Serialize)]
pub(crate) struct Link {
    token: String,
    #[serde(flatten)]
    shared: Shared,
}

/// The place of a link's entry.
#[derive(Debug, PartialEq)]
struct Address {
    owner: String,
    nonce: [u8; NONCE_LEN],
}

impl Address {
    fn entry_id(&self) -> String {
        format!("link-{}", BASE64.encode(self.nonce))
    }

    fn seal(&self, key: &LessSafeKey) -> String {
        let mut name = self.owner.clone().into_bytes();
        name.resize(name.len().next_multiple_of(NAME_BLOCK_BYTES), 0);
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(self.nonce),
            Aad::empty(),
            &mut name,
        )
        .expect("a name is far below the cipher's limit");
        BASE64.encode([&self.nonce[..], &name].concat())
    }

    fn open(token: &str, key: &LessSafeKey) -> Option<Address> {
        let mut bytes = BASE64.decode(token).ok()?;
        let (&mut nonce, sealed) = bytes.split_first_chunk_mut()?;
        let name = key.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::empty(), sealed);
        let owner = str::from_utf8(name.ok()?).ok()?.trim_end_matches('\0').to_string();
        Some(Address { owner, nonce })
    }
}

fn parse_key(text: &str) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, &BASE64.decode(text).ok()?).ok().map(LessSafeKey::new)
}

async fn keys(alerts: &Service) -> ApiResult<Vec<LessSafeKey>> {
    let stored = entries::list(alerts, KEY_HOLDER, KIND).await?;
    Ok(stored.iter().filter_map(|entry| parse_key(&entry.text)).collect())
}

/// Returns a stored key, and creates one for the first link. Replicas that do so at the same time
/// store their keys under different IDs, and all of them stay valid.
async fn sealing_key(alerts: &Service) -> ApiResult<LessSafeKey> {
    if let Some(key) = keys(alerts).await?.pop() {
        return Ok(key);
    }
    let text = BASE64.encode(rand::random::<[u8; 32]>());
    let id = format!("key-{:016x}", rand::random::<u64>());
    entries::save(alerts, KEY_HOLDER, KIND, &id, &text).await?;
    Ok(parse_key(&text).expect("the key has the cipher's length"))
}

/// Handles `POST /api/account/shares`.
pub(crate) async fn create(
    State(app): State<Arc<App>>,
    UserPath { user, .. }: UserPath,
    Document(body): Document,
) -> ApiResult<Json<Link>> {
    let shared: Shared = serde_json::from_slice(&body)
        .map_err(|error| bad(format!("invalid request body: {error}")))?;
    params::listing_id(&shared.listing)?;
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    let address = Address { owner: user, nonce: rand::random() };
    let link = Link { token: address.seal(&sealing_key(alerts).await?), shared };
    let text = serde_json::to_string(&link).expect("a link consists of strings");
    entries::save(alerts, &address.owner, KIND, &address.entry_id(), &text).await?;
    Ok(Json(link))
}

fn unavailable() -> ApiError {
    ApiError::new(Code::NotFound, "this link is not available")
}

/// Returns what a link shares, unless it was revoked or its owner is no longer a member.
pub(crate) async fn open(app: &App, token: &str) -> ApiResult<Shared> {
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    let address = keys(alerts).await?.iter().find_map(|key| Address::open(token, key));
    let address = address.ok_or_else(unavailable)?;
    let id = address.entry_id();
    let own = entries::list(alerts, &address.owner, KIND).await?;
    let entry = own.iter().find(|entry| entry.id == id).ok_or_else(unavailable)?;
    let Link { shared, .. } = serde_json::from_str(&entry.text).map_err(|_| unavailable())?;
    match &app.members {
        Some(members) if !members.includes_user(&address.owner).await? => Err(unavailable()),
        _ => Ok(shared),
    }
}

/// Handles `GET /api/shares/{token}`. Invalid, revoked and forbidden links look the same.
pub(crate) async fn read(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(token): Segment,
) -> ApiResult<Json<Shared>> {
    let shared = open(&app, &token).await?;
    let cards = read_cards(&app, &reader, std::slice::from_ref(&shared.listing)).await?;
    if cards.iter().all(Option::is_none) {
        return Err(unavailable());
    }
    Ok(Json(shared))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> LessSafeKey {
        parse_key(&BASE64.encode([byte; 32])).unwrap()
    }

    fn address(owner: &str) -> Address {
        Address { owner: owner.into(), nonce: [7; NONCE_LEN] }
    }

    #[test]
    fn a_token_shows_neither_the_name_of_its_owner_nor_its_length() {
        let owner = "ada.lovelace@example.com";
        let token = address(owner).seal(&key(1));
        assert_eq!(Address::open(&token, &key(1)), Some(address(owner)));
        assert!(!BASE64.decode(&token).unwrap().windows(8).any(|part| part == b"lovelace"));
        assert_eq!(token.len(), address("bo").seal(&key(1)).len());
    }

    #[test]
    fn a_changed_token_or_another_key_opens_nothing() {
        let token = address("ada").seal(&key(1));
        assert_eq!(Address::open(&token, &key(2)), None);
        for at in 0..token.len() {
            let other = if &token[at..=at] == "A" { "B" } else { "A" };
            let changed = format!("{}{other}{}", &token[..at], &token[at + 1..]);
            assert_eq!(Address::open(&changed, &key(1)), None, "{at}");
            assert_eq!(Address::open(&token[..at], &key(1)), None, "{at}");
        }
    }

    /// Links that have been sent must keep opening.
    #[test]
    fn the_token_and_the_entry_have_a_fixed_format() {
        assert_eq!(address("ada").entry_id(), "link-BwcHBwcHBwcHBwcH");
        let token = concat!(
            "BwcHBwcHBwcHBwcHzTTWx23PhZc1yl7P0CYWMBosCtMb4kSWDcj1pYlxYEJsOTTU3PXOcxFg",
            "uJhCaNayZNhx7JxiCMsRJtsAH7DVgVJw869v4RBn4GUIERXmjCLw52eu1a6AvYrFkmA4EtNA",
        );
        assert_eq!(address("ada").seal(&key(1)), token);
        let text = r#"{"token":"t","listing":"a","edits":"repairs=1"}"#;
        let link: Link = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&link).unwrap(), text);
    }
}
