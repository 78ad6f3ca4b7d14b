//! PostgreSQL's catalog for the clients that read it: `pg_catalog` and `information_schema` over a list of tables, and the SQL
//! that they are asked in.
//!
//! ```text
//!   text ──sqlparser──▶ tree ──bind──▶ Plan ──eval──▶ rows
//!                                 └── tables, functions, types ──┘
//! ```
//!
//! Clients send what only PostgreSQL understands: correlated and lateral subqueries anywhere, `::regclass`, arrays, functions
//! that return rows, `OPERATOR(pg_catalog.~)`. The catalog is small, so it is evaluated by the letter of SQL instead of being
//! matched against the queries of clients that are known.
//!
//! **Invariant:** nothing here knows a plan, a segment or a socket; a query over a user's table is never answered here.

mod aggregate;
mod bind;
mod catalog;
mod dialect;
mod error;
mod eval;
mod functions;
mod information;
mod limits;
mod plan;
mod run;
mod tables;
mod types;
mod value;

pub use error::{Error, Result};
pub use limits::row_bytes;
pub use types::Ty;
pub use value::Value;

use bind::Binder;
use cluster_statement::nesting::{check_tokens, limit_depth_while};
use dialect::CatalogDialect;
use plan::{Body, Node};
use run::Run;
use shard_plan::memory::MemoryBudget;
use sqlparser::ast::{Expr, ObjectName, ObjectNamePart, Query, Statement, TableFactor, Visit, Visitor};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::TokenWithSpan;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use tables::Tables;

/// The version whose catalog this is. Clients choose their queries by it.
pub const SERVER_VERSION: &str = "16.0";

/// Called every thousand steps or so; an error ends the query.
pub type Stop<'a> = &'a (dyn Fn() -> Result<()> + Sync);

/// What the catalog describes.
#[derive(Debug, Clone, Default)]
pub struct Database {
    pub name: String,
    pub user: String,
    /// Of the program, for `version()`.
    pub version: String,
    /// The time of the query: `2024-02-29 12:30:00.5`.
    pub now: String,
    pub tables: Vec<Table>,
    /// Names of functions.
    pub functions: Vec<String>,
    /// Names and values that SHOW knows.
    pub settings: Vec<(String, String)>,
}

#[derive(Debug, Clone)]
pub struct Table {
    /// From 16,384 on, and the same as long as the table lives.
    pub oid: u32,
    /// `public`, or another one that its name is written with.
    pub schema: String,
    pub name: String,
    pub is_view: bool,
    pub columns: Vec<Column>,
    pub rows: i64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Column {
    pub name: String,
    pub ty: Ty,
    pub not_null: bool,
}

impl Database {
    fn version_text(&self) -> String {
        format!("PostgreSQL {SERVER_VERSION} (Gamay {})", self.version)
    }
}

/// Rows of the catalog.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    pub columns: Vec<(String, Ty)>,
    pub rows: Vec<Vec<Value>>,
}

/// A query that the catalog answers. The text is kept, not its tree, which would have to be dropped on a deep stack.
#[derive(Debug, Clone)]
pub struct CatalogQuery(Arc<str>);

impl CatalogQuery {
    /// Reads a statement. `None`: it is not for the catalog, which is when it names a table of the user, or neither a relation
    /// nor a function that only PostgreSQL has.
    pub fn parse(sql: &str) -> Option<CatalogQuery> {
        CatalogQuery::parse_within(sql, None).ok().flatten()
    }

    /// [`CatalogQuery::parse`] within a memory budget.
    pub fn parse_within(sql: &str, budget: Option<&dyn MemoryBudget>) -> Result<Option<CatalogQuery>> {
        CatalogQuery::parse_in(sql, false, budget)
    }

    /// [`CatalogQuery::parse_within`]. With `has_dialect`, the functions of the PostgreSQL dialect are left to the SQL engine.
    pub fn parse_in(sql: &str, has_dialect: bool, budget: Option<&dyn MemoryBudget>) -> Result<Option<CatalogQuery>> {
        let is_catalog = || Ok(tree(sql).is_some_and(|query| is_catalog(&query, has_dialect)));
        let found = may_be_catalog(sql) && deep(budget, is_catalog)?;
        Ok(found.then(|| CatalogQuery(sql.into())))
    }

    /// Answers it. `params` stand for `$1`, `$2`, ...
    pub fn run(&self, database: &Database, params: &[Value], stop: Stop<'_>) -> Result<Answer> {
        self.run_within(database, params, stop, None)
    }

    /// [`CatalogQuery::run`] within a memory budget.
    pub fn run_within(
        &self,
        database: &Database,
        params: &[Value],
        stop: Stop<'_>,
        budget: Option<&dyn MemoryBudget>,
    ) -> Result<Answer> {
        deep(budget, || match tree(&self.0) {
            Some(query) => answer(&query, database, params, stop),
            None => Err(Error::new("42601", "syntax error")),
        })
    }
}

fn answer(query: &Query, database: &Database, params: &[Value], stop: Stop<'_>) -> Result<Answer> {
    let tables = Tables::new(database);
    let mut plan = Binder::new(&tables, params).query(query)?;
    // Objects are shown by name.
    if let Body::Select(select) = &mut plan.body {
        for ((_, ty), node) in plan.columns.iter_mut().zip(&mut select.project) {
            if ty.is_object() {
                *node = Node::NameOf(Box::new(std::mem::replace(node, Node::Value(Value::Null))), std::mem::replace(ty, Ty::TEXT));
            }
        }
    }
    let rows = Run::new(&tables, stop).plan(&plan, None)?;
    // Encoding copies what the rows share.
    limits::reserve_rows(rows.iter())?;
    let shown = |ty: Ty| if matches!(ty, Ty::UNKNOWN | Ty::RECORD) { Ty::TEXT } else { ty };
    let columns = plan.columns.into_iter().map(|(name, ty)| (name, shown(ty))).collect();
    Ok(Answer { columns, rows: Rc::unwrap_or_clone(rows) })
}

/// The longest text, and the most operators in it: a chain of them is a tree as deep as it is long.
const TEXT_MAX: usize = 1 << 20;
const OPERATORS_MAX: usize = 20_000;
/// Deepest nesting of brackets, and deepest syntax tree. The SQL engine has lower limits and reports the error.
const NESTING_MAX: usize = 400;
const DEPTH_MAX: usize = 8192;

/// Only touched pages of it cost memory.
const STACK_BYTES: usize = 256 << 20;

/// Works on a stack that no tree reaches the end of.
fn deep<T: Send>(budget: Option<&dyn MemoryBudget>, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let work = || {
        let _meter = budget.and_then(MemoryBudget::meter_thread);
        let outcome = work();
        limits::take_refusal().map_or(outcome, Err)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("pg-catalog".to_owned()).stack_size(STACK_BYTES);
        let thread = thread.spawn_scoped(scope, work).map_err(|error| Error::new("53000", error.to_string()))?;
        thread
            .join()
            .unwrap_or_else(|_| Err(Error::new("XX000", "the evaluation of this query over the catalog failed")))
    })
}

fn tree(sql: &str) -> Option<Box<Query>> {
    limits::admits(sql.len() * size_of::<TokenWithSpan>()).then_some(())?;
    let dialect = CatalogDialect::new(sql);
    let mut parser = Parser::new(&dialect).with_recursion_limit(NESTING_MAX).try_with_sql(sql).ok()?;
    check_tokens(&parser, NESTING_MAX).ok()?;
    match parser.parse_statement() {
        Ok(Statement::Query(mut query)) => {
            limit_depth_while(&mut query, DEPTH_MAX, &|| limits::admits(0)).is_ok().then_some(query)
        }
        _ => None,
    }
}

fn is_catalog(query: &Query, has_dialect: bool) -> bool {
    let nothing = Database::default();
    let mut look = Look { ctes: Vec::new(), tables: Tables::new(&nothing), found: false, has_dialect };
    let foreign = query.visit(&mut look).is_break();
    look.found && !foreign
}

/// Looks at the words of a statement before it is parsed: nearly every query of a user ends here.
fn may_be_catalog(sql: &str) -> bool {
    if sql.len() > TEXT_MAX || sql.bytes().filter(|byte| b"+-*/%=<>|~&".contains(byte)).count() > OPERATORS_MAX {
        return false;
    }
    let mut words = sql.split(|c: char| !(c.is_alphanumeric() || c == '_')).filter(|word| word.len() > 2);
    words.any(|word| {
        let word = word.to_ascii_lowercase();
        word == "information_schema" || word.starts_with("reg") || functions::is_of_session(&word)
    })
}

/// Looks for what only PostgreSQL has, and ends at a table of the user.
struct Look<'a> {
    ctes: Vec<String>,
    tables: Tables<'a>,
    found: bool,
    has_dialect: bool,
}

impl Look<'_> {
    fn is_left_to_engine(&self, name: &str) -> bool {
        self.has_dialect && functions::is_in_dialect(&name.to_ascii_lowercase())
    }
}

impl Visitor for Look<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        self.ctes.extend(ctes.map(|cte| cte.alias.name.value.clone()));
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        let parts = parts(name);
        let Some((table, before)) = parts.split_last() else { return ControlFlow::Break(()) };
        if self.is_left_to_engine(table) || before.is_empty() && self.ctes.iter().any(|cte| cte.eq_ignore_ascii_case(table)) {
            return ControlFlow::Continue(());
        }
        self.found = true;
        let schema = before.last().copied();
        // A relation that PostgreSQL has and this catalog lacks is missed here, by name.
        let of_catalog = schema.is_some_and(|schema| {
            ["pg_catalog", "information_schema"].iter().any(|known| known.eq_ignore_ascii_case(schema))
        });
        if of_catalog
            || self.tables.find(schema, table).is_some()
            || functions::is_of_session(&table.to_ascii_lowercase())
        {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        self.found |= match factor {
            TableFactor::UNNEST { .. } => !self.has_dialect,
            TableFactor::Function { name, .. } => !parts(name).last().is_some_and(|name| self.is_left_to_engine(name)),
            _ => false,
        };
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if !limits::admits(0) {
            return ControlFlow::Break(());
        }
        self.found |= match expr {
            Expr::Function(function) => parts(&function.name)
                .last()
                .is_some_and(|name| functions::is_of_session(&name.to_ascii_lowercase()) && !self.is_left_to_engine(name)),
            Expr::Identifier(name) => {
                functions::is_of_session(&name.value.to_ascii_lowercase()) && !self.is_left_to_engine(&name.value)
            }
            Expr::Cast { data_type, .. } => Ty::parse(&data_type.to_string()).is_some_and(Ty::is_object),
            _ => false,
        };
        ControlFlow::Continue(())
    }
}

fn parts(name: &ObjectName) -> Vec<&str> {
    name.0.iter().filter_map(ObjectNamePart::as_ident).map(|ident| ident.value.as_str()).collect()
}
