//! Turns a request into a query for one index, and finds relaxations of a query without results.

use platbook_criteria::{Criteria, Filter, Measure};
use platbook_server::blocking::CpuPool;
use serde::Serialize;

use crate::background;
use crate::condition::Condition;
use crate::engine::Index;
use crate::error::EngineError;
use crate::query::{self, Interpretation, Options, Vocabulary};
use crate::request::{SearchRequest, Sort, SortKey};

/// The maximum number of batches of lookups per query text.
const ROUNDS_MAX: usize = 8;
/// The maximum number of terms whose removal is tried.
const RELAXATIONS_MAX: usize = 10;
/// OpenSearch rejects a query with more than 1,024 clauses by default.
const CLAUSES_MAX: usize = 900;

/// One page of a search, as an engine runs it.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) condition: Condition,
    pub(crate) sort: Sort,
    pub(crate) after: Option<SortKey>,
    pub(crate) limit: usize,
    pub(crate) with_facets: bool,
}

/// A query with one term removed.
#[derive(Debug, Serialize)]
pub(crate) struct Relaxation {
    /// The caption of the removed term.
    pub(crate) label: String,
    pub(crate) q: String,
    pub(crate) total: u64,
}

/// Plans one request, reusing the lookups between the query and its relaxations.
pub(crate) struct Planner<'a> {
    index: &'a Index,
    threads: &'a CpuPool,
    request: &'a SearchRequest,
    vocabulary: Vocabulary,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(index: &'a Index, threads: &'a CpuPool, request: &'a SearchRequest) -> Self {
        Planner { index, threads, request, vocabulary: Vocabulary::default() }
    }

    /// Interprets `text` and combines it with the request's other parameters.
    pub(crate) async fn plan(&mut self, text: &str) -> Result<(Plan, Interpretation), EngineError> {
        let SearchRequest { ref filter, sort, after, limit, with_facets, .. } = *self.request;
        let interpretation = self.interpret(text).await?;
        let filter = Condition::from(filter);
        let now_ms = self.index.progress().position().at;
        let background = background::conditions(&self.request.background, now_ms);
        let condition = background.fold(interpretation.condition().and(filter), Condition::and);
        if condition.leaves(true).len() > CLAUSES_MAX {
            return Err(EngineError::TooComplex);
        }
        let newest = Sort::By { number: Measure::Listed, is_descending: true };
        let default = if condition.is_scored() { Sort::Relevance } else { newest };
        let sort = sort.or(interpretation.sort()).unwrap_or(default);
        Ok((Plan { condition, sort, after, limit, with_facets }, interpretation))
    }

    async fn interpret(&mut self, text: &str) -> Result<Interpretation, EngineError> {
        let SearchRequest { ref filter, is_prefix, is_interpreted, .. } = *self.request;
        if !is_interpreted || text.is_empty() {
            return Ok(query::literal(text, is_prefix));
        }
        let now_ms = self.index.progress().position().at;
        let options = Options {
            is_prefix,
            now_ms,
            is_rental: filter.markets == ["lease"],
            has_only_closing_years: self.index.progress().is_outdated(),
        };
        // An interpretation must reveal nothing about ZIPs that the caller may not read.
        let scope = self.scope();
        let mut rounds = 0;
        loop {
            let vocabulary = std::mem::take(&mut self.vocabulary);
            let text = text.to_string();
            let parse = move || (query::parse(&text, options, &vocabulary), vocabulary);
            let (interpretation, vocabulary) = self.threads.run(parse).await?;
            self.vocabulary = vocabulary;
            let lookups = self.vocabulary.take_pending();
            if lookups.is_empty() || rounds == ROUNDS_MAX {
                return Ok(interpretation);
            }
            rounds += 1;
            let results = self.index.exist(scope.clone(), lookups.clone(), self.threads).await?;
            self.vocabulary.extend(lookups.into_iter().zip(results));
        }
    }

    /// Returns the condition for the requested ZIPs, all of which the caller may read.
    fn scope(&self) -> Condition {
        let zips = self.request.filter.criteria.zips.clone();
        Condition::from(&Filter::from(Criteria { zips, ..Criteria::default() }))
    }

    /// Returns the parameters whose values no listing in the requested ZIPs has, such as a
    /// misspelled status. They cannot be rejected, because providers use local names.
    pub(crate) async fn unmatched(&mut self) -> Result<Vec<&'static str>, EngineError> {
        let Filter { criteria, subtypes, .. } = self.request.filter.clone();
        let Criteria { zips, cities, statuses, types, .. } = criteria;
        let mut of_subtype = Filter::default();
        of_subtype.subtypes = subtypes;
        let all = [
            ("zip", Criteria { zips, ..Criteria::default() }.into()),
            ("city", Criteria { cities, ..Criteria::default() }.into()),
            ("status", Criteria { statuses, ..Criteria::default() }.into()),
            ("type", Criteria { types, ..Criteria::default() }.into()),
            ("subtype", of_subtype),
        ];
        let given = all.iter().filter(|(_, filter)| *filter != Filter::default());
        let given = given.map(|(name, filter)| (*name, Condition::from(filter)));
        let (names, lookups): (Vec<_>, Vec<_>) =
            given.chain(background::origins(&self.request.background)).unzip();
        if lookups.is_empty() {
            return Ok(Vec::new());
        }
        let exist = self.index.exist(self.scope(), lookups, self.threads).await?;
        let missing = names.into_iter().zip(exist).filter(|(_, exists)| !exists);
        let names: Vec<_> = missing.map(|(name, _)| name).collect();
        // Empty ZIPs say nothing about the other parameters.
        Ok(if names.contains(&"zip") { vec!["zip"] } else { names })
    }

    /// Returns the removals of a single term that give results. Those that keep the location come
    /// first, and among them the one that gives the most.
    pub(crate) async fn relax(
        &mut self,
        interpretation: &Interpretation,
    ) -> Result<Vec<Relaxation>, EngineError> {
        let mut terms: Vec<_> = interpretation.0.iter().collect();
        terms.retain(|term| term.is_restrictive());
        terms.truncate(RELAXATIONS_MAX);
        let mut found = Vec::new();
        for term in terms {
            let q = term.remove_from(&self.request.text);
            let (plan, _) = self.plan(&q).await?;
            let total = self.index.count(plan.condition, self.threads).await?;
            if total > 0 {
                let keeps_location = !term.kind.is_location() || term.kind == query::Kind::Unit;
                found.push((keeps_location, Relaxation { label: term.label.clone(), q, total }));
            }
        }
        found.sort_by_key(|(keeps_location, one)| std::cmp::Reverse((*keeps_location, one.total)));
        Ok(found.into_iter().map(|(_, relaxation)| relaxation).collect())
    }
}
