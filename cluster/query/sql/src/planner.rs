//! From a request to a plan with its parameters bound.

use crate::above::{Context, over_leaves};
use crate::analyzer::analyze::{analyze, in_zone};
use crate::analyzer::conversions::Binder;
use crate::analyzer::provider::Provider;
use crate::analyzer::representations::intervals_as_text;
use crate::analyzer::session::Session;
use crate::catalog::{TableCatalog, TableInfo};
use crate::checkpoint::{copy, interruptible, planning_bytes, when_slow};
use crate::cached_plan::{CachedPlan, PageLiterals};
use crate::depth;
use crate::syntax::name_template::{ColumnNames, NameTemplate};
use crate::description::{Description, Descriptions, ResultType, time_literal_form};
use crate::error::{Result, SqlError, from_datafusion};
use crate::optimizer::cardinality::Estimator;
use crate::optimizer::parameters::parameterized;
use crate::optimizer::shared_plans::is_shared;
use crate::plan::{Body, Explain, First, LeafQuery, Plan, Profile, ResultColumn, SqlRequest};
use crate::pushdown::convert::Params;
use crate::pushdown::extract::{Extractor, Leaf};
use crate::pushdown::row_filter::restrict;
use crate::row_filters;
use crate::syntax::commands;
use crate::syntax::dialect::{Grammar, parse_with};
use crate::syntax::places;
use crate::syntax::rewrite::{OutputName, Rewriter};
use crate::traverse::TraversePlan;
use crate::typing::type_of;
use cluster_statement::lexer::Token;
use cluster_statement::params::CLOCK;
use cluster_statement::shape::Role;
use cluster_statement::{PlanCache, QueryOptions, Shape, Statement, plans, shape, split};
use cluster_types::sync::lock;
use cluster_types::{Dialect, ErrorCode, feature_level};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::resolve_grouping_function::ResolveGroupingFunction;
use datafusion::sql::planner::{NullOrdering, ParserOptions, SqlToRel};
use datafusion::sql::sqlparser::ast;
use shard_plan::datetime::Zone;
use shard_plan::memory::MemoryBudget;
use shard_plan::{LeafOptions, Registry, Scalar, Type};
use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

pub use crate::plan::Planned;

/// The query option of doors whose clients take `now()` for a time.
pub const NOW_IS_TIMESTAMP: &str = "nowIsTimestamp";

/// The query option that asks for [`Description::postgres_differences`]. Its value is the session's time zone.
pub const COMPARE_WITH_POSTGRES: &str = "compareWithPostgres";

/// The query option that tells dates from timestamps by their names, since Pinot's response format has one type for both.
const MARK_DATE_COLUMNS: &str = "markDateColumns";

/// The planner's stack is its own: a hostile query never reaches the end of a caller's. Only touched pages cost memory.
const STACK_BYTES: usize = 256 << 20;

/// Limits and defaults.
#[derive(Debug, Clone)]
pub struct PlannerOptions {
    /// Longest SQL text.
    pub max_sql_bytes: usize,
    /// Deepest nesting of brackets.
    pub max_depth: usize,
    /// Standard SQL nulls where neither query nor table says otherwise.
    pub null_handling: bool,
    /// Plans kept.
    pub cache_entries: usize,
}

impl Default for PlannerOptions {
    fn default() -> PlannerOptions {
        PlannerOptions { max_sql_bytes: 1 << 20, max_depth: 200, null_handling: true, cache_entries: 1024 }
    }
}

/// Plans queries; one per process.
#[derive(Debug)]
pub struct Planner {
    registry: Arc<Registry>,
    options: PlannerOptions,
    cache: PlanCache<CachedPlan>,
    descriptions: Descriptions,
    fixed_now_ms: Option<i64>,
}

/// A new plan.
struct Fresh {
    plan: Plan,
    description: Description,
    explain: Option<Explain>,
    /// It must not be cached.
    volatile: bool,
    /// Literals whose parameter is that of another one.
    ties: Vec<(u32, u32)>,
    page: Option<PageLiterals>,
    /// The plan returns more rows than the page, and its literals are parameters.
    is_widened: bool,
    binder: Binder,
    params: Arc<[Scalar]>,
    names: Vec<(usize, NameTemplate)>,
}

/// What [`Planner::begin`] found.
#[derive(Debug)]
pub enum Begun {
    Planned(Planned),
    Unplanned(Box<Unplanned>),
}

/// A statement without a plan.
#[derive(Debug)]
pub struct Unplanned {
    statement: Statement,
    profile: Profile,
    /// The same for queries that one plan will do for.
    pub likeness: u64,
    budget: Option<Arc<dyn MemoryBudget>>,
    when_slow: Option<fn()>,
}

impl Unplanned {
    /// Makes planning count against the query's memory and end with the query.
    /// The planning thread calls `when_slow` if it takes long.
    pub fn limit_by(&mut self, budget: Arc<dyn MemoryBudget>, when_slow: fn()) {
        self.when_slow = Some(when_slow);
        self.budget = Some(budget);
    }

    /// Request and text merged.
    pub fn options(&self) -> &QueryOptions {
        &self.statement.options
    }
}

fn planning_thread() -> std::thread::Builder {
    std::thread::Builder::new().name("sql-plan".to_owned()).stack_size(STACK_BYTES)
}

fn no_thread(error: &std::io::Error) -> SqlError {
    SqlError::new(ErrorCode::ServerOutOfCapacity, format!("no thread to plan the query: {error}"))
}

fn panicked(panic: &(dyn Any + Send)) -> SqlError {
    let what = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    SqlError::new(ErrorCode::Internal, format!("the planner panicked: {}", what.unwrap_or("no message")))
}

impl Planner {
    pub fn new(registry: Arc<Registry>) -> Planner {
        Planner::with_options(registry, PlannerOptions::default())
    }

    pub fn with_options(registry: Arc<Registry>, options: PlannerOptions) -> Planner {
        let cache = PlanCache::new(options.cache_entries);
        Planner { registry, options, cache, descriptions: Descriptions::default(), fixed_now_ms: None }
    }

    /// Gives `now()` this value in all statements. With `None`, each reads the clock.
    pub fn with_fixed_time(mut self, now_ms: Option<i64>) -> Planner {
        self.fixed_now_ms = now_ms;
        self
    }

    fn now_ms(&self) -> i64 {
        self.fixed_now_ms.unwrap_or_else(cluster_types::clock::now_ms)
    }

    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// Describes a plan that this planner made.
    pub fn description(&self, plan: &Arc<Plan>) -> Arc<Description> {
        self.descriptions.get(plan)
    }

    /// Plans a query, or finds its plan, and binds its values. A query that is planned anew holds the caller up for as
    /// long as that takes: [`Planner::plan_aside`] does not.
    pub fn plan(&self, request: &SqlRequest, catalog: &dyn TableCatalog) -> Result<Planned> {
        match self.begin(request.clone(), catalog)? {
            Begun::Planned(planned) => Ok(planned),
            Begun::Unplanned(query) => std::thread::scope(|scope| {
                let thread = planning_thread()
                    .spawn_scoped(scope, || self.finish_unplanned(*query, catalog))
                    .map_err(|e| no_thread(&e))?;
                thread.join().unwrap_or_else(|panic| Err(panicked(&*panic)))
            }),
        }
    }

    /// Plans what [`Planner::begin`] left, on a thread of its own. Whoever stops waiting leaves the thread behind: it ends
    /// when the plan is made or [`Unplanned::limit_by`] stops it, and drops `hold` then. `settle` is the first that it calls.
    pub async fn plan_aside<H: Send + 'static>(
        self: &Arc<Self>,
        query: Box<Unplanned>,
        catalog: Arc<dyn TableCatalog>,
        hold: H,
        settle: impl FnOnce() + Send + 'static,
    ) -> Result<Planned> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let planner = self.clone();
        let work = move || {
            settle();
            let planning = std::panic::AssertUnwindSafe(|| planner.finish_unplanned(*query, &*catalog));
            let planned = std::panic::catch_unwind(planning).unwrap_or_else(|panic| Err(panicked(&*panic)));
            drop(hold);
            // The one who asked may be gone.
            let _ = sender.send(planned);
        };
        planning_thread().spawn(work).map_err(|e| no_thread(&e))?;
        receiver.await.unwrap_or_else(|_| Err(SqlError::new(ErrorCode::Internal, "the planner ended without a plan")))
    }

    /// Finds a query's plan; what has none is to be planned.
    pub fn begin(&self, request: SqlRequest, catalog: &dyn TableCatalog) -> Result<Begun> {
        if request.sql.len() > self.options.max_sql_bytes {
            return Err(SqlError::parsing(format!(
                "the query is {} bytes long, the limit is {}; put long lists into a table and join it",
                request.sql.len(),
                self.options.max_sql_bytes
            ))
            .at(1, 1));
        }
        let statement = split(request.sql, request.options)?;
        let profile = match statement.options.boolean("useMultistageEngine") {
            Some(true) => Profile::Mse,
            Some(false) => Profile::Sse,
            None => request.profile,
        };
        statement.options.timeout_ms()?;
        self.find(statement, profile, catalog)
    }

    /// Looks again for the plan of a query that had none.
    pub fn look_again(&self, query: Unplanned, catalog: &dyn TableCatalog) -> Result<Begun> {
        self.find(query.statement, query.profile, catalog)
    }

    fn find(&self, statement: Statement, profile: Profile, catalog: &dyn TableCatalog) -> Result<Begun> {
        let mut shape = shape_of(&statement.sql, &statement.tokens, &statement.options, profile, catalog);
        if let Some(cached) = self.cache.get(&mut shape)
            && current(&cached.plan, catalog)?
            && let Ok(Some(params)) = cached.binder.bind(&shape, || self.now_ms())
        {
            let plan = cached.get(&shape, |copy| self.descriptions.copy(&cached.plan, copy));
            let Statement { sql, options, .. } = statement;
            return Ok(Begun::Planned(Planned { plan, params, options, explain: None, sql, cached: true, kept: true }));
        }
        leaf_options(&statement.options)?;
        let likeness = self.cache.likeness(&mut shape);
        Ok(Begun::Unplanned(Box::new(Unplanned { statement, profile, likeness, budget: None, when_slow: None })))
    }

    fn finish_unplanned(&self, query: Unplanned, catalog: &dyn TableCatalog) -> Result<Planned> {
        let meter = query.budget.as_ref().and_then(|budget| budget.meter_thread());
        interruptible(meter, query.statement.sql.len(), || self.plan_and_cache(query, catalog))?
    }

    fn plan_and_cache(&self, query: Unplanned, catalog: &dyn TableCatalog) -> Result<Planned> {
        when_slow(query.when_slow);
        let Unplanned { mut statement, profile, .. } = query;
        let now_ms = self.now_ms();
        let options = std::mem::take(&mut statement.options);
        let text = statement.sql.clone();
        let mut shape = shape_of(&text, &statement.tokens, &options, profile, catalog);
        let mut is_marked = false;
        let mut fresh = self.fresh(&mut statement, profile, &options, catalog, now_ms, (&shape, Some(&mut is_marked)));
        // A parameter may stand where only a literal can, and an error must show the statement as it was written.
        if is_marked && fresh.as_ref().is_err_and(|error| !is_limit(error)) {
            fresh = self.fresh(&mut statement, profile, &options, catalog, now_ms, (&shape, None));
        }
        let is_postgres = options.get(Dialect::OPTION).is_some_and(|name| name == Dialect::Postgres.name());
        let differences = match options.get(COMPARE_WITH_POSTGRES).filter(|_| !is_postgres) {
            Some(zone) => self.postgres_differences(&mut statement, zone, catalog, now_ms),
            None => Vec::new(),
        };
        let Fresh { plan, description, explain, volatile, ties, page, is_widened, binder, params, names } = fresh.map_err(|mut error| {
            if !differences.is_empty() && matches!(error.code, ErrorCode::QueryValidation | ErrorCode::SqlParsing) {
                error.message.push_str("; for PostgreSQL's SQL, SET dialect = 'postgres'");
            }
            error
        })?;
        let (plan, sql) = (Arc::new(plan), statement.sql);
        self.descriptions.insert(&plan, Description { postgres_differences: differences, ..description });
        let kept = !volatile && explain.is_none();
        if kept {
            let mut roles = plans::roles(&shape, &plan.params);
            for (literal, same) in ties {
                if roles[same as usize] == Role::Parameter {
                    roles[literal as usize] = Role::SameAs(same);
                }
            }
            if let Some(page) = page.filter(|_| is_widened) {
                roles[page.limit as usize] = Role::Limit(page.offset);
            }
            let page = page.filter(|page| !is_widened && page.fit(&plan, &shape));
            for literal in page.iter().flat_map(|page| page.offset.into_iter().chain([page.limit])) {
                roles[literal as usize] = Role::Parameter;
            }
            let cached = Arc::new(CachedPlan::new(plan.clone(), binder, page, names));
            self.cache.insert_with_roles(&mut shape, roles, &cached, planning_bytes() + text.len());
        }
        Ok(Planned { plan, params, options, explain, sql, cached: false, kept })
    }

    /// Evicts plans until those left take at most `bytes`.
    pub fn trim_cache(&self, bytes: usize) {
        self.cache.trim(bytes);
    }

    /// Plans held in the cache.
    pub fn cached_plans(&self) -> usize {
        self.cache.len()
    }

    /// Rewrites the statement in the PostgreSQL dialect, as far as it is valid there.
    fn postgres_differences(
        &self,
        statement: &mut Statement,
        zone: &str,
        catalog: &dyn TableCatalog,
        now_ms: i64,
    ) -> Vec<String> {
        let mut parse = |grammar| parse_with(statement, self.options.max_depth, grammar).map(|(_, query)| query);
        let Ok(mut query) = parse(Grammar::PostgresOperators) else { return Vec::new() };
        let is_read_alike = parse(Grammar::Gamay).is_ok_and(|own| own == query);
        let places = HashMap::new();
        let mut rewriter = Rewriter::new(&self.registry, catalog, Profile::Mse, now_ms, &places);
        (rewriter.dialect, rewriter.zone) = (Dialect::Postgres, Zone::parse(zone).unwrap_or(Zone::Utc));
        rewriter.differences.extend((!is_read_alike).then(|| "the precedence or syntax of an operator".to_owned()));
        // What it found before an error still holds.
        let outputs = rewriter.run(&mut query).unwrap_or_default();
        let has_zone = |output: &OutputName| output.ty.and_then(|ty| ty.result_type()) == Some(ResultType::TimestampTz);
        if rewriter.differences.is_empty() && rewriter.zone != Zone::Utc && outputs.iter().any(has_zone) {
            rewriter.differences.push("the session's time zone".to_owned());
        }
        rewriter.differences
    }

    /// With `marking`, literals outside the comparisons of WHERE may be parameters too, and its flag is raised if any is.
    fn fresh(
        &self,
        statement: &mut Statement,
        profile: Profile,
        options: &QueryOptions,
        catalog: &dyn TableCatalog,
        now_ms: i64,
        (shape, marking): (&Shape<'_>, Option<&mut bool>),
    ) -> Result<Fresh> {
        let command = commands::as_query(statement, catalog)?;
        let (is_command, profile) = (command.is_some(), if command.is_some() { Profile::Mse } else { profile });
        if let Some(query) = command {
            *statement = split(query.into(), QueryOptions::default())?;
        }
        let mut session = Session::new(&self.registry, profile, options, self.options.null_handling)?;
        session.feature_level = catalog.feature_level();
        if is_command {
            session.dialect = Dialect::Gamay;
        }
        let (profile, zone) = (session.profile, session.zone_for_rewrite());
        let grammar = if session.dialect == Dialect::Postgres { Grammar::Postgres } else { Grammar::Gamay };
        if grammar == Grammar::Postgres && session.feature_level < feature_level::INTERVALS {
            return Err(SqlError::validation(format!(
                "the PostgreSQL dialect needs feature level {}; upgrade all nodes first",
                feature_level::INTERVALS
            )));
        }
        session.conversions = marking.is_some().then(Arc::default);
        let standard_nulls = |table: &TableInfo| session.standard_nulls(table);
        let (explain, mut query) = parse_with(statement, self.options.max_depth, grammar)?;
        // A command or an EXPLAIN has other literals than its query: none is a parameter.
        let places = if is_command || explain.is_some() {
            HashMap::new()
        } else {
            shape::places(&statement.sql, &statement.tokens)
        };
        let mut rewriter = Rewriter::new(&self.registry, catalog, profile, now_ms, &places);
        (rewriter.dialect, rewriter.standard_nulls) = (session.dialect, &standard_nulls);
        rewriter.zone = zone;
        rewriter.clock_is_param = !is_command && explain.is_none();
        rewriter.now_is_time = options.boolean(NOW_IS_TIMESTAMP) == Some(true);
        let mut marking = marking.filter(|_| rewriter.clock_is_param);
        rewriter.clock_is_param_everywhere = marking.is_some() && session.dialect != Dialect::Postgres;
        let page = PageLiterals::of(&query, &statement.sql, &statement.tokens, &places);
        // A statement that always has the same page keeps its exact plan.
        let has_varied = |page: &PageLiterals| {
            marking.is_some() && self.cache.roles(shape).is_some_and(|roles| roles[page.limit as usize] != Role::Parameter)
        };
        let widened = page.filter(has_varied).and_then(|page| page.widen(&mut query, shape));
        marking.iter_mut().for_each(|is_marked| **is_marked = widened.is_some());
        let mut names = rewriter.run(&mut query)?;
        if options.boolean(MARK_DATE_COLUMNS) == Some(true) {
            let is_date = |name: &&mut OutputName| name.ty.and_then(|ty| ty.result_type()) == Some(ResultType::Date);
            names.iter_mut().filter(is_date).for_each(|name| name.visible.push_str(" [DATE]"));
        }
        let mut ties = Vec::new();
        if let Some(is_marked) = &mut marking {
            let marked = rewriter.mark_parameters(&mut query, shape);
            **is_marked |= !marked.is_empty() || !rewriter.clocks.is_empty();
            ties = marked.into_iter().filter(|(literal, same)| literal != same).collect();
        }
        let visible: Vec<&str> = names.iter().map(|name| &*name.visible).collect();
        let ColumnNames { templates, fixed } = ColumnNames::of(&visible, &rewriter.unnamed, shape, &statement.sql);
        let tied = ties.iter().filter(|(literal, _)| fixed.contains(literal)).map(|(_, same)| same);
        lock(&session.fixed_literals).extend(tied.chain(&fixed));
        let clocks = std::mem::take(&mut rewriter.clocks);
        let (tables, volatile) = (rewriter.tables, rewriter.volatile || is_command);
        (session.repeated_ctes, session.date_columns) = (rewriter.repeated_ctes, rewriter.date_columns);
        let types: Vec<_> = names.iter().map(|name| name.ty?.result_type()).collect();
        let intervals: Vec<_> = (0..types.len()).filter(|at| types[*at] == Some(ResultType::Interval)).collect();
        let provider = Provider::new(&self.registry, profile, &tables);
        let plan = |query: Box<ast::Query>| -> Result<LogicalPlan> {
            let logical = SqlToRel::new_with_options(&provider, parser_options())
                .sql_statement_to_plan(ast::Statement::Query(query))
                .map_err(|e| from_datafusion(e, ErrorCode::QueryPlanning))?;
            depth::check_logical(&logical)?;
            let logical = crate::analyzer::index_options::apply(logical, &tables, catalog)
                .map_err(|e| from_datafusion(e, ErrorCode::QueryPlanning))?;
            let logical = ResolveGroupingFunction::new()
                .analyze(logical, &ConfigOptions::default())
                .map_err(|e| from_datafusion(e, ErrorCode::QueryValidation))?;
            intervals_as_text(&session, in_zone(&session, analyze(&session, logical)?)?, &intervals)
        };
        let logical = match plan(copy(&query)) {
            Ok(logical) => logical,
            // Planned once more with the place of each call in its name, only for an error that names its own.
            Err(error) if error.position.is_none() && error.code != ErrorCode::SqlParsing => {
                places::mark(&mut query);
                let placed = plan(query).err().filter(|placed| placed.message == error.message);
                return Err(placed.unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        let representations: Vec<_> = names.iter().map(|name| name.ty.map(|ty| ty.representation())).collect();
        let mut plan = self.finish(logical, names, tables, &session, options, catalog)?;
        // Operators do not keep JSON and STRING apart.
        let is_text = |ty: &Type| matches!(*ty, Type::JSON | Type::STRING) && session.dialect == Dialect::Postgres;
        for (column, ty) in plan.columns.iter_mut().zip(representations).filter(|(column, _)| is_text(&column.ty)) {
            column.ty = ty.filter(is_text).unwrap_or(column.ty);
        }
        depth::check_leaves(&plan)?;
        let mut lasting = true;
        for (away, clock) in clocks.into_iter().zip(CLOCK..) {
            let mut params = plan.params.iter_mut().filter(|param| param.literal == clock).peekable();
            // One that is no parameter is a moment that has gone.
            lasting &= params.peek().is_some();
            params.for_each(|param| param.away = away);
        }
        let description = Description { types: if explain.is_none() { types } else { Vec::new() }, ..Default::default() };
        plan.params.extend(widened.iter().flat_map(|page| crate::execution::page::slots(page.limit, page.offset)));
        let binder = Binder::new(&plan.params, session, zone);
        let Some(params) = binder.bind(shape, || now_ms)? else {
            marking.into_iter().for_each(|is_marked| *is_marked = true);
            return Err(SqlError::planning("a literal does not fit its parameter"));
        };
        let (volatile, is_widened) = (volatile || !lasting, widened.is_some());
        Ok(Fresh { plan, description, explain, volatile, ties, page, is_widened, binder, params, names: templates })
    }

    /// See [`row_filters::Planning`].
    fn plan_filter(&self, sql: &str, catalog: &dyn TableCatalog) -> Result<Option<(Plan, Arc<[Scalar]>)>> {
        let (options, now_ms) = (QueryOptions::default(), self.now_ms());
        let mut statement = split(sql.into(), QueryOptions::default())?;
        let shape = shape_of(sql, &statement.tokens, &options, Profile::Mse, catalog);
        let fresh = self.fresh(&mut statement, Profile::Mse, &options, catalog, now_ms, (&shape, None))?;
        Ok((!fresh.volatile).then_some((fresh.plan, fresh.params)))
    }

    fn finish(
        &self,
        logical: LogicalPlan,
        names: Vec<OutputName>,
        tables: Vec<Arc<TableInfo>>,
        session: &Session,
        options: &QueryOptions,
        catalog: &dyn TableCatalog,
    ) -> Result<Plan> {
        let profile = session.profile;
        let mut columns = Vec::with_capacity(names.len());
        if names.len() != logical.schema().fields().len() {
            return Err(SqlError::planning(format!(
                "the plan has {} columns, the query {}",
                logical.schema().fields().len(),
                names.len()
            )));
        }
        for (name, field) in names.iter().zip(logical.schema().fields()) {
            columns.push(ResultColumn { name: name.visible.clone(), ty: type_of(field)?.unwrap_or(Type::STRING) });
        }
        let leaf_options = leaf_options(options)?;
        let row_filters = &row_filters::plan(&tables, catalog, &self.registry, &|sql, catalog| self.plan_filter(sql, catalog))?;
        let nulls = |table: &TableInfo, column: &str| {
            let not_null = table.column_based_nulls && table.column(column).is_some_and(|c| c.not_null);
            session.standard_nulls(table) && !not_null
        };
        let fixed = lock(&session.fixed_literals).clone();
        let mut params = Params::new(&fixed, false);
        let failed = |e| from_datafusion(e, ErrorCode::QueryPlanning);
        let repeated_ctes = &session.repeated_ctes;
        let mut needs_sharing = false;
        let find_shared = |node: &LogicalPlan| {
            needs_sharing = needs_sharing || is_shared(node, repeated_ctes)?;
            Ok(TreeNodeRecursion::Continue)
        };
        logical.visit_nodes(find_shared).map_err(failed)?;
        let mut whole = Extractor { params: Some(&mut params) }.leaf(&logical).filter(|_| !needs_sharing);
        if whole.is_none() && !needs_sharing {
            params = Params::new(&fixed, true);
            whole = Extractor { params: Some(&mut params) }.leaf(&logical);
            let estimator = Estimator::new(catalog, &self.registry, &[]);
            whole = whole.filter(|_| !params.listed().any(|subquery| estimator.prefers_join(&logical, subquery)));
        }
        let above = |logical: LogicalPlan, columns: Vec<ResultColumn>, tables: Vec<Arc<TableInfo>>, values: &[Scalar]| {
            let mut leaves: Vec<Arc<LeafQuery>> = Vec::new();
            let context = Context { registry: &self.registry, catalog, nulls: &nulls, options: &leaf_options, repeated_ctes, row_filters };
            let plan = over_leaves(logical, &context, values, &mut leaves)?;
            let body = Body::Above { plan: Box::new(plan), leaves, operators: OnceLock::new() };
            Ok::<_, SqlError>(Plan {
                columns,
                tables,
                profile,
                body,
                params: Vec::new(),
                first: Vec::new(),
                joined: None,
            })
        };
        // The plan with joins shares the parameters of the one with lists.
        let mut general = None;
        if whole.is_some() && params.lists {
            general = parameterized(copy(&logical), &self.registry, &mut params).map_err(failed)?;
            whole = whole.filter(|_| general.is_some());
        }
        if let Some(leaf) = whole {
            let joined = general.map(|general| above(general, columns.clone(), tables.clone(), &params.values())).transpose()?;
            // The leaf knows the exact types: a JSON column behind an alias is still JSON.
            for (column, ty) in columns.iter_mut().zip(leaf.types()) {
                column.ty = ty;
            }
            let visible = names.iter().map(|n| n.visible.clone()).collect();
            let finished = |leaf: Leaf, names: Vec<String>| {
                let finished = leaf.finish(names, &nulls, leaf_options.clone());
                let (mut leaf, mut reduce) =
                    finished.ok_or_else(|| SqlError::planning("LIMIT and OFFSET are too large together"))?;
                crate::pushdown::dependent_keys::remove_dependent_keys(&mut leaf, &mut reduce, &self.registry);
                restrict(&mut leaf, row_filters, false)?;
                Ok::<_, SqlError>((Arc::new(leaf), Arc::new(reduce)))
            };
            let first = params.first.into_iter().map(|(param, leaf)| {
                let (leaf, reduce) = finished(leaf, vec!["value".to_owned()])?;
                Ok(First { param, leaf, reduce })
            });
            let first = first.collect::<Result<_>>()?;
            let (leaf, reduce) = finished(leaf, visible)?;
            let joined = joined.map(|joined| Arc::new(Plan { params: params.slots.clone(), columns: columns.clone(), ..joined }));
            return Ok(Plan {
                columns,
                tables,
                profile,
                body: Body::Leaf { leaf, reduce },
                params: params.slots,
                first,
                joined,
            });
        }
        let mut params = Params::new(&fixed, false);
        if let Some(general) = parameterized(copy(&logical), &self.registry, &mut params).map_err(failed)?
            && !params.slots.is_empty()
        {
            return Ok(Plan { params: params.slots.clone(), ..above(general, columns, tables, &params.values())? });
        }
        above(logical, columns, tables, &[])
    }
}

/// Whether planning was stopped, as opposed to finding a fault in the statement.
fn is_limit(error: &SqlError) -> bool {
    use ErrorCode::{ExecutionTimeout, QueryCancellation, ServerResourceLimitExceeded};
    matches!(error.code, ExecutionTimeout | QueryCancellation | ServerResourceLimitExceeded)
}

fn parser_options() -> ParserOptions {
    ParserOptions {
        parse_float_as_decimal: false,
        enable_ident_normalization: false,
        support_varchar_with_length: true,
        enable_options_value_normalization: false,
        collect_spans: true,
        map_string_types_to_utf8view: false,
        default_null_ordering: NullOrdering::NullsMax,
    }
}

/// Whether the plan's tables are still what they were.
fn current(plan: &Plan, catalog: &dyn TableCatalog) -> Result<bool> {
    for table in &plan.tables {
        match catalog.table(&table.name)? {
            Some(now) if now.version == table.version => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

fn shape_of<'s>(
    sql: &'s str,
    tokens: &[Token],
    options: &QueryOptions,
    profile: Profile,
    catalog: &dyn TableCatalog,
) -> Shape<'s> {
    let mut shape = Shape::of(sql, tokens, context(options, profile, catalog.row_filters_key()));
    if options.get(COMPARE_WITH_POSTGRES).is_some() {
        shape.refine(time_literal_form);
    }
    shape
}

/// What a plan depends on besides its text and its tables.
fn context(options: &QueryOptions, profile: Profile, row_filters: &str) -> Vec<u8> {
    let mut key = vec![profile as u8];
    key.extend_from_slice(row_filters.as_bytes());
    key.push(0xff);
    // What `Session`, the rewriter and `leaf_options` read.
    let names = [
        "enableNullHandling",
        "timeZone",
        "useStarTree",
        "skipIndexes",
        "numGroupsLimit",
        NOW_IS_TIMESTAMP,
        "database",
        Dialect::OPTION,
        COMPARE_WITH_POSTGRES,
        MARK_DATE_COLUMNS,
    ];
    for (n, name) in names.iter().enumerate() {
        if let Some(value) = options.get(name) {
            key.push(n as u8);
            key.extend_from_slice(value.as_bytes());
            key.push(0xff);
        }
    }
    key
}

fn leaf_options(options: &QueryOptions) -> Result<LeafOptions> {
    Ok(LeafOptions {
        use_star_tree: options.boolean("useStarTree").unwrap_or(true),
        skip_indexes: options.skip_indexes(),
        num_groups_limit: options.number("numGroupsLimit")?,
        top: None,
    })
}
