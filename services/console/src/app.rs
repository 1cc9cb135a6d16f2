//! The state that all request handlers share.

use std::path::PathBuf;
use std::sync::Arc;

use http::HeaderValue;
use platbook_api::Reader;
use platbook_client::Client;
use platbook_listing::Date;
use platbook_public::Certificates;
use platbook_server::{Clock, View};
use tokio::sync::Semaphore;

use crate::auth::{Session, SignIn};
use crate::basemap::Basemap;
use crate::cache::Expiring;
use crate::events::Streams;
use crate::freshness::Freshness;
use crate::gateway::Routers;
use crate::live::Live;
use crate::market::{Extracts, Mirrors, Regions};
use crate::members::Members;
use crate::operations::{Sampler, Tools};
use crate::photos::Photos;
use crate::reply::ApiResult;
use crate::service::Service;
use crate::settings::SiteSettings;
use crate::updated::Updated;
use crate::warehouse::Warehouse;

/// The console's back ends and settings.
pub(crate) struct App {
    pub(crate) client: Client,
    pub(crate) routers: Routers,
    pub(crate) search: Option<Service>,
    pub(crate) alerts: Option<Service>,
    pub(crate) comps: Option<Service>,
    pub(crate) warehouse: Option<Warehouse>,
    /// The directory of chaos test reports.
    pub(crate) reports: Option<PathBuf>,
    pub(crate) live: Live,
    pub(crate) freshness: Freshness,
    pub(crate) updated: Updated,
    /// Whether `--agent-contacts` is set. See [`App::shows_agents`].
    pub(crate) with_agents: bool,
    pub(crate) streams: Streams,
    /// Whether `--pictures` is set. [`App::settings`] has what applies.
    pub(crate) with_pictures: bool,
    pub(crate) photos: Option<Photos>,
    /// The notice at the end of every page.
    pub(crate) disclaimer: Option<String>,
    /// The line near the top of every page.
    pub(crate) notice: Option<String>,
    /// Whether administrative actions are enabled.
    pub(crate) may_operate: bool,
    pub(crate) sign_in: Option<SignIn>,
    /// Present if the console is for members only.
    pub(crate) members: Option<Members>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) basemap: Basemap,
    /// The content security policy of the pages, unless an administrator has chosen streets.
    pub(crate) policy: HeaderValue,
    pub(crate) markets: Mirrors,
    pub(crate) extracts: Extracts,
    pub(crate) regions: Regions,
    /// Limits the concurrent reads of whole ZIPs.
    pub(crate) zip_reads: Semaphore,
    /// The positions of map labels, by the SHA-256 of the query that locates them.
    pub(crate) centres: Expiring<Vec<u8>, Option<[f64; 2]>>,
    pub(crate) sampler: Sampler,
    pub(crate) tools: Tools,
    pub(crate) clock: Clock,
}

impl App {
    /// Returns whether someone with this verified address may use the console.
    pub(crate) async fn admits(&self, address: Option<&str>) -> ApiResult<bool> {
        match &self.members {
            Some(members) => members.includes(address).await,
            None => Ok(true),
        }
    }

    pub(crate) fn is_administrator(&self, session: &Session) -> bool {
        match (&self.members, &session.email) {
            (Some(members), Some(address)) => members.is_administrator(address),
            _ => self.sign_in.as_ref().is_some_and(|sign_in| sign_in.is_administrator(session)),
        }
    }

    /// Returns whether listing pages name the agent, which the public view does not. With sign-in,
    /// a request without a caller may be anyone's.
    pub(crate) fn shows_agents(&self, reader: &Reader) -> bool {
        self.with_agents || (self.sign_in.is_none() && reader.view() != View::Public)
    }

    /// Returns the settings that apply: those of the administrators, unless a flag decides.
    pub(crate) fn settings(&self) -> SiteSettings {
        let chosen = self.members.as_ref().map(Members::site_settings).unwrap_or_default();
        SiteSettings {
            streets: chosen.streets.filter(|_| !self.basemap.has_streets()),
            last_streets: None,
            photos: chosen.photos || self.with_pictures,
        }
    }

    /// Returns the firm's table of rents, which is empty without members.
    pub(crate) fn rent_table(&self) -> String {
        self.members.as_ref().map(Members::rent_table).unwrap_or_default()
    }

    pub(crate) fn today(&self) -> Date {
        Date::of(self.clock.wall())
    }

    pub(crate) fn unix_seconds(&self) -> u64 {
        self.clock.wall().0 / 1_000
    }
}
