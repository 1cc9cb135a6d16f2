//! A minimal HTTP server in front of a table of documents, so that PostgreSQL does the same job as
//! a router. It has no authentication, limits or cache.
//!
//! It runs on threads of its own, whose CPU time counts as PostgreSQL's.

use std::io::Write;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use http::{Request, Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_postgres::types::{FromSql, Type};
use tokio_postgres::{RowStream, Statement};

use super::Postgres;
use super::connection::Connection;
use crate::usage;

/// The level of a router's responses.
const ZSTD_LEVEL: i32 = 1;
const CHUNK_BYTES: usize = 256 << 10;

type Body = UnsyncBoxBody<Bytes, anyhow::Error>;

/// A running server, which stops when dropped.
pub(crate) struct Gateway {
    pub(crate) address: String,
    /// The directories of its threads below `/proc`.
    threads: Arc<Mutex<Vec<PathBuf>>>,
    runtime: Option<Runtime>,
}

impl Gateway {
    pub(crate) fn cpu(&self) -> anyhow::Result<Duration> {
        let threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.iter().map(|thread| Ok(usage::of_task(&thread.to_string_lossy())?.cpu)).sum()
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // The default shutdown blocks, which is not allowed in another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The database and the statements of one table.
struct Table {
    database: String,
    zip: String,
    fields: String,
    get: String,
}

impl Postgres {
    /// Serves the table that [`Postgres::documents`] has created for `kind`. A ZIP read that has
    /// the parameter `fields` or `view` returns only `fields`.
    pub(crate) fn gateway(&self, kind: &str, fields: &[&str]) -> anyhow::Result<Gateway> {
        let columns: Vec<String> = fields.iter().map(|name| format!("\"{name}\" {kind}")).collect();
        let select = |column: &str| format!("SELECT body FROM listings_{kind} WHERE {column} = $1");
        let table = Table {
            database: self.addresses[0].clone(),
            zip: select("zip"),
            fields: format!(
                "SELECT row_to_json(card) FROM listings_{kind}, {kind}_to_record(body) \
                 AS card ({}) WHERE zip = $1",
                columns.join(", ")
            ),
            get: select("id"),
        };
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?.to_string();
        let threads = Arc::new(Mutex::new(Vec::new()));
        let started = threads.clone();
        let record = move || {
            let own = std::fs::read_link("/proc/thread-self");
            started.lock().unwrap_or_else(PoisonError::into_inner).extend(own);
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .on_thread_start(record)
            .build()?;
        runtime.spawn(async {
            if let Err(error) = accept(listener, Arc::new(table)).await {
                tracing::error!(%error, "the HTTP server of PostgreSQL has failed");
            }
        });
        Ok(Gateway { address, threads, runtime: Some(runtime) })
    }
}

async fn accept(listener: std::net::TcpListener, table: Arc<Table>) -> std::io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        let table = table.clone();
        tokio::spawn(async move {
            if let Err(error) = serve(stream, &table).await {
                tracing::warn!("a read from PostgreSQL has failed: {error:#}");
            }
        });
    }
}

/// Gives each client its own connection to the database, which is cheaper than a pool.
async fn serve(stream: TcpStream, table: &Table) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let connection = Connection::open(&table.database).await?;
    let session = Session {
        zip: connection.0.prepare(&table.zip).await?,
        fields: connection.0.prepare(&table.fields).await?,
        get: connection.0.prepare(&table.get).await?,
        connection,
    };
    let session = Arc::new(session);
    let service = service_fn(move |request| respond(session.clone(), request));
    Ok(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await?)
}

struct Session {
    connection: Connection,
    zip: Statement,
    fields: Statement,
    get: Statement,
}

async fn respond(
    session: Arc<Session>,
    request: Request<Incoming>,
) -> anyhow::Result<Response<Body>> {
    let (head, _) = request.into_parts();
    let client = &session.connection.0;
    match head.uri.path().split('/').collect::<Vec<_>>()[..] {
        ["", "v1", "listings", id] => {
            let row = client.query_opt(&session.get, &[&id]).await?.context("no such listing")?;
            let body = Full::new(Bytes::copy_from_slice(row.try_get::<_, Json<'_>>(0)?.0));
            Ok(Response::new(body.map_err(anyhow::Error::from).boxed_unsync()))
        }
        ["", "v1", "zips", zip, "listings"] => {
            let query = head.uri.query().unwrap_or_default();
            let is_whole = !query.contains("fields=") && !query.contains("view=");
            let statement = if is_whole { &session.zip } else { &session.fields };
            let rows = Box::pin(client.query_raw(statement, [zip]).await?);
            let accepted = head.headers.get(header::ACCEPT_ENCODING);
            let mut response = Response::builder();
            let mut encoder = None;
            if accepted.is_some_and(|list| list.to_str().is_ok_and(|list| list.contains("zstd"))) {
                response = response.header(header::CONTENT_ENCODING, "zstd");
                encoder = Some(zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?);
            }
            let chunks = stream::try_unfold(Some(Lines { rows, encoder }), Lines::next_chunk);
            Ok(response.body(StreamBody::new(chunks).boxed_unsync())?)
        }
        _ => bail!("unknown path {}", head.uri.path()),
    }
}

/// The rest of a response in NDJSON.
struct Lines {
    rows: Pin<Box<RowStream>>,
    encoder: Option<zstd::Encoder<'static, Vec<u8>>>,
}

impl Lines {
    async fn next_chunk(
        lines: Option<Lines>,
    ) -> anyhow::Result<Option<(Frame<Bytes>, Option<Lines>)>> {
        let Some(mut lines) = lines else { return Ok(None) };
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 4);
        while chunk.len() < CHUNK_BYTES {
            let Some(row) = lines.rows.try_next().await? else {
                if let Some(mut encoder) = lines.encoder {
                    encoder.write_all(&chunk)?;
                    chunk = encoder.finish()?;
                }
                return Ok(Some((Frame::data(chunk.into()), None)));
            };
            chunk.extend_from_slice(row.try_get::<_, Json<'_>>(0)?.0);
            chunk.push(b'\n');
        }
        if let Some(encoder) = &mut lines.encoder {
            encoder.write_all(&chunk)?;
            chunk = std::mem::take(encoder.get_mut());
        }
        Ok(Some((Frame::data(chunk.into()), Some(lines))))
    }
}

/// The text of a `json` or `jsonb` value. It is not parsed.
struct Json<'a>(&'a [u8]);

impl<'a> FromSql<'a> for Json<'a> {
    fn from_sql(
        kind: &Type,
        raw: &'a [u8],
    ) -> Result<Json<'a>, Box<dyn std::error::Error + Send + Sync>> {
        // The binary form of `jsonb` starts with a version byte.
        Ok(Json(raw.get(usize::from(*kind == Type::JSONB)..).ok_or("an empty value")?))
    }

    fn accepts(kind: &Type) -> bool {
        [Type::JSON, Type::JSONB].contains(kind)
    }
}
