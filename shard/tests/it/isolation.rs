//! One query must not end the node, nor hold the thread that submits it.

use crate::consuming::group_by;
use crate::model::{answered, expected};
use crate::plans::{aggregate, call};
use crate::table::{Table, string};
use arrow_array::{ArrayRef, BooleanArray, Float64Array};
use shard::{
    Executor, LeafAnswer, LeafRequest, Residency, SegmentHandle, SegmentKey, ShardOptions, Shards, TableSnapshot,
};
use shard_plan::{Accumulator, Aggregate, AggregateSignature, Datum, Kernel, ScalarFn, Signature, limits};
use shard_plan::{AggregateCall, Expr, LeafPlan, Output, Result, Scalar, Type};
use std::sync::Arc;
use std::time::Duration;

const ROWS: usize = 2000;

#[derive(Debug)]
struct Panics;

impl Aggregate for Panics {
    fn name(&self) -> &'static str {
        "panics"
    }

    fn resolve(&self, args: &[Type], params: &[Scalar]) -> Result<AggregateSignature> {
        crate::registry().aggregate("count").unwrap().resolve(args, params)
    }

    fn accumulator(&self, _: &[Type], _: &[Scalar], _: Type) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Panics))
    }
}

impl Accumulator for Panics {
    fn resize(&mut self, _: usize) {}

    fn update(&mut self, _: &[ArrayRef], _: &[u32], _: Option<&BooleanArray>) -> Result<()> {
        panic!("on purpose")
    }

    fn merge(&mut self, _: &[ArrayRef], _: &[u32]) -> Result<()> {
        panic!("on purpose")
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        panic!("on purpose")
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        panic!("on purpose")
    }

    fn size(&self) -> usize {
        0
    }

    fn as_any_mut(&mut self) -> &mut dyn std::any::Any {
        self
    }
}

/// `abs`, with the binding cost of a large regular expression.
#[derive(Debug)]
struct SlowToBind;

impl ScalarFn for SlowToBind {
    fn name(&self) -> &'static str {
        "slowtobind"
    }

    fn resolve(&self, args: &[Type], constants: &[Option<Scalar>]) -> Result<Signature> {
        crate::registry().scalar("abs").unwrap().resolve(args, constants)
    }

    fn bind(&self, args: &[Type], constants: &[Option<Scalar>]) -> Result<Arc<dyn Kernel>> {
        limits::reserve(40 << 20)?;
        assert_eq!(std::thread::current().name(), Some("slow-scan"));
        crate::registry().scalar("abs").unwrap().bind(args, constants)
    }
}

/// 1 on the thread of a slow scan, and 0 elsewhere.
#[derive(Debug)]
struct IsOffloaded;

impl ScalarFn for IsOffloaded {
    fn name(&self) -> &'static str {
        "isoffloaded"
    }

    fn resolve(&self, args: &[Type], constants: &[Option<Scalar>]) -> Result<Signature> {
        SlowToBind.resolve(args, constants)
    }

    fn bind(&self, _: &[Type], _: &[Option<Scalar>]) -> Result<Arc<dyn Kernel>> {
        Ok(Arc::new(IsOffloaded))
    }
}

impl Kernel for IsOffloaded {
    fn call(&self, _: &[Datum], rows: usize) -> Result<ArrayRef> {
        let is_offloaded = std::thread::current().name() == Some("slow-scan");
        Ok(Arc::new(Float64Array::from_value(is_offloaded.into(), rows)))
    }
}

/// Lets `check` run plans on a shard, and then beginning on the submitting thread.
fn each_way(table: &Table, check: impl Fn(&dyn Fn(&LeafPlan) -> shard::Result<LeafAnswer>)) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("t.seg");
    table.write(0..table.rows, 512, "t", &path);
    for caller_time in [Duration::ZERO, Duration::from_secs(1)] {
        let mut registry = Arc::into_inner(crate::registry()).unwrap();
        registry.add_aggregate(Arc::new(Panics));
        registry.add_scalar(Arc::new(SlowToBind));
        registry.add_scalar(Arc::new(IsOffloaded));
        let options = ShardOptions { shards: 1, executor: Executor::Threads, caller_time, ..ShardOptions::default() };
        let shards = Shards::start(options, Arc::new(registry)).unwrap();
        let key = SegmentKey { table_incarnation: 1, ordinal: 0, generation: 1 };
        let snapshot = TableSnapshot::new(vec![SegmentHandle::open(&path, key, Residency::Resident, &shards).unwrap()]);
        check(&|plan| shards.run_blocking(LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone())));
    }
}

fn plan(table: &Table, call: AggregateCall) -> LeafPlan {
    LeafPlan {
        table: "t".into(),
        columns: table.references(true),
        filter: None,
        output: Output::Groups { keys: vec![], aggregates: vec![call], limit: None },
        options: Default::default(),
        made: Default::default(),
    }
}

fn doubles(table: &Table) -> Expr {
    let index = table.column("i");
    let column = Expr::Column { index: index as u32, ty: table.columns[index].ty };
    Expr::Cast { expr: column.into(), to: Type::DOUBLE, lenient: false }
}

#[test]
fn a_panic_fails_only_its_query() {
    let table = Table::random(3, ROWS);
    let count = aggregate("count", vec![doubles(&table)], None);
    let good = plan(&table, count.clone());
    let bad = plan(&table, AggregateCall { function: "panics".into(), version: 1, ..count });
    each_way(&table, |run| {
        let error = run(&bad).unwrap_err();
        assert!(error.to_string().contains("panicked"), "{error}");
        assert_eq!(answered(&good, &run(&good).unwrap()), expected(&table, &good, &[]));
    });
}

#[test]
fn a_plan_that_is_slow_to_bind_is_bound_on_its_own_thread() {
    let table = Table::random(4, ROWS);
    let max = |argument| plan(&table, aggregate("max", vec![argument], None));
    let plain = max(call("abs", vec![doubles(&table)]));
    let slow = Expr::Call { function: "slowtobind".into(), version: 1, args: vec![doubles(&table)], ty: Type::DOUBLE };
    each_way(&table, |run| {
        assert_eq!(answered(&plain, &run(&max(slow.clone())).unwrap()), expected(&table, &plain, &[]));
    });
}

#[test]
fn a_large_set_of_strings_leaves_its_shard() {
    let mut table = Table::random(5, 30_000);
    let column = table.column("t");
    table.columns[column].values = (0..table.rows).map(|row| string(&format!("{row:0200}"))).collect();
    let reference = |name: &str, ty| Expr::Column { index: table.column(name) as u32, ty };
    let args = vec![reference("d", Type::DOUBLE)];
    let thread = Expr::Call { function: "isoffloaded".into(), version: 1, args, ty: Type::DOUBLE };
    each_way(&table, |run| {
        let aggregates = vec![
            aggregate("max", vec![thread.clone()], None),
            aggregate("distinctcount", vec![reference("t", Type::STRING)], None),
        ];
        let plan = group_by(table.references(true), vec![], aggregates);
        let rows = answered(&plan, &run(&plan).unwrap());
        assert!(rows[0].starts_with(" # 1.0 # ") && rows[0].ends_with("(30000)"), "{rows:?}");
    });
}
