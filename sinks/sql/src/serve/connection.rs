//! The simple and the extended query protocol of one session. Results are streamed.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use datafusion::arrow::datatypes::Schema;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::DataFrame;
use datafusion::sql::parser::Statement as Parsed;
use datafusion::sql::sqlparser::tokenizer::Token;
use futures_util::{SinkExt, TryStreamExt};
use pgwire::api::results::{FieldFormat, FieldInfo, Tag};
use pgwire::api::{ConnectionHandle, Type};
use pgwire::messages::data::{DataRow, NoData, ParameterDescription, RowDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, CloseComplete, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_PORTAL,
};
use pgwire::messages::response::{EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::{PgWireBackendMessage as Out, PgWireFrontendMessage as In};
use tokio::time::{sleep, timeout};

use super::startup::{Credentials, STEP_TIMEOUT, Socket, receive};
use super::statement::{self, Statement};
use super::{Failure, Server, catalog, code, types};
use crate::engine::{Session, read_only};
use crate::query::{NOW, Query};
use crate::warnings;

/// How long a session may be idle. With an unfinished result, the query timeout applies instead.
const IDLE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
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

/// A statement that is ready to return its result.
struct Portal {
    statement: Statement,
    fields: Vec<FieldInfo>,
    stream: Option<SendableRecordBatchStream>,
    rows: VecDeque<DataRow>,
}

pub(super) struct Connection<'a> {
    server: &'a Server,
    socket: &'a mut Socket,
    credentials: &'a Credentials,
    prepared: HashMap<Option<String>, Prepared>,
    portals: HashMap<Option<String>, Portal>,
    is_in_transaction: bool,
}

fn unknown() -> Failure {
    Failure::new(code::PROTOCOL, "the prepared statement or portal does not exist")
}

fn fields(schema: &Schema, promised: &[Type], formats: &[i16]) -> Vec<FieldInfo> {
    let fields = schema.fields().iter().enumerate().map(|(at, field)| {
        let kind = promised.get(at).cloned().unwrap_or_else(|| types::of(field.data_type()));
        FieldInfo::new(
            field.name().replace('\0', " "),
            None,
            None,
            kind,
            types::format(formats, at),
        )
    });
    fields.collect()
}

fn description(statement: &Statement, fields: &[FieldInfo]) -> Out {
    match statement {
        Statement::Query(_) => {
            Out::RowDescription(RowDescription::new(fields.iter().map(Into::into).collect()))
        }
        _ => Out::NoData(NoData::new()),
    }
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        server: &'a Server,
        socket: &'a mut Socket,
        credentials: &'a Credentials,
    ) -> Connection<'a> {
        Connection {
            server,
            socket,
            credentials,
            prepared: HashMap::new(),
            portals: HashMap::new(),
            is_in_transaction: false,
        }
    }

    /// Serves messages until the client leaves. An error ends the session.
    pub(super) async fn run(mut self, cancel: &ConnectionHandle) -> Result<(), Failure> {
        let Server { stop, timeout: limit, .. } = self.server;
        // After an error, the protocol discards the messages up to the next `Sync`.
        let mut has_failed = false;
        loop {
            let is_reading = self.portals.values().any(|portal| portal.stream.is_some());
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
                let result = tokio::select! {
                    result = self.handle(message) => result,
                    _ = cancelled => Err(Failure::new(code::CANCELLED, "the query was cancelled")),
                    () = sleep(*limit) => Err(Failure::new(code::CANCELLED, "the query timed out")),
                };
                if let Err(failure) = result {
                    has_failed = true;
                    self.send(Out::ErrorResponse(failure.info("ERROR").into())).await?;
                }
            }
            if is_last {
                if std::mem::take(&mut has_failed) || !self.is_in_transaction {
                    self.portals.clear();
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
                description(&portal.statement, &portal.fields)
            }
            In::Describe(what) => self.describe(what.name).await?,
            In::Execute(execute) => {
                let mut portal = self.portals.remove(&execute.name).ok_or_else(unknown)?;
                let rows_max = usize::try_from(execute.max_rows).ok().filter(|rows| *rows > 0);
                let reply = self.execute(&mut portal, rows_max).await?;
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
            if portal.stream.is_some() {
                self.socket.feed(description(&portal.statement, &portal.fields)).await?;
            }
            let end = self.execute(&mut portal, None).await?;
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

    /// Infers the types of a statement's parameters and columns before it has any values.
    async fn infer(&mut self, prepared: &mut Prepared) -> Result<Vec<FieldInfo>, Failure> {
        let mut found = Vec::new();
        if matches!(prepared.statement, Statement::Query(_)) {
            let mut values = Vec::new();
            for (at, kind) in (1..).zip(&prepared.parameters) {
                let typed = types::literal(kind, FieldFormat::Text, None)?;
                values.push(if typed.len() > 1 {
                    typed
                } else {
                    vec![Token::Placeholder(format!("${at}"))]
                });
            }
            let (session, plan) = self.plan(&prepared.statement.bind(&values)?).await?;
            let state = session.context.state();
            drop(session);
            let inferred = plan.get_parameter_types()?;
            for (at, kind) in
                (1..).zip(&mut prepared.parameters).filter(|(_, kind)| **kind == Type::UNKNOWN)
            {
                *kind = inferred
                    .get(&format!("${at}"))
                    .and_then(Option::as_ref)
                    .map_or(Type::TEXT, types::of);
            }
            // Coercion can widen a column, as in a union of integers and fractions.
            let coerced =
                state.analyzer().execute_and_check(plan.clone(), state.config_options(), |_, _| {});
            let plan = coerced.unwrap_or(plan);
            found = fields(plan.schema().as_arrow(), &[], &[]);
            prepared.columns = found.iter().map(|field| field.datatype().clone()).collect();
        }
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
        // JDBC does not state the type of a date, and the same value must stay intact as text.
        if bind.parameters.iter().flatten().any(|value| types::is_zoned_date(value)) {
            self.infer(&mut prepared).await?;
        }
        if bind.parameters.len() != prepared.parameters.len() {
            return Err(Failure::new(code::PROTOCOL, "wrong number of parameters"));
        }
        self.portals.retain(|name, portal| *name != bind.portal_name && !portal.is_finished());
        if self.portals.len() >= PORTALS_MAX {
            return Err(Failure::new(code::LIMIT, "this session has too many open results"));
        }
        let mut values = Vec::new();
        for (at, (kind, value)) in prepared.parameters.iter().zip(&bind.parameters).enumerate() {
            values.push(types::literal(
                kind,
                types::format(&bind.parameter_format_codes, at),
                value.as_deref(),
            )?);
        }
        let statement = prepared.statement.bind(&values)?;
        let portal =
            self.open(statement, &prepared.columns, &bind.result_column_format_codes).await?;
        self.portals.insert(bind.portal_name, portal);
        Ok(Out::BindComplete(BindComplete::new()))
    }

    async fn plan(&mut self, statement: &Statement) -> Result<(Session, LogicalPlan), Failure> {
        self.credentials.check(self.server).await?;
        let parsed = Parsed::Statement(Box::new(statement::parse(statement.tokens())?));
        let names = statement.tokens().iter().filter(|token| matches!(token, Token::Word(_)));
        // The session needs only the names. Any time gives `listings_at` the same columns.
        let query = Query {
            sql: names.map(Token::to_string).collect::<Vec<_>>().join(" "),
            values: vec![NOW.to_string(); statement.parameters()],
        };
        let session = self.server.engine.session(&query).await?;
        catalog::register(&session.context, &query).await?;
        let plan = session.context.state().statement_to_plan(parsed).await.map_err(|error| {
            let Failure(code, message) = error.into();
            let hint = "; pg_catalog is incomplete here, so use SHOW TABLES or DESCRIBE";
            Failure(code, message + if query.mentions("pg_") { hint } else { "" })
        })?;
        read_only().with_allow_statements(false).verify_plan(&plan)?;
        Ok((session, plan))
    }

    async fn open(
        &mut self,
        statement: Statement,
        columns: &[Type],
        formats: &[i16],
    ) -> Result<Portal, Failure> {
        if !matches!(statement, Statement::Query(_)) {
            return Ok(Portal {
                statement,
                fields: Vec::new(),
                stream: None,
                rows: VecDeque::new(),
            });
        }
        if statement.parameters() > 0 {
            return Err(Failure::new(code::INVALID, "a parameter has no value"));
        }
        let (mut session, plan) = self.plan(&statement).await?;
        let mut notices = std::mem::take(&mut session.warnings);
        notices.extend(warnings::about(&plan));
        let stream = DataFrame::new(session.context.state(), plan).execute_stream().await?;
        // A client that does not read must not keep the tables pinned.
        drop(session);
        for notice in notices {
            self.socket
                .feed(Out::NoticeResponse(Failure(code::WARNING, notice).info("WARNING").into()))
                .await?;
        }
        let fields = fields(&stream.schema(), columns, formats);
        Ok(Portal { statement, fields, stream: Some(stream), rows: VecDeque::new() })
    }

    /// Sends up to `rows_max` rows, and returns the message that follows them.
    async fn execute(
        &mut self,
        portal: &mut Portal,
        rows_max: Option<usize>,
    ) -> Result<Out, Failure> {
        let done = |tag: Tag| Ok(Out::CommandComplete(tag.into()));
        match &portal.statement {
            Statement::Empty => return Ok(Out::EmptyQueryResponse(EmptyQueryResponse::new())),
            Statement::Command(tag, is_open) => {
                self.is_in_transaction = is_open.unwrap_or(self.is_in_transaction);
                return done(Tag::new(tag));
            }
            Statement::Deallocate(name) => {
                self.prepared.retain(|other, _| name.is_some() && other != name);
                return done(Tag::new(if name.is_some() {
                    "DEALLOCATE"
                } else {
                    "DEALLOCATE ALL"
                }));
            }
            Statement::Query(_) => {}
        }
        let mut sent = 0;
        while let Some(stream) = &mut portal.stream {
            if Some(sent) == rows_max {
                return Ok(Out::PortalSuspended(PortalSuspended::new()));
            } else if let Some(row) = portal.rows.pop_front() {
                self.socket.feed(Out::DataRow(row)).await?;
                sent += 1;
            } else if let Some(batch) = stream.try_next().await? {
                portal.rows = types::encode(&batch, &portal.fields)?.into();
            } else {
                portal.stream = None;
            }
        }
        done(Tag::new("SELECT").with_rows(sent))
    }
}

impl Portal {
    fn is_finished(&self) -> bool {
        matches!(self.statement, Statement::Query(_)) && self.stream.is_none()
    }
}
