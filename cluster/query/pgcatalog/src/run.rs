//! Runs a bound query, row by row and by the letter of SQL: subqueries and lateral joins may stand anywhere. What is equal to a
//! column of a table is looked up in an index that the first use makes.

use crate::Stop;
use crate::error::{Error, Result};
use crate::limits::{SLOT_BYTES, reserve, reserve_rows};
use crate::plan::{Body, Direction, Distinct, Join, Node, Plan, Select, SetOp, Source, Step};
use crate::tables::Tables;
use crate::value::Value;
use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

pub type Row = Vec<Value>;
type Index = HashMap<String, Vec<usize>>;

/// Values that one part of a query may hold at once: 24 bytes each, with texts shared.
const VALUES_MAX: usize = 12_000_000;
/// Deepest nesting of arrays and records in a result. Each round of a recursive query can add a level.
const VALUE_DEPTH_MAX: usize = 400;

pub struct Run<'a> {
    pub tables: &'a Tables<'a>,
    stop: Stop<'a>,
    steps: Cell<usize>,
    indexes: RefCell<HashMap<(usize, usize), Rc<Index>>>,
    ctes: RefCell<HashMap<usize, Rc<Vec<Row>>>>,
    /// Answers of parts that read nothing of the queries around them.
    known: RefCell<HashMap<usize, Rc<Vec<Row>>>>,
}

/// The row of a query, and those of the queries around it.
#[derive(Clone, Copy)]
pub struct Scope<'r> {
    pub row: &'r [Value],
    pub outer: Option<&'r Scope<'r>>,
}

impl<'a> Run<'a> {
    pub fn new(tables: &'a Tables<'a>, stop: Stop<'a>) -> Run<'a> {
        Run {
            tables,
            stop,
            steps: Cell::new(0),
            indexes: RefCell::default(),
            ctes: RefCell::default(),
            known: RefCell::default(),
        }
    }

    /// Called for each row that is looked at.
    fn step(&self) -> Result<()> {
        let steps = self.steps.get() + 1;
        self.steps.set(steps);
        if steps.is_multiple_of(1024) { (self.stop)() } else { Ok(()) }
    }

    fn check_depth(&self, values: &[Value], depth: usize) -> Result<()> {
        if depth > VALUE_DEPTH_MAX {
            return Err(Error::new("54001", format!("arrays or records are nested more than {VALUE_DEPTH_MAX} deep")));
        }
        for value in values {
            if let Value::Array(inner) | Value::Record(inner) = value {
                self.step()?;
                self.check_depth(inner, depth + 1)?;
            }
        }
        Ok(())
    }

    fn keep(&self, rows: &mut Vec<Row>, row: Row) -> Result<()> {
        if rows.len() * row.len() >= VALUES_MAX {
            let message = format!("the query over the catalog needs more than {VALUES_MAX} values at once");
            return Err(Error::new("53200", message));
        }
        reserve(size_of::<Row>() + row.len() * SLOT_BYTES)?;
        rows.push(row);
        Ok(())
    }

    pub fn plan(&self, plan: &Plan, outer: Option<&Scope<'_>>) -> Result<Rc<Vec<Row>>> {
        reserve(SLOT_BYTES)?;
        if !plan.correlated
            && let Some(rows) = self.known.borrow().get(&plan.id)
        {
            return Ok(rows.clone());
        }
        for cte in &plan.ctes {
            let rows = match (&cte.plan.body, cte.recursive) {
                (Body::Set { left, right, all, .. }, true) => self.recursive(cte.id, left, right, *all, outer)?,
                _ => self.plan(&cte.plan, outer)?,
            };
            self.ctes.borrow_mut().insert(cte.id, rows);
        }
        let mut rows = match &plan.body {
            Body::Select(select) => self.select(select, plan, outer)?,
            Body::Set { left, right, op, all, keys } => {
                let (left, right) = (self.plan(left, outer)?, self.plan(right, outer)?);
                self.keyed(set(&left, &right, *op, *all)?, keys, outer)?
            }
            Body::Values { rows, keys } => {
                let scope = Scope { row: &[], outer };
                let rows = rows.iter().map(|row| self.all(row, &scope)).collect::<Result<Vec<_>>>()?;
                self.keyed(rows, keys, outer)?
            }
        };
        let shown = plan.columns.len();
        if !plan.order.is_empty() {
            reserve_rows(&rows)?;
            rows.sort_by(|a, b| ordered(&a[shown..], &b[shown..], &plan.order));
        }
        let scope = Scope { row: &[], outer };
        let count = |node: &Option<Node>| match node {
            None => Ok(None),
            Some(node) => match self.eval(node, &scope)? {
                Value::Null => Ok(None),
                value => usize::try_from(value.int()?)
                    .map(Some)
                    .map_err(|_| Error::new("2201W", "LIMIT and OFFSET must not be negative")),
            },
        };
        let (offset, limit) = (count(&plan.offset)?.unwrap_or(0), count(&plan.limit)?.unwrap_or(usize::MAX));
        let mut rows: Vec<Row> = rows.into_iter().skip(offset).take(limit).collect();
        rows.iter_mut().for_each(|row| row.truncate(shown));
        rows.iter().try_for_each(|row| self.check_depth(row, 0))?;
        let rows = Rc::new(rows);
        if !plan.correlated {
            self.known.borrow_mut().insert(plan.id, rows.clone());
        }
        Ok(rows)
    }

    fn keyed(&self, mut rows: Vec<Row>, keys: &[Node], outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
        for row in &mut rows {
            self.step()?;
            let values = self.all(keys, &Scope { row, outer })?;
            row.extend(values);
        }
        Ok(rows)
    }

    fn recursive(
        &self,
        id: usize,
        left: &Plan,
        right: &Plan,
        all: bool,
        outer: Option<&Scope<'_>>,
    ) -> Result<Rc<Vec<Row>>> {
        let mut found: Vec<Row> = set(&self.plan(left, outer)?, &[], SetOp::Union, all)?;
        let mut newest = set(&found, &[], SetOp::Union, true)?;
        while !newest.is_empty() {
            self.ctes.borrow_mut().insert(id, Rc::new(newest));
            let next = self.plan(right, outer)?;
            newest = if all { set(&next, &[], SetOp::Union, true)? } else { set(&next, &found, SetOp::Except, false)? };
            for row in &newest {
                self.keep(&mut found, row.clone())?;
            }
            (self.stop)()?;
        }
        Ok(Rc::new(found))
    }

    fn select(&self, select: &Select, plan: &Plan, outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
        let mut rows = self.from(&select.from, vec![Vec::new()], outer)?;
        if !select.filter.is_empty() {
            rows = self.filtered(rows, &select.filter, outer)?;
        }
        if let Some(group) = &select.group {
            rows = self.grouped(rows, group, select, outer)?;
        } else if !select.extras.is_empty() {
            reserve(rows.len() * select.extras.len() * SLOT_BYTES)?;
            rows.iter_mut().for_each(|row| row.resize(select.width + select.extras.len(), Value::Null));
        }
        if let Some(having) = &select.having {
            rows = self.filtered(rows, std::slice::from_ref(having), outer)?;
        }
        if !select.extras.is_empty() {
            rows = self.windows_and_sets(rows, select, outer)?;
        }
        let mut made = Vec::with_capacity(rows.len());
        let mut seen = BTreeMap::new();
        let mut by = Vec::new();
        for row in rows {
            self.step()?;
            let scope = Scope { row: &row, outer };
            let values = self.all(&select.project, &scope)?;
            match &select.distinct {
                Some(Distinct::Rows) if seen.insert(Key(values.clone()), ()).is_some() => continue,
                Some(Distinct::On(keys)) => by.push((self.all(keys, &scope)?, values)),
                _ => self.keep(&mut made, values)?,
            }
        }
        // Of equal rows the first one in the query's order stays.
        let shown = plan.columns.len();
        reserve_rows(by.iter().flat_map(|(keys, values)| [keys, values]))?;
        by.sort_by(|(_, a), (_, b)| ordered(&a[shown..], &b[shown..], &plan.order));
        for (keys, values) in by {
            if seen.insert(Key(keys), ()).is_none() {
                self.keep(&mut made, values)?;
            }
        }
        Ok(made)
    }

    fn filtered(&self, rows: Vec<Row>, conditions: &[Node], outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
        let mut left = Vec::new();
        for row in rows {
            self.step()?;
            if self.hold(conditions, &Scope { row: &row, outer })? {
                left.push(row);
            }
        }
        Ok(left)
    }

    fn grouped(&self, rows: Vec<Row>, group: &[Node], select: &Select, outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
        let mut groups: BTreeMap<Key, Vec<Row>> = BTreeMap::new();
        if group.is_empty() {
            groups.insert(Key(Vec::new()), Vec::new());
        }
        for row in rows {
            self.step()?;
            let key = Key(self.all(group, &Scope { row: &row, outer })?);
            groups.entry(key).or_default().push(row);
        }
        let mut made = Vec::with_capacity(groups.len());
        for rows in groups.into_values() {
            let values = select.extras.iter().map(|extra| crate::aggregate::aggregate(self, extra, &rows, outer));
            let values = values.collect::<Result<Vec<_>>>()?;
            let mut row = rows.into_iter().next().unwrap_or_else(|| vec![Value::Null; select.width]);
            row.extend(values);
            self.keep(&mut made, row)?;
        }
        Ok(made)
    }

    fn windows_and_sets(&self, rows: Vec<Row>, select: &Select, outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
        let rows = crate::aggregate::row_numbers(self, rows, select, outer)?;
        let sets = crate::aggregate::sets(select);
        if sets.is_empty() {
            return Ok(rows);
        }
        let mut made = Vec::new();
        for row in rows {
            let scope = Scope { row: &row, outer };
            let values =
                sets.iter().map(|(_, node)| self.eval(node, &scope)?.elements()).collect::<Result<Vec<_>>>()?;
            for n in 0..values.iter().map(|values| values.len()).max().unwrap_or(0) {
                let mut row = row.clone();
                for ((at, _), values) in sets.iter().zip(&values) {
                    row[select.width + at] = values.get(n).cloned().unwrap_or(Value::Null);
                }
                self.keep(&mut made, row)?;
            }
        }
        Ok(made)
    }

    fn from(&self, steps: &[Step], mut rows: Vec<Row>, outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
        for step in steps {
            rows = self.join(step, rows, outer)?;
        }
        Ok(rows)
    }

    fn join(&self, step: &Step, left: Vec<Row>, outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
        let mut made = Vec::new();
        let mut met = Vec::new();
        for row in left {
            let scope = Scope { row: &row, outer };
            let right = self.source(&step.source, step, &scope)?;
            let found = match &step.lookup {
                None => None,
                Some((column, probe)) => Some(self.look_up(step, *column, &self.eval(probe, &scope)?)?),
            };
            let count = found.as_ref().map_or(right.len(), Vec::len);
            let (mut any, mut wide) = (false, row);
            met.resize(right.len().max(met.len()), false);
            for n in 0..count {
                self.step()?;
                let at = found.as_ref().map_or(n, |found| found[n]);
                wide.truncate(step.start);
                wide.extend_from_slice(&right[at]);
                if self.hold(&step.on, &Scope { row: &wide, outer })? {
                    (any, met[at]) = (true, true);
                    if self.hold(&step.after, &Scope { row: &wide, outer })? {
                        self.keep(&mut made, wide.clone())?;
                    }
                }
            }
            if !any && matches!(step.join, Join::Left | Join::Full) {
                wide.truncate(step.start);
                wide.resize(step.start + step.width, Value::Null);
                if self.hold(&step.after, &Scope { row: &wide, outer })? {
                    self.keep(&mut made, wide)?;
                }
            }
        }
        if matches!(step.join, Join::Right | Join::Full) {
            let scope = Scope { row: &[], outer };
            for (n, right) in self.source(&step.source, step, &scope)?.iter().enumerate() {
                if !met.get(n).copied().unwrap_or(false) {
                    let mut row = vec![Value::Null; step.start];
                    row.extend_from_slice(right);
                    self.keep(&mut made, row)?;
                }
            }
        }
        Ok(made)
    }

    fn source(&self, source: &Source, step: &Step, scope: &Scope<'_>) -> Result<Rc<Vec<Row>>> {
        Ok(match source {
            Source::Table(table) => self.tables.rows(*table),
            Source::Cte(id) => self.ctes.borrow().get(id).cloned().unwrap_or_default(),
            Source::Query(plan) => self.plan(plan, Some(scope))?,
            Source::Function(arrays, numbered) => {
                let arrays = arrays.iter().map(|array| self.eval(array, scope)?.elements());
                let arrays = arrays.collect::<Result<Vec<_>>>()?;
                let mut rows = Vec::new();
                for n in 0..arrays.iter().map(|array| array.len()).max().unwrap_or(0) {
                    let mut row: Row = Vec::with_capacity(step.width);
                    for array in &arrays {
                        match array.get(n) {
                            // A function of several columns.
                            Some(Value::Record(fields))
                                if arrays.len() == 1 && step.width > 1 + usize::from(*numbered) =>
                            {
                                row.extend(fields.iter().cloned());
                            }
                            value => row.push(value.cloned().unwrap_or(Value::Null)),
                        }
                    }
                    if *numbered {
                        row.push(Value::Int(n as i64 + 1));
                    }
                    row.resize(step.width, Value::Null);
                    self.keep(&mut rows, row)?;
                }
                Rc::new(rows)
            }
            Source::Nested(steps) => {
                // Its columns stand where they would without the brackets.
                let rows = self.from(steps, vec![vec![Value::Null; step.start]], scope.outer)?;
                Rc::new(rows.into_iter().map(|mut row| row.split_off(step.start)).collect())
            }
        })
    }

    fn look_up(&self, step: &Step, column: usize, value: &Value) -> Result<Vec<usize>> {
        let Source::Table(table) = step.source else { return Ok(Vec::new()) };
        if value.is_null() {
            return Ok(Vec::new());
        }
        let index = self.indexes.borrow().get(&(table, column)).cloned();
        let index = match index {
            Some(index) => index,
            None => {
                let mut index = Index::new();
                for (n, row) in self.tables.rows(table).iter().enumerate() {
                    if !row[column].is_null() {
                        index.entry(row[column].text()).or_default().push(n);
                    }
                }
                let index = Rc::new(index);
                self.indexes.borrow_mut().insert((table, column), index.clone());
                index
            }
        };
        Ok(index.get(&value.text()).cloned().unwrap_or_default())
    }

    fn hold(&self, conditions: &[Node], scope: &Scope<'_>) -> Result<bool> {
        for condition in conditions {
            if !self.eval(condition, scope)?.holds() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Values as a key of groups, in an order where NULL is equal to NULL.
pub struct Key(pub Vec<Value>);

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        let orders = self.0.iter().zip(&other.0).map(|(a, b)| a.order(b));
        orders.into_iter().find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Key {}

pub fn ordered(a: &[Value], b: &[Value], directions: &[Direction]) -> Ordering {
    for ((a, b), direction) in a.iter().zip(b).zip(directions) {
        let order = match (a.is_null(), b.is_null()) {
            (false, false) if direction.descending => b.order(a),
            (false, false) => a.order(b),
            (a, b) if direction.nulls_first => b.cmp(&a),
            (a, b) => a.cmp(&b),
        };
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

fn set(left: &[Row], right: &[Row], op: SetOp, all: bool) -> Result<Vec<Row>> {
    reserve_rows(left.iter().chain(right))?;
    if op == SetOp::Union && all {
        return Ok(left.iter().chain(right).cloned().collect());
    }
    let mut of_right: BTreeMap<Key, usize> = BTreeMap::new();
    if op != SetOp::Union {
        right.iter().for_each(|row| *of_right.entry(Key(row.clone())).or_default() += 1);
    }
    let more: &[Row] = if op == SetOp::Union { right } else { &[] };
    let mut seen = BTreeMap::new();
    let mut made = Vec::new();
    for row in left.iter().chain(more) {
        reserve_rows([row, row])?;
        let key = Key(row.clone());
        let other = match of_right.get_mut(&key) {
            Some(count) if !all => *count > 0,
            Some(count) if *count > 0 => {
                *count -= 1;
                true
            }
            _ => false,
        };
        let kept = op == SetOp::Union || other == (op == SetOp::Intersect);
        if kept && (all || seen.insert(key, ()).is_none()) {
            made.push(row.clone());
        }
    }
    Ok(made)
}
