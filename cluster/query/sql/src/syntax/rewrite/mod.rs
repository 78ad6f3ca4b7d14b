//! The pass over the syntax tree before planning (E-4): names are resolved and quoted, `*` written out, Pinot's and
//! SQL's special forms turned into calls, literals that may be parameters marked.
//!
//! After it every name is the catalog's own spelling in double quotes, and the planner needs no rule of its own.

mod calls;
mod column_types;
mod date_statistics;
mod dates;
mod expr;
mod from;
mod gapfill;
mod group_names;
mod in_subquery;
mod index_syntax;
mod inference;
mod interval_keys;
mod intervals;
mod joins;
mod logical_types;
mod lookup;
mod ordered_aggregates;
mod parameters;
mod pinot_calls;
mod postgres;
mod quantified;
mod query;
pub(crate) mod reading;
mod row_order;
pub(super) mod rows;
mod set_all;
mod sets;
mod syntax;
mod table_access;
mod templates;
mod temporal;
mod ties;
mod time_zones;
mod unique_names;
mod unnest;
mod wildcards;

pub use query::OutputName;

use crate::catalog::{TableCatalog, TableInfo, find_table};
use crate::checkpoint::{checkpoint, too_large};
use crate::depth::{MAX_RELATION_DEPTH, MAX_SYNTAX_DEPTH};
use crate::error::Result;
use crate::functions::calls::{CAST, DAY, DECIMAL, PARAM, TRY_CAST};
use crate::plan::Profile;
use crate::syntax::scope::{Column, Scope};
use crate::syntax::sql_type::SqlType;
use cluster_statement::nesting::{limit_depth, too_deep};
use cluster_types::Dialect;
use datafusion::sql::sqlparser::ast::{Ident, ObjectName, ObjectNamePart, Query, Spanned, visit_relations};
use shard_plan::Registry;
use shard_plan::datetime::Zone;
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// How deep an expression may nest once AND and OR are flat.
pub const MAX_EXPRESSION_DEPTH: usize = 256;

/// Deepest nesting of subqueries inside of expressions: DataFusion checks each of them again for every one around it, so
/// that the time to plan doubles with each level (0.1 s at this depth).
const MAX_SUBQUERY_DEPTH: usize = 16;
/// How many queries a set operation may join on one side.
pub const MAX_SET_DEPTH: usize = 500;

/// The largest statement, in expressions.
const MAX_EXPANDED_SIZE: usize = 1_000_000;
const RELATION_SIZE: usize = 50;
/// Planning is quadratic in the columns of a SELECT.
const MAX_COLUMNS: usize = 10_000;

/// Names of the functions that need OVER.
pub fn window_functions() -> impl Iterator<Item = &'static str> {
    calls::WINDOW_FUNCTIONS.iter().map(|(_, name)| *name)
}

/// A query that WITH names.
#[derive(Debug, Clone)]
pub(crate) struct Cte {
    pub name: String,
    /// As the planner knows it.
    pub internal: String,
    pub columns: Vec<Column>,
    /// See [`Rewriter::height`].
    pub height: usize,
    /// See [`Rewriter::size`].
    pub size: usize,
    /// The number of enclosing queries, whose columns it may read.
    pub scopes: usize,
    order: row_order::RowOrder,
}

/// What the pass knows and finds.
pub struct Rewriter<'a> {
    pub(crate) registry: &'a Registry,
    catalog: &'a dyn TableCatalog,
    pub(crate) profile: Profile,
    pub dialect: Dialect,
    pub zone: Zone,
    /// In the PostgreSQL dialect: the constructs whose result may be another outside it.
    pub differences: Vec<String>,
    /// In the PostgreSQL dialect: whether a cast to `numeric` has been rewritten. Until then, every numeric that is a
    /// short literal or a widened integer is a DOUBLE or an integer in the other dialects.
    has_numeric_cast: bool,
    /// The types that wrappers of expressions refer to. See [`inference`].
    types: Vec<SqlType>,
    /// The DATE columns of the query's tables, by table.
    pub date_columns: HashMap<String, Vec<String>>,
    /// Whether NULL is NULL in a table, and not the default value.
    pub standard_nulls: &'a dyn Fn(&TableInfo) -> bool,
    /// Milliseconds since 1970 that `now()` stands for.
    pub(crate) now_ms: i64,
    /// `now()` is a TIMESTAMP, as it is to PostgreSQL, and no LONG.
    pub now_is_time: bool,
    /// Position of a literal in the text to its ordinal in the statement's shape.
    pub(crate) literals: &'a HashMap<(u64, u64), u32>,
    pub(crate) scopes: Vec<Scope>,
    /// CTEs in sight, inner ones last.
    pub(crate) ctes: Vec<Cte>,
    /// The planner's names of all CTEs so far, with whether each has been used.
    cte_uses: HashMap<String, bool>,
    /// Those of them that are used more than once.
    pub repeated_ctes: HashSet<String>,
    /// Tables of the query, by the name that the planner knows.
    pub tables: Vec<Arc<TableInfo>>,
    /// Names of columns that no relation is called by: the planner would take `g.id` for a field of the column `g`.
    pub(crate) columns: HashSet<String>,
    /// The next query is the client's own, not one inside of it.
    pub(crate) outermost: bool,
    /// The QUALIFY of the next SELECT stands for DISTINCT ON or WITH TIES, so its keys may name output columns.
    ranks_outputs: bool,
    /// The plan depends on more than the text: it must not be cached.
    pub volatile: bool,
    /// The clock may be a parameter of the plan, which then outlives the moment.
    pub clock_is_param: bool,
    /// Also outside WHERE.
    pub clock_is_param_everywhere: bool,
    /// Uses of the clock that are marked as one: how many milliseconds from it.
    pub clocks: Vec<i64>,
    /// The numbers of the string literals that were replaced by a number, and how they were read.
    pub(crate) readings: Vec<(u32, reading::Reading)>,
    /// The output columns that are named after their expressions.
    pub(crate) unnamed: Vec<(String, super::name_template::NameTemplate)>,
    /// The WHERE of a SELECT is being rewritten.
    pub(crate) in_filter: bool,
    pub(crate) depth: usize,
    /// The longest chain of tables and queries in the current query so far, with CTEs expanded.
    height: usize,
    /// Expressions and relations so far, counting a CTE once for each reference.
    size: usize,
    /// Calls that lists of subscripts add around the current expression.
    nested_calls: usize,
    /// Subqueries inside of expressions that are open now.
    pub(crate) subqueries: usize,
    /// That of the query that was rewritten last.
    row_order: row_order::RowOrder,
}

impl<'a> Rewriter<'a> {
    pub fn new(
        registry: &'a Registry,
        catalog: &'a dyn TableCatalog,
        profile: Profile,
        now_ms: i64,
        literals: &'a HashMap<(u64, u64), u32>,
    ) -> Rewriter<'a> {
        Rewriter {
            registry,
            catalog,
            profile,
            dialect: Dialect::default(),
            zone: Zone::Utc,
            differences: Vec::new(),
            has_numeric_cast: false,
            types: Vec::new(),
            date_columns: HashMap::new(),
            standard_nulls: &|_| true,
            now_ms,
            now_is_time: false,
            literals,
            scopes: Vec::new(),
            ctes: Vec::new(),
            cte_uses: HashMap::new(),
            repeated_ctes: HashSet::new(),
            tables: Vec::new(),
            columns: HashSet::new(),
            outermost: true,
            ranks_outputs: false,
            volatile: false,
            clock_is_param: false,
            clock_is_param_everywhere: false,
            clocks: Vec::new(),
            readings: Vec::new(),
            unnamed: Vec::new(),
            in_filter: false,
            depth: 0,
            height: 0,
            size: 0,
            nested_calls: 0,
            subqueries: 0,
            row_order: Vec::new(),
        }
    }

    /// Rewrites the whole query; returns its output columns.
    pub fn run(&mut self, query: &mut Query) -> Result<Vec<OutputName>> {
        let ties = ties::keeps_ties(query);
        let _ = visit_relations(query, |name| {
            // What is missing here is missed where it stands.
            if let Ok(Some(table)) = self.catalog.table(&written_name(name)) {
                self.columns.extend(table.columns.iter().map(|column| column.name.clone()));
            }
            ControlFlow::<()>::Continue(())
        });
        let names = self.query(query)?;
        if self.profile == Profile::Sse && !ties {
            syntax::default_limit(query);
        }
        if !self.types.is_empty() {
            inference::erase_types(query);
        }
        limit_depth(query, MAX_SYNTAX_DEPTH)?;
        unique_names::number_subqueries(query);
        unique_names::number_ambiguous_operators(query);
        Ok(names)
    }

    /// Accounts for one operator over the relations so far and one more, of height `other`.
    fn stack_relation(&mut self, other: usize) -> Result<()> {
        self.height = self.height.max(other) + 1;
        if self.height > MAX_RELATION_DEPTH {
            return Err(too_deep("joins, subqueries and WITH queries are", MAX_RELATION_DEPTH));
        }
        self.grow(RELATION_SIZE)
    }

    fn grow(&mut self, nodes: usize) -> Result<()> {
        checkpoint();
        self.size += nodes;
        if self.size > MAX_EXPANDED_SIZE {
            return Err(too_large(format_args!(
                "{MAX_EXPANDED_SIZE} expressions, where a table or subquery counts as {RELATION_SIZE}"
            )));
        }
        Ok(())
    }

    /// The table with this name, remembered as one of the query's.
    fn table(&mut self, name: &ObjectName) -> Result<Arc<TableInfo>> {
        let written = written_name(name);
        let place = name.span().start;
        let table = find_table(self.catalog, &written).map_err(|e| e.at(place.line, place.column))?;
        if !self.tables.iter().any(|t| t.name == table.name) {
            self.tables.push(table.clone());
            let schema = self.catalog.schema(&table.name);
            for column in table.columns.iter().filter(|column| schema.is_some_and(|s| s.is_date(&column.name))) {
                self.date_columns.entry(table.name.clone()).or_default().push(column.name.clone());
            }
        }
        Ok(table)
    }
}

fn written_name(name: &ObjectName) -> String {
    let parts: Vec<&str> = name.0.iter().filter_map(ObjectNamePart::as_ident).map(|i| i.value.as_str()).collect();
    parts.join(".")
}

/// An identifier for SQL that this pass writes.
fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(crate) fn name_of(ident: Ident) -> ObjectName {
    ObjectName(vec![ObjectNamePart::Identifier(ident)])
}
