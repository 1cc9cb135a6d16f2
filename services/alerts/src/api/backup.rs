//! Streams a backup from one read transaction, which does not block writers.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use http::header;
use platbook_api::{ApiError, Reader};
use platbook_protocol::problem::Code;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::ApiResult;
use crate::app::App;
use crate::backup::format;

const CHUNKS_MAX: usize = 8;
/// An open transaction keeps the database from reusing space, which limits how long a client may
/// stall.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Passes bytes from a blocking thread to the response body.
struct Pipe(mpsc::Sender<io::Result<Vec<u8>>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let send = self.0.send_timeout(Ok(bytes.to_vec()), STALL_TIMEOUT);
        let sent = Handle::current().block_on(send);
        sent.map(|()| bytes.len()).map_err(|_| io::Error::other("the client stopped reading"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) async fn download(State(app): State<Arc<App>>, reader: Reader) -> ApiResult<Response> {
    if reader.is_limited() {
        let detail = "a backup requires credentials without a ZIP limit";
        return Err(ApiError::new(Code::Forbidden, detail));
    }
    let (sender, mut receiver) = mpsc::channel(CHUNKS_MAX);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = format::write(&app.database, app.clock.wall().0, Pipe(sender.clone())) {
            tracing::warn!(%error, "cannot send a backup");
            // The error aborts the response, unless the client has already disconnected.
            let abort = Err(io::Error::other(error.to_string()));
            Handle::current().spawn(async move { sender.send(abort).await });
        }
    });
    let body = Body::from_stream(stream::poll_fn(move |context| receiver.poll_recv(context)));
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream"), (header::CACHE_CONTROL, "no-store")];
    Ok((headers, body).into_response())
}
