//! The simple and the extended query protocol of one session. Results are streamed.

use std::collections::HashMap;
use std::time::Duration;

use datafusion::prelude::DataFrame;
use datafusion::sql::sqlparser::tokenizer::Token;
use futures_util::SinkExt;
use pgwire::api::results::{FieldFormat, FieldInfo, Tag};
use pgwire::api::{ConnectionHandle, Type};
use pgwire::messages::data::{NoData, ParameterDescription, RowDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, CloseComplete, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_PORTAL,
};
use pgwire::messages::response::{EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::{PgWireBackendMessage as Out, PgWireFrontendMessage as In};
use platbook_server::View;
use tokio::time::{sleep, timeout};

use super::cursor::{Declaration, Fetch};
use super::dialect::{self, Planned};
use super::portal::{Portal, Rows, fields};
use super::startup::{Credentials, STEP_TIMEOUT, Socket, receive};
use super::statement::{self, Form, Statement, Transaction};
use super::{Failure, Server, catalog, code, copy, types};
use crate::engine::{Session, read_only};
use crate::{history, public};

/// How long a session may be idle. With an unfinished result, the query timeout applies instead.
const IDLE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// The number of open cursors and unfinished results.
const PORTALS_MAX: usize = 8;
/// The memory for a session's prepared statements, and the least that each one counts.
const PREPARED_BYTES_MAX: usize = 32 << 20;
const STATEMENT_BYTES_MIN: usize = 16 << 10;

#[derive(Clone)]
struct Prepared {
    statement: Statement,
    parameters: Vec<Type>,
    /// The types that the client was told to expect, to which results are converted.
    columns: Vec<Type>,
    bytes: usize,
}

pub(super) struct Connection<'a> {
    server: &'a Server,
    socket: &'a mut Socket,
    credentials: &'a Credentials,
    view: View,
    prepared: HashMap<Option<String>, Prepared>,
    portals: HashMap<Option<String>, Portal>,
    is_in_transaction: bool,
    /// `statement_timeout` for the session and for the current transaction. Zero is no limit.
    timeout: Duration,
    local_timeout: Option<Duration>,
}

fn unknown() -> Failure {
    Failure::new(code::PROTOCOL, "the prepared statement or portal does not exist")
}

fn no_cursor(name: &str) -> Failure {
    Failure::new(code::NO_CURSOR, format!("cursor {name:?} does not exist"))
}

fn description(statement: &Statement, fields: &[FieldInfo]) -> Out {
    if !statement.returns_rows() {
        return Out::NoData(NoData::new());
    }
    Out::RowDescription(RowDescription::new(fields.iter().map(Into::into).collect()))
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        server: &'a Server,
        socket: &'a mut Socket,
        credentials: &'a Credentials,
        view: View,
    ) -> Connection<'a> {
        Connection {
            server,
            socket,
            credentials,
            view,
            prepared: HashMap::new(),
            portals: HashMap::new(),
            is_in_transaction: false,
            timeout: Duration::ZERO,
            local_timeout: None,
        }
    }

    /// Serves messages until the client leaves. An error ends the session.
    pub(super) async fn run(mut self, cancel: &ConnectionHandle) -> Result<(), Failure> {
        let Server { stop, timeout: limit, .. } = self.server;
        // After an error, the protocol discards the messages up to the next `Sync`.
        let mut has_failed = false;
        loop {
            let is_reading = self.portals.values().any(|portal| portal.rows.is_open());
            let idle = if is_reading { *limit } else { IDLE_MAX };
            let closed = |reason| Err(Failure::new(code::CLOSED, reason));
            let message = tokio::select! {
                message = receive(self.socket) => message?,
                () = stop.cancelled() => return closed("the server is stopping"),
                () = sleep(idle) => return closed("the session was idle for too long"),
            };
            let is_last = matches!(message, In::Query(_) | In::Sync(_));
            if matches!(message, In::Terminate(_)) {
                return Ok(());
            }
            if !has_failed {
                let cancelled = cancel.start_query().await;
                let own = self.local_timeout.unwrap_or(self.timeout);
                let limit = if own.is_zero() { *limit } else { own.min(*limit) };
                let result = tokio::select! {
                    result = self.handle(message) => result,
                    _ = cancelled => Err(Failure::new(code::CANCELLED, "the query was cancelled")),
                    () = sleep(limit) => Err(Failure::new(code::CANCELLED, "the query timed out")),
                };
                if let Err(failure) = result {
                    has_failed = true;
                    self.send(Out::ErrorResponse(failure.info("ERROR").into())).await?;
                }
            }
            if is_last {
                if std::mem::take(&mut has_failed) || !self.is_in_transaction {
                    self.end_transaction();
                }
                let status = if self.is_in_transaction {
                    TransactionStatus::Transaction
                } else {
                    TransactionStatus::Idle
                };
                self.send(Out::ReadyForQuery(ReadyForQuery::new(status))).await?;
            }
        }
    }

    /// Drops what lasts only as long as a transaction.
    fn end_transaction(&mut self) {
        self.local_timeout = None;
        self.portals.retain(|_, portal| {
            let Statement::Query(_, Form::Cursor(declaration)) = &portal.statement else {
                return false;
            };
            portal.is_cursor && declaration.is_held
        });
    }

    async fn send(&mut self, message: Out) -> Result<(), Failure> {
        Ok(timeout(self.server.timeout.max(STEP_TIMEOUT), self.socket.send(message)).await??)
    }

    async fn handle(&mut self, message: In) -> Result<(), Failure> {
        let reply = match message {
            In::Query(query) => return self.query(&query.query).await,
            In::Parse(parse) => self.parse(parse)?,
            In::Bind(bind) => self.bind(bind).await?,
            In::Describe(what) if what.target_type == TARGET_TYPE_BYTE_PORTAL => {
                let portal = self.portals.get(&what.name).ok_or_else(unknown)?;
                portal.description()
            }
            In::Describe(what) => self.describe(what.name).await?,
            In::Execute(execute) => {
                let mut portal = self.portals.remove(&execute.name).ok_or_else(unknown)?;
                let rows_max = usize::try_from(execute.max_rows).ok().filter(|rows| *rows > 0);
                let reply = self.execute(&mut portal, rows_max.unwrap_or(usize::MAX)).await?;
                self.portals.insert(execute.name, portal);
                reply
            }
            In::Close(what) => {
                if what.target_type == TARGET_TYPE_BYTE_PORTAL {
                    self.portals.remove(&what.name);
                } else {
                    self.prepared.remove(&what.name);
                }
                Out::CloseComplete(CloseComplete::new())
            }
            In::Flush(_) | In::Sync(_) => return Ok(self.socket.flush().await?),
            _ => return Err(Failure::new(code::PROTOCOL, "unexpected message")),
        };
        Ok(self.socket.feed(reply).await?)
    }

    async fn query(&mut self, sql: &str) -> Result<(), Failure> {
        for statement in statement::split(sql)? {
            let mut portal = self.open(statement, &[], &[]).await?;
            if portal.statement.returns_rows() {
                self.socket.feed(portal.description()).await?;
            }
            let end = self.execute(&mut portal, usize::MAX).await?;
            self.socket.feed(end).await?;
        }
        Ok(())
    }

    fn parse(&mut self, parse: Parse) -> Result<Out, Failure> {
        let several = |_| Failure::new(code::SYNTAX, "a prepared statement must be one statement");
        let [statement]: [Statement; 1] =
            statement::split(&parse.query)?.try_into().map_err(several)?;
        let kind =
            |at| parse.type_oids.get(at).copied().and_then(Type::from_oid).unwrap_or(Type::UNKNOWN);
        let parameters: Vec<Type> =
            (0..statement.parameters().max(parse.type_oids.len())).map(kind).collect();
        let text = parse.query.len() + parse.name.as_ref().map_or(0, String::len);
        let bytes = STATEMENT_BYTES_MIN
            + text
            + statement::size(statement.tokens())
            + size_of_val(&parameters[..]);
        self.prepared.remove(&parse.name);
        if bytes + self.prepared.values().map(|other| other.bytes).sum::<usize>()
            > PREPARED_BYTES_MAX
        {
            return Err(Failure::new(code::LIMIT, "this session has too many prepared statements"));
        }
        self.prepared
            .insert(parse.name, Prepared { statement, parameters, columns: Vec::new(), bytes });
        Ok(Out::ParseComplete(ParseComplete::new()))
    }

    /// Plans a statement without values, with the types of its parameters that are known.
    async fn plan_prepared(&mut self, prepared: &Prepared) -> Result<Planned, Failure> {
        let mut values = Vec::new();
        for (at, kind) in (1..).zip(&prepared.parameters) {
            values.push(types::typed(kind, Token::Placeholder(format!("${at}")))?);
        }
        Ok(self.plan(&prepared.statement.bind(&values)?).await?.1)
    }

    /// Infers the types of a statement's parameters and columns before it has any values.
    async fn infer(&mut self, prepared: &mut Prepared) -> Result<Vec<FieldInfo>, Failure> {
        match &prepared.statement {
            Statement::Query(..) => {}
            Statement::Fetch(fetch) => return self.cursor_fields(fetch, &[]),
            _ => return Ok(Vec::new()),
        }
        let mut planned = self.plan_prepared(prepared).await?;
        if prepared.parameters.contains(&Type::UNKNOWN) {
            let inferred = planned.parameters();
            for (at, kind) in (1..).zip(&mut prepared.parameters) {
                if *kind == Type::UNKNOWN {
                    *kind = inferred.get(&format!("${at}")).map_or(Type::TEXT, types::of);
                }
            }
            // The types of the columns can depend on those of the parameters.
            planned = self.plan_prepared(prepared).await?;
        }
        let found = fields(planned.coerced().schema().as_arrow(), &[], &[]);
        prepared.columns = found.iter().map(|field| field.datatype().clone()).collect();
        Ok(found)
    }

    async fn describe(&mut self, name: Option<String>) -> Result<Out, Failure> {
        let mut prepared = self.prepared.get(&name).ok_or_else(unknown)?.clone();
        let found = self.infer(&mut prepared).await?;
        let oids = prepared.parameters.iter().map(Type::oid).collect();
        self.socket.feed(Out::ParameterDescription(ParameterDescription::new(oids))).await?;
        let reply = description(&prepared.statement, &found);
        self.prepared.insert(name, prepared);
        Ok(reply)
    }

    async fn bind(&mut self, bind: Bind) -> Result<Out, Failure> {
        let mut prepared = self.prepared.get(&bind.statement_name).ok_or_else(unknown)?.clone();
        // A binary value cannot be read without its type. Text takes the type of its context.
        let is_binary = |at| types::format(&bind.parameter_format_codes, at) == FieldFormat::Binary;
        let mut kinds = prepared.parameters.iter().zip(&bind.parameters).enumerate();
        if kinds
            .any(|(at, (kind, value))| *kind == Type::UNKNOWN && value.is_some() && is_binary(at))
        {
            self.infer(&mut prepared).await?;
        }
        if bind.parameters.len() != prepared.parameters.len() {
            return Err(Failure::new(code::PROTOCOL, "wrong number of parameters"));
        }
        self.portals.retain(|name, portal| *name != bind.portal_name && !portal.is_finished());
        // A session at its limit must still be able to read and close its cursors.
        let room = if matches!(prepared.statement, Statement::Query(..)) { 0 } else { 1 };
        if self.portals.len() >= PORTALS_MAX + room {
            return Err(Failure::new(code::LIMIT, "this session has too many open results"));
        }
        let mut portal = self.open_prepared(&prepared, &bind).await;
        // Not every context converts text, as with an argument of `left`.
        if matches!(portal, Err(Failure(code::INVALID, _)))
            && prepared.parameters.contains(&Type::UNKNOWN)
            && self.infer(&mut prepared).await.is_ok()
        {
            portal = self.open_prepared(&prepared, &bind).await;
        }
        self.portals.insert(bind.portal_name, portal?);
        Ok(Out::BindComplete(BindComplete::new()))
    }

    async fn open_prepared(&mut self, prepared: &Prepared, bind: &Bind) -> Result<Portal, Failure> {
        let mut values = Vec::new();
        for (at, (kind, value)) in prepared.parameters.iter().zip(&bind.parameters).enumerate() {
            let format = types::format(&bind.parameter_format_codes, at);
            values.push(types::literal(kind, format, value.as_deref())?);
        }
        let statement = prepared.statement.bind(&values)?;
        self.open(statement, &prepared.columns, &bind.result_column_format_codes).await
    }

    async fn notify(&mut self, warnings: Vec<String>) -> Result<(), Failure> {
        for warning in warnings {
            let notice = Failure(code::WARNING, warning).info("WARNING");
            self.socket.feed(Out::NoticeResponse(notice.into())).await?;
        }
        Ok(())
    }

    async fn plan(&mut self, statement: &Statement) -> Result<(Session, Planned), Failure> {
        self.credentials.check(self.server, self.view).await?;
        let parsed = statement::parse(statement.tokens())?;
        let query = statement.for_session();
        let engine = &self.server.engine;
        let mut session = engine.session(&query, self.view).await?;
        catalog::register(&session.context, &query).await?;
        let planned = match statement {
            Statement::Query(_, Form::Predefined(_)) => {
                let parsed = match history::narrow(engine, &mut session, &query).await? {
                    Some(narrowed) => statement::parse(statement::expand(narrowed)?.tokens())?,
                    None => parsed,
                };
                dialect::plan_verbatim(session.context.state(), parsed).await
            }
            _ => dialect::plan(session.context.state(), parsed).await,
        };
        let planned = planned.map_err(|Failure(code, mut message)| {
            if query.mentions("pg_") {
                message += "; pg_catalog is incomplete here, so use SHOW TABLES or DESCRIBE";
            }
            // A warning can explain why a table is missing.
            for warning in &session.warnings {
                message += &format!("; {warning}");
            }
            Failure(code, message)
        })?;
        read_only().with_allow_statements(false).verify_plan(&planned.plan)?;
        if self.view == View::Public {
            public::verify(&planned.plan)?;
        }
        Ok((session, planned))
    }

    fn cursor_fields(&self, fetch: &Fetch, formats: &[i16]) -> Result<Vec<FieldInfo>, Failure> {
        let cursor = self.portals.get(&Some(fetch.name.clone()));
        let fields = cursor.ok_or_else(|| no_cursor(&fetch.name))?.fields.iter().enumerate();
        let fields = fields.map(|(at, field)| {
            let format = types::format(formats, at);
            FieldInfo::new(field.name().to_string(), None, None, field.datatype().clone(), format)
        });
        Ok(fields.collect())
    }

    async fn open(
        &mut self,
        statement: Statement,
        columns: &[Type],
        formats: &[i16],
    ) -> Result<Portal, Failure> {
        let formats = match &statement {
            Statement::Query(_, Form::Copy(options)) => {
                vec![(options.format == copy::Format::Binary).into()]
            }
            Statement::Query(..) => formats.to_vec(),
            other => {
                let fields = match other {
                    Statement::Fetch(fetch) => self.cursor_fields(fetch, formats)?,
                    _ => Vec::new(),
                };
                return Ok(Portal { statement, fields, rows: Rows::default(), is_cursor: false });
            }
        };
        if statement.parameters() > 0 {
            return Err(Failure::new(code::INVALID, "a parameter has no value"));
        }
        let (mut session, planned) = self.plan(&statement).await?;
        let mut warnings = std::mem::take(&mut session.warnings);
        warnings.extend(planned.warnings().iter().cloned());
        let stream = DataFrame::new(planned.state, planned.plan).execute_stream().await?;
        warnings.extend(session.coverage.warning());
        warnings.extend(session.nulls.warning());
        // A client that does not read must not keep the tables pinned.
        drop(session);
        self.notify(warnings).await?;
        let fields = fields(&stream.schema(), columns, &formats);
        Ok(Portal { statement, fields, rows: Rows::new(stream), is_cursor: false })
    }

    /// Sends up to `rows_max` rows, and returns the message that follows them.
    async fn execute(&mut self, portal: &mut Portal, rows_max: usize) -> Result<Out, Failure> {
        let suspended = Ok(Out::PortalSuspended(PortalSuspended::new()));
        let Portal { statement, fields, rows, is_cursor } = portal;
        let tag = match statement {
            Statement::Empty => return Ok(Out::EmptyQueryResponse(EmptyQueryResponse::new())),
            Statement::Query(_, Form::Copy(options)) => {
                Tag::new("COPY").with_rows(rows.copy(self.socket, fields, options).await?)
            }
            Statement::Query(_, Form::Cursor(declaration)) if !*is_cursor => {
                self.declare(declaration.clone(), fields.clone(), std::mem::take(rows))?;
                Tag::new("DECLARE CURSOR")
            }
            Statement::Query(..) => match rows.send(self.socket, Some(fields), rows_max).await? {
                sent if sent == rows_max => return suspended,
                sent => Tag::new("SELECT").with_rows(sent),
            },
            Statement::Fetch(fetch) => {
                self.credentials.check(self.server, self.view).await?;
                // A cursor that fails has lost rows, and so is not put back.
                let name = Some(fetch.name.clone());
                let mut cursor =
                    self.portals.remove(&name).ok_or_else(|| no_cursor(&fetch.name))?;
                let fields = (!fetch.is_move).then_some(&fields[..]);
                let sent =
                    cursor.rows.send(self.socket, fields, rows_max.min(fetch.rows_max)).await?;
                self.portals.insert(name, cursor);
                fetch.rows_max -= sent;
                if sent == rows_max {
                    return suspended;
                }
                Tag::new(if fetch.is_move { "MOVE" } else { "FETCH" }).with_rows(sent)
            }
            command => Tag::new(self.command(command)?),
        };
        Ok(Out::CommandComplete(tag.into()))
    }

    fn declare(
        &mut self,
        declaration: Declaration,
        fields: Vec<FieldInfo>,
        rows: Rows,
    ) -> Result<(), Failure> {
        let name = Some(declaration.name.clone());
        if !self.is_in_transaction && !declaration.is_held {
            return Err(Failure::new(
                code::NO_TRANSACTION,
                "a cursor needs a transaction or WITH HOLD",
            ));
        }
        if self.portals.contains_key(&name) {
            let message = format!("cursor {:?} already exists", declaration.name);
            return Err(Failure::new(code::DUPLICATE_CURSOR, message));
        }
        self.portals.retain(|_, portal| !portal.is_finished());
        if self.portals.len() >= PORTALS_MAX {
            return Err(Failure::new(code::LIMIT, "this session has too many open results"));
        }
        let statement = Statement::Query(Vec::new(), Form::Cursor(declaration));
        self.portals.insert(name, Portal { statement, fields, rows, is_cursor: true });
        Ok(())
    }

    /// Runs a statement that changes only the session, and returns its tag.
    fn command(&mut self, statement: &Statement) -> Result<&'static str, Failure> {
        Ok(match statement {
            Statement::Command(tag, transaction) => {
                match transaction {
                    Transaction::Open => self.is_in_transaction = true,
                    Transaction::Ended => {
                        self.is_in_transaction = false;
                        self.end_transaction();
                    }
                    Transaction::Unchanged => {}
                }
                tag
            }
            Statement::Deallocate(name) => {
                self.prepared.retain(|other, _| name.is_some() && other != name);
                if name.is_some() { "DEALLOCATE" } else { "DEALLOCATE ALL" }
            }
            Statement::Discard => {
                self.prepared.clear();
                self.portals.clear();
                self.timeout = Duration::ZERO;
                "DISCARD ALL"
            }
            Statement::Timeout(change) => {
                self.local_timeout = change.is_local.then_some(change.limit);
                if !change.is_local {
                    self.timeout = change.limit;
                }
                change.tag
            }
            Statement::Close(None) => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Statement::Close(Some(name)) => {
                self.portals.remove(&Some(name.clone())).ok_or_else(|| no_cursor(name))?;
                "CLOSE CURSOR"
            }
            Statement::Empty | Statement::Query(..) | Statement::Fetch(_) => {
                return Err(Failure::new(code::PROTOCOL, "this statement is not a command"));
            }
        })
    }
}

impl Portal {
    fn is_finished(&self) -> bool {
        matches!(self.statement, Statement::Query(..)) && !self.is_cursor && !self.rows.is_open()
    }

    fn description(&self) -> Out {
        if self.is_cursor {
            return description(&Statement::Query(Vec::new(), Form::Rows), &self.fields);
        }
        description(&self.statement, &self.fields)
    }
}
