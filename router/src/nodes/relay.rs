//! Connects to a node through another node while the direct connection is down.
//!
//! The other node copies bytes between one HTTP/2 stream and a TCP connection. The router runs its
//! usual connection inside, with its own certificate and its own pings. Calls, scans and change
//! streams therefore work unchanged, and a call without a response still has an unknown outcome.
//! Only nodes that the router reaches directly are asked, so there is never a second hop.

use std::io;
use std::sync::Weak;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures_util::FutureExt;
use futures_util::future::select_ok;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use platbook_protocol::NodeId;
use platbook_protocol::backoff::Backoff;
use platbook_protocol::map::ClusterId;
use platbook_protocol::planted::serving::ServingBug;
use platbook_server::relay::{RELAY_PATH, RELAY_TO_HEADER, frames_of, write_body};
use rand::seq::SliceRandom;
use tokio::io::DuplexStream;
use tracing::{debug, info};

use super::call::request_head;
use super::link::{self, Driver, Link, Route, Sender, State, Traffic};

/// The first pause leaves a node that has only closed its connection the time to accept another.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// Most nodes that cannot be reached are down, and asking for them should cost little.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The time for both connections and their handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of nodes that are asked at once.
const ASKED_MAX: usize = 3;
/// The bytes buffered in each direction between the inner and the outer connection.
const BUFFER_BYTES: usize = 256 << 10;

/// The nodes of the current map.
pub(super) struct Members {
    pub(super) cluster: ClusterId,
    pub(super) links: Vec<(NodeId, Link)>,
}

/// The nodes that a link may ask. The reference is weak because they include the link itself.
pub(super) type Relays = Weak<ArcSwapOption<Members>>;

/// A connection through another node.
#[derive(Clone)]
pub(super) struct Relayed {
    pub(super) sender: Sender,
    pub(super) through: NodeId,
    /// Whether a direct attempt has failed since this connection was made. Until then, the node may
    /// only have been restarted.
    pub(super) is_needed: bool,
}

/// Provides a relayed connection whenever there is no direct one. Never returns.
pub(super) async fn keep_relayed(route: &Route) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let is_wanted = |state: &State| matches!(state, State::Down(_) | State::Relayed(_));
    loop {
        while !is_wanted(&route.state.borrow()) || ServingBug::NeverRelayed.is_planted_for_test() {
            route.went_down.notified().await;
            backoff.reset();
        }
        tokio::time::sleep(backoff.next_delay(rand::random())).await;
        if !is_wanted(&route.state.borrow()) {
            backoff.reset();
            continue;
        }
        let Some((relayed, driver)) = connect_any(route).await else { continue };
        let through = relayed.through;
        // The direct connection may have returned meanwhile.
        if !route.replace_if(is_wanted, State::Relayed(relayed)) {
            continue;
        }
        info!(node = %route.address, traffic = ?route.traffic, %through, "connected by a relay");
        backoff.reset();
        tokio::select! {
            biased;
            _ = driver => {
                let reason = format!("the connection through node {through} has ended");
                let is_in_use = |state: &State| matches!(state, State::Relayed(_));
                route.replace_if(is_in_use, State::Down(reason.into()));
            }
            // A direct connection has replaced this one, and has failed in turn.
            () = route.went_down.notified() => {}
            () = route.dialer.renewed() => {}
        }
    }
}

/// Asks a few nodes, and returns the first connection on which the wanted node answers.
async fn connect_any(route: &Route) -> Option<(Relayed, Driver)> {
    let (cluster, relays) = choose(route)?;
    let attempts = relays.into_iter().map(|(through, address)| {
        let attempt = async move {
            let open = || tunnel(route, &address, cluster);
            let stream = route.dialer.dial(open).await.map_err(|error| error.to_string())?;
            let (sender, driver) = link::handshake(stream, route.traffic).await?;
            let (sender, driver) = link::probe(&route.address, sender, driver).await?;
            Ok::<_, String>((Relayed { sender, through, is_needed: false }, driver))
        };
        attempt.boxed()
    });
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, select_ok(attempts)).await.ok()?;
    let failed = |error: &String| debug!(node = %route.address, %error, "no node relays");
    connected.inspect_err(failed).ok().map(|(connected, _)| connected)
}

/// Returns some nodes that the router reaches directly, or `None` if there is nobody to ask.
fn choose(route: &Route) -> Option<(ClusterId, Vec<(NodeId, String)>)> {
    let members = route.relays.upgrade()?.load_full()?;
    let is_wanted = |link: &Link| link.address() == &*route.address;
    // A seed can be another name for a node, but relays know only the addresses in the map.
    members.links.iter().find(|(_, link)| is_wanted(link))?;
    let others = members.links.iter().filter(|(_, link)| !is_wanted(link) && link.is_direct());
    let mut relays: Vec<_> = others.map(|(id, link)| (*id, link.address().to_string())).collect();
    relays.shuffle(&mut rand::rng());
    relays.truncate(ASKED_MAX);
    (!relays.is_empty()).then_some((members.cluster, relays))
}

/// Returns a byte stream to the route's node, through the node at `relay`.
async fn tunnel(route: &Route, relay: &str, cluster: ClusterId) -> io::Result<DuplexStream> {
    // A connection of its own keeps the windows of the tunnel apart from those of other calls.
    let stream = link::dial(relay, &route.dialer).await.map_err(io::Error::other)?;
    let (mut sender, _) =
        link::handshake(stream, Traffic::Calls).await.map_err(io::Error::other)?;
    let (inner, outer) = tokio::io::duplex(BUFFER_BYTES);
    let (reader, writer) = tokio::io::split(outer);
    let request = request_head(Method::PUT, format!("http://{relay}{RELAY_PATH}"), Some(cluster))
        .header(RELAY_TO_HEADER, &*route.address)
        .body(BodyExt::boxed_unsync(StreamBody::new(frames_of(reader))))
        .map_err(io::Error::other)?;
    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    if response.status() != StatusCode::OK {
        return Err(io::Error::other(format!("{relay} returned {}", response.status())));
    }
    tokio::spawn(write_body(response.into_body(), writer));
    Ok(inner)
}
