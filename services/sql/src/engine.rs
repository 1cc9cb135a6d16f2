//! Plans queries against the latest version of the tables.
//!
//! A table's log is read when a query first names the table, and then followed. A session pins the
//! versions that it has read only until its plan has chosen the files.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use datafusion::catalog::TableProvider;
use datafusion::catalog::empty::EmptyTable;
use datafusion::execution::context::SQLOptions;
use datafusion::execution::memory_pool::FairSpillPool;
use datafusion::execution::object_store::ObjectStoreUrl;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::prelude::{DataFrame, SessionConfig, SessionContext};
use datafusion::sql::parser::Statement;
use object_store::ObjectStore;
use platbook_delta::scope::Scope;
use platbook_server::{Clock, View};
use platbook_storage::Location;
use platbook_warehouse::column::Column;
use platbook_warehouse::corrections::{CORRECTIONS_TABLE, correction_columns, published};
use platbook_warehouse::error::WarehouseError;
use platbook_warehouse::lookup::{Freshness, STATE_TABLE, index_scope};
use platbook_warehouse::table::{Table, optional};
use platbook_warehouse::whole_months::WholeMonths;
use platbook_warehouse::{by_zip, changes, history, market};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

use crate::coverage::{Coverage, Reach};
use crate::files::{Exposure, Files, map_scans};
use crate::listings_at::{self, ListingsAt};
use crate::public::present::Present;
use crate::public::{Mask, NullColumns, Purpose};
use crate::query::Query;
use crate::{gaps, json, planner, sales, warnings};

/// The minimum memory that sorting needs.
const MEMORY_MIB_MIN: usize = 64;
/// Rows per batch in a query of listing bodies. The memory limit does not count batches in flight.
const BODY_ROWS: usize = 1_024;
pub(crate) const TABLES: [&str; 6] = [
    changes::TABLE,
    history::TABLE,
    market::TABLE,
    market::ALL_MARKETS_TABLE,
    market::EVENTS_TABLE,
    CORRECTIONS_TABLE,
];

/// A version of a table that does not change while it is held.
pub(crate) type Pinned = OwnedRwLockReadGuard<Followed, Table>;

#[derive(Debug, Default)]
pub(crate) struct Followed {
    table: Option<Table>,
    /// When the last successful read of the log began.
    read_at: Option<Instant>,
}

/// A table whose log is shared by all sessions.
#[derive(Clone)]
pub(crate) struct Handle {
    storage: Arc<dyn ObjectStore>,
    name: &'static str,
    scope: Scope,
    state: Arc<RwLock<Followed>>,
}

impl Handle {
    /// Returns a version that has every commit made before this call, or `None` without a table.
    pub(crate) async fn pin(&self) -> Result<Option<Pinned>, WarehouseError> {
        let Handle { storage, name, scope, state } = self.clone();
        let asked = Some(Instant::now());
        // A task of its own finishes the first read of a long log even if the query times out.
        let read = tokio::spawn(async move {
            let mut state = state.write_owned().await;
            if state.read_at < asked {
                let began = Instant::now();
                match &mut state.table {
                    Some(table) => table.refresh().await?,
                    none => {
                        *none = optional(
                            Table::open_scope(storage, name, Clock::system(), scope).await,
                        )?
                    }
                }
                state.read_at = Some(began);
            }
            Ok(OwnedRwLockReadGuard::try_map(state.downgrade(), |state| state.table.as_ref()).ok())
        });
        read.await?
    }

    /// Returns a copy of the latest version, which delays no other reader.
    pub(crate) async fn copy(&self) -> Result<Table, WarehouseError> {
        let missing = || WarehouseError::Missing { table: self.name.to_string() };
        Ok(self.pin().await?.ok_or_else(missing)?.clone())
    }
}

/// How long an engine is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    /// For one query, which looks up the present visibility of only the sales that it reads.
    Command,
    /// For many queries, which share the present visibility of all listings.
    Server,
}

/// The tables and the memory that all queries of a process share.
pub(crate) struct Engine {
    at: Location,
    url: ObjectStoreUrl,
    runtime: Arc<RuntimeEnv>,
    tables: [Handle; 6],
    /// `listing_changes`, the derivation state and `listing_corrections`, all without files.
    header: Handle,
    state: Handle,
    published: Handle,
    pub(crate) index: Handle,
    copies: Handle,
    whole_months: Arc<WholeMonths>,
    lifetime: Lifetime,
    pub(crate) present: Present,
}

impl Engine {
    pub(crate) fn new(
        at: &Location,
        memory_mib: usize,
        lifetime: Lifetime,
    ) -> anyhow::Result<Engine> {
        let pool = Arc::new(FairSpillPool::new(memory_mib.max(MEMORY_MIB_MIN) << 20));
        let runtime = RuntimeEnvBuilder::new().with_memory_pool(pool).build_arc()?;
        let storage = at.open()?;
        let url = ObjectStoreUrl::parse("platbook://warehouse")?;
        runtime.register_object_store(url.as_ref(), storage.clone());
        // No statement may name a file. Without this store, none could be read if one did.
        runtime.deregister_object_store(ObjectStoreUrl::local_filesystem().as_ref())?;
        let handle =
            |name, scope| Handle { storage: storage.clone(), name, scope, state: Arc::default() };
        let header = handle(changes::TABLE, Scope::header());
        Ok(Engine {
            at: at.clone(),
            url,
            runtime,
            tables: TABLES.map(|name| handle(name, Scope::files(|_| true))),
            present: Present::new(header.clone()),
            header,
            state: handle(STATE_TABLE, Scope::header()),
            published: handle(CORRECTIONS_TABLE, Scope::header()),
            index: handle(STATE_TABLE, index_scope()),
            copies: handle(by_zip::TABLE, Scope::files(|_| true)),
            whole_months: Arc::default(),
            lifetime,
        })
    }

    /// Returns `listing_changes` without its files.
    pub(crate) async fn header(&self) -> Result<Table, WarehouseError> {
        self.header.copy().await
    }

    async fn freshness(&self, changes: &Table) -> Result<Freshness, WarehouseError> {
        let known = published(changes, self.published.pin().await?.as_deref());
        match known {
            Some(freshness) => Ok(freshness),
            None => Ok(Freshness::of(changes, self.state.pin().await?.as_deref())),
        }
    }

    /// Creates a session in which `query` can be planned, with the tables of a view.
    pub(crate) async fn session(&self, query: &Query, view: View) -> anyhow::Result<Session> {
        let mut config = SessionConfig::new().with_information_schema(true);
        config.options_mut().execution.parquet.pushdown_filters = true;
        config.options_mut().set("datafusion.execution.time_zone", "+00:00")?;
        if query.mentions(changes::TABLE) {
            config = config.with_batch_size(BODY_ROWS);
        }
        let mut context = planner::context(config, self.runtime.clone());
        json::register(&mut context)?;
        let header = self.header().await?;
        let missed = platbook_warehouse::gaps::gaps(&header);
        context.register_table(gaps::TABLE, Arc::new(gaps::table(&missed)?))?;
        let corrections =
            if query.mentions(gaps::PROGRESS_TABLE) { self.published.pin().await? } else { None };
        let progress = gaps::progress_table(&header, corrections.as_deref())?;
        drop(corrections);
        context.register_table(gaps::PROGRESS_TABLE, Arc::new(progress))?;
        let coverage = Coverage::new(missed);
        let nulls = NullColumns::default();
        let mut session =
            Session { context, pins: BTreeMap::new(), warnings: Vec::new(), coverage, nulls };
        if TABLES[1..].iter().any(|name| query.reads(name)) {
            session.warnings.extend(warnings::staleness(self.freshness(&header).await?, &self.at));
        }
        // This can take long, so it precedes the pins, which would delay other queries.
        if self.masks_listings(query, view) {
            self.present.reach(&header).await?;
        }
        self.register_tables(&mut session, query, view).await?;
        self.register_sales(&session, query).await?;
        let corrections = session.pins.get(CORRECTIONS_TABLE);
        let function = ListingsAt {
            name: listings_at::NAME,
            state: session.context.state(),
            changes: session.table(changes::TABLE),
            history: session.table(history::TABLE),
            whole_months: self.whole_months.clone(),
            has_corrections: corrections.is_some_and(|table| table.files().next().is_some()),
            now: Clock::system().wall(),
            query: query.clone(),
        };
        let known = ListingsAt { name: listings_at::KNOWN_NAME, ..function.clone() };
        session.context.register_udtf(known.name, Arc::new(known));
        session.context.register_udtf(listings_at::NAME, Arc::new(function));
        Ok(session)
    }

    /// Returns whether a query reads a table, also through a view or a function. A scan of any
    /// other table fails.
    fn reads(&self, query: &Query, table: &str) -> bool {
        let joins_changes = self.lifetime == Lifetime::Command && query.mentions(sales::NAME);
        query.reads(table)
            || listings_at::reads(query, table)
            || (joins_changes && table == changes::TABLE)
    }

    /// Returns whether a query can scan a table whose mask needs the present restrictions.
    fn masks_listings(&self, query: &Query, view: View) -> bool {
        let statistics = [market::TABLE, market::ALL_MARKETS_TABLE];
        let mut listings = TABLES.iter().filter(|name| !statistics.contains(name));
        (view == View::Public && listings.any(|name| self.reads(query, name)))
            || (self.lifetime == Lifetime::Server && query.mentions(sales::NAME))
    }

    fn mask(&self, session: &Session, table: &str, purpose: Purpose) -> Option<Mask> {
        Mask::new(table, purpose, self.present.restrictions.clone(), session.nulls.clone())
    }

    async fn register_sales(&self, session: &Session, query: &Query) -> anyhow::Result<()> {
        let context = &session.context;
        let is_named = [sales::NAME, "show", "information_schema", "pg_"];
        let is_named = is_named.iter().any(|word| query.mentions(word));
        if !is_named || sales::TABLES.iter().any(|it| !context.table_exist(*it).unwrap_or(false)) {
            return Ok(());
        }
        let sql = match self.lifetime {
            Lifetime::Command => sales::SQL.to_string(),
            Lifetime::Server => sales::of_masked_tables(),
        };
        let (state, plan) = context.sql(&sql).await?.into_parts();
        let plan = map_scans(plan, |table, mut files| {
            if self.lifetime == Lifetime::Server {
                let mask = self.mask(session, table, Purpose::Sales);
                files = files.with_mask(mask.expect("the view reads public tables"));
            }
            if table == market::EVENTS_TABLE { files } else { files.with_reach(Reach::Nothing) }
        })?;
        context.register_table(sales::NAME, DataFrame::new(state, plan).into_view())?;
        Ok(())
    }

    /// Pins the tables that the query reads, and registers all that the view has.
    async fn register_tables(
        &self,
        session: &mut Session,
        query: &Query,
        view: View,
    ) -> anyhow::Result<()> {
        // Any version of the copies is correct, and so is none.
        if by_zip::COPIED.iter().any(|name| query.reads(name)) {
            match self.copies.pin().await {
                Ok(pinned) => session.pins.extend(pinned.map(|it| (by_zip::TABLE, Arc::new(it)))),
                Err(error) => tracing::debug!(%error, "reading the public files instead"),
            }
        }
        // Every session pins in this order, so no two can wait for each other. It is the reverse
        // of a round's commits, so the history has every correction that is listed.
        for handle @ Handle { name, .. } in self.tables.iter().rev() {
            let exposure = match view {
                View::Full(access) => Some(Exposure::Stored(access)),
                View::Public => self.mask(session, name, Purpose::Table).map(Exposure::Masked),
            };
            let Some(exposure) = exposure else { continue };
            let columns = columns(name).into_iter();
            if self.reads(query, name) {
                match handle.pin().await? {
                    Some(pinned) => drop(session.pins.insert(name, Arc::new(pinned))),
                    // The derived tables are created by the first round of maintenance. Until
                    // then, the view of the sales is empty, and the warning above says why.
                    None if *name == CORRECTIONS_TABLE
                        || (query.mentions(sales::NAME) && sales::TABLES.contains(name)) =>
                    {
                        let files = Files::new(&self.url, Weak::new(), columns, exposure);
                        let empty = EmptyTable::new(files.schema());
                        session.context.register_table(*name, Arc::new(empty))?;
                        continue;
                    }
                    None => continue,
                }
            }
            let files = Files::new(&self.url, session.table(name), columns, exposure);
            let files = files.with_copies(session.table(by_zip::TABLE));
            let files = files.with_coverage(&session.coverage);
            session.context.register_table(*name, Arc::new(files))?;
        }
        Ok(())
    }
}

pub(crate) fn columns(table: &str) -> Vec<Column> {
    match table {
        changes::TABLE => changes::columns().collect(),
        history::TABLE => history::columns().collect(),
        market::ALL_MARKETS_TABLE => market::all_markets_columns().collect(),
        market::EVENTS_TABLE => market::event_columns().collect(),
        CORRECTIONS_TABLE => correction_columns().collect(),
        _ => market::columns().collect(),
    }
}

/// The context of one query. Drop it once the query has started, because it delays later ones.
pub(crate) struct Session {
    pub(crate) context: SessionContext,
    pins: BTreeMap<&'static str, Arc<Pinned>>,
    /// Reasons why the result may not be what the user expects.
    pub(crate) warnings: Vec<String>,
    pub(crate) coverage: Arc<Coverage>,
    pub(crate) nulls: NullColumns,
}

/// Returns the options that forbid every change.
pub(crate) fn read_only() -> SQLOptions {
    SQLOptions::new().with_allow_ddl(false).with_allow_dml(false)
}

impl Session {
    fn table(&self, name: &str) -> Weak<Pinned> {
        self.pins.get(name).map(Arc::downgrade).unwrap_or_default()
    }

    /// Plans a query and binds its parameters.
    pub(crate) async fn plan(&mut self, query: &Query) -> anyhow::Result<DataFrame> {
        let state = self.context.state();
        let dialect = &state.config_options().sql_parser.dialect;
        let mut statement = state.sql_to_statement(&query.sql, dialect)?;
        if let Statement::Statement(statement) = &mut statement {
            planner::syntax::correct(statement)?;
        }
        let plan = state.statement_to_plan(statement).await?;
        read_only().verify_plan(&plan)?;
        let rows = self.context.execute_logical_plan(plan).await?;
        let rows = rows.with_param_values(query.scalars())?;
        self.warnings.extend(warnings::about(rows.logical_plan()));
        Ok(rows)
    }
}
