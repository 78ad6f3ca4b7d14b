//! `system.nodes`, `system.shards`, `system.queries`, `system.functions`: who answers, and what runs now.

use super::rows::{Cell, Rows};
use super::{Definition, Known};
use crate::running::RunningQueries;
use shard_plan::Type;
use shard_plan::function::canonical_name;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

/// What a node says of itself.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    /// `Server_<host>_<port>` or the like.
    pub name: String,
    pub controller: String,
    pub broker: String,
    /// The doors beside HTTP, where they are open.
    pub postgres: Option<String>,
    pub flight: Option<String>,
    pub started_ms: i64,
    /// The hardware profile and what it found, on a line.
    pub machine: String,
    /// How the shards run.
    pub executor: String,
    pub memory_bytes: u64,
    /// What costs something on this machine and could be otherwise, a line each.
    pub notes: Vec<String>,
}

/// A node as its tables show it.
pub struct Node {
    pub facts: NodeFacts,
    pub running: Arc<RunningQueries>,
}

pub const TABLES: &[Definition] = &[
    (
        "system.nodes",
        &[
            ("name", Type::STRING),
            ("version", Type::STRING),
            ("controller", Type::STRING),
            ("broker", Type::STRING),
            ("postgres", Type::STRING),
            ("flight_sql", Type::STRING),
            ("started", Type::TIMESTAMP),
            ("machine", Type::STRING),
            ("executor", Type::STRING),
            ("shards", Type::LONG),
            ("memory_used_bytes", Type::LONG),
            ("memory_limit_bytes", Type::LONG),
            ("resident_bytes", Type::LONG),
            ("notes", Type::STRING),
        ],
        nodes,
    ),
    (
        "system.shards",
        &[
            ("shard", Type::LONG),
            ("busy_ms", Type::LONG),
            ("slices", Type::LONG),
            ("slow_slices", Type::LONG),
            ("longest_slice_us", Type::LONG),
            ("messages", Type::LONG),
            ("message_delay_us", Type::LONG),
            ("longest_message_delay_us", Type::LONG),
        ],
        shards,
    ),
    (
        "system.queries",
        &[
            ("id", Type::STRING),
            ("client_id", Type::STRING),
            ("running_ms", Type::LONG),
            ("sql", Type::STRING),
            ("user_name", Type::STRING),
        ],
        queries,
    ),
    (
        "system.functions",
        &[
            ("name", Type::STRING),
            ("kind", Type::STRING),
            ("alias_of", Type::STRING),
            ("syntax", Type::STRING),
            ("gives", Type::STRING),
            ("example", Type::STRING),
        ],
        functions,
    ),
];

fn nodes(known: &Known<'_>, rows: &mut Rows) {
    let facts = &known.node.facts;
    let resident = known.shards.resident_bytes();
    rows.push([
        facts.name.as_str().into(),
        env!("CARGO_PKG_VERSION").into(),
        facts.controller.as_str().into(),
        facts.broker.as_str().into(),
        facts.postgres.as_deref().into(),
        facts.flight.as_deref().into(),
        Cell::Time(facts.started_ms),
        facts.machine.as_str().into(),
        facts.executor.as_str().into(),
        known.shards.count().into(),
        // Segments are held outside of the heap.
        (shard::memory::process_bytes() + resident + known.shards.pool_bytes()).into(),
        facts.memory_bytes.into(),
        resident.into(),
        facts.notes.join("\n").as_str().into(),
    ]);
}

fn shards(known: &Known<'_>, rows: &mut Rows) {
    for reading in known.shards.metrics() {
        rows.push([
            reading.shard.into(),
            (reading.busy_nanos / 1_000_000).into(),
            reading.slices.into(),
            reading.overruns.into(),
            (reading.longest_slice_nanos / 1000).into(),
            reading.wakeups.into(),
            (reading.wakeup_nanos / 1000).into(),
            (reading.longest_wakeup_nanos / 1000).into(),
        ]);
    }
}

fn queries(known: &Known<'_>, rows: &mut Rows) {
    for query in known.node.running.list() {
        let user = known.node.running.user_of(query.id);
        let name = user.as_ref().map(|user| user.username.as_str());
        let is_own = user.as_ref().is_some_and(|user| known.view.account_id() == Some(user.account_id()));
        if known.view.is_restricted() && !is_own {
            continue;
        }
        rows.push([
            query.id.to_string().as_str().into(),
            query.client_id.as_deref().into(),
            query.running_ms.into(),
            query.sql.as_str().into(),
            name.into(),
        ]);
    }
}

fn functions(known: &Known<'_>, rows: &mut Rows) {
    let registry = known.shards.registry();
    let mut found: Vec<(&str, &str, &str)> = Vec::new();
    found.extend(registry.scalar_names().filter_map(|name| Some((name, "scalar", registry.scalar(name)?.name()))));
    found.extend(
        registry.aggregate_names().filter_map(|name| Some((name, "aggregate", registry.aggregate(name)?.name()))),
    );
    found.extend(cluster_sql::window_functions().map(|name| (name, "window", name)));
    found.retain(|(name, ..)| !shard_plan::scalar_functions::is_internal(name));
    found.sort_unstable();
    for (name, kind, canonical) in found {
        let page = REFERENCE.get(canonical_name(canonical).as_str());
        rows.push([
            name.into(),
            kind.into(),
            (name != canonical).then_some(canonical).into(),
            page.map(|page| page[0]).into(),
            page.map(|page| page[1]).into(),
            page.map(|page| page[2]).into(),
        ]);
    }
}

/// The page of all functions: syntax, meaning and example by canonical name.
static REFERENCE: LazyLock<HashMap<String, [&str; 3]>> = LazyLock::new(|| {
    let page = include_str!("../../../../docs/reference/functions.md")
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.strip_suffix(" |"));
    let entry = |line: &'static str| {
        let mut cells = line.split(" | ").map(|cell| cell.trim_matches('`'));
        let (syntax, gives, example) = (cells.next()?, cells.next()?, cells.next()?);
        Some((canonical_name(syntax.split('(').next()?), [syntax, gives, example]))
    };
    page.filter_map(entry).collect()
});
