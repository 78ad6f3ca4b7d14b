//! Builds, combines and reads sketches. A sketch argument is BYTES, or the Base64 that a RAW aggregate returns.

use super::define::{Function, RowFn, Site, row_kernel};
use crate::aggregate::rows::integer_param;
use crate::aggregate::sketch::id_set::IdSet;
use crate::aggregate::sketch::registers::{Kind, Registers};
use crate::aggregate::sketch::theta::{SetOperation, Theta};
use crate::aggregate::sketch::tuple::Mode;
use crate::aggregate::sketch::{Item, MAX_LG_SIZE, cpc, invalid, lg_entries, rounded, theta, tuple};
use crate::cast::{double_text, shown};
use crate::error::{Error, Result};
use crate::function::{Kernel, Registry};
use crate::row::{Row, bytes, string};
use crate::scalar::Scalar;
use crate::types::Type;
use base64::prelude::{BASE64_STANDARD, Engine};
use datasketches::cpc::{CpcSketch, CpcUnion};
use datasketches::tuple::{TupleANotB, TupleIntersection, TupleSketchBuilder};
use std::borrow::Cow;
use std::sync::Arc;

const ONE: &str = "BYTES|STRING";
const TWO: &str = "BYTES|STRING, BYTES|STRING";
const MANY: &str = "BYTES|STRING, BYTES|STRING...";

pub(super) fn register(registry: &mut Registry) {
    let mut add = |f: Function| registry.add_scalar(Arc::new(f));
    let sketch = |name, takes, f: RowFn| Function::per_row(name, takes, Type::BYTES, f);
    // NULL gives an empty sketch.
    let of_value = |name, f: RowFn| sketch(name, "SINGLE[, INT]", f).sees_nulls();
    add(of_value("tothetasketch", to_theta));
    add(of_value("tocpcsketch", to_cpc));
    add(of_value("tohll", |r| to_registers(r, "tohll", Kind::Hll, 8)));
    add(of_value("toull", |r| to_registers(r, "toull", Kind::Ultra, 12)));
    add(sketch("tointegersumtuplesketch", "SINGLE, INT[, INT]", to_tuple).sees_nulls());
    add(sketch("fromull", ONE, |r| {
        let registers = serialized(r, 0)?;
        let stored = [&[registers.len().trailing_zeros() as u8], &*registers].concat();
        Registers::read(Kind::Ultra, &stored).map(|_| bytes(&stored))
    }));
    add(sketch("thetasketchunion", MANY, |r| combine_theta(r, SetOperation::Union)));
    add(sketch("thetasketchintersect", MANY, |r| combine_theta(r, SetOperation::Intersection)));
    add(sketch("thetasketchdiff", TWO, |r| combine_theta(r, SetOperation::Difference)));
    add(sketch("cpcsketchunion", MANY, |r| {
        let mut union = CpcUnion::new(cpc::DEFAULT_LG_K).map_err(invalid)?;
        (0..r.width()).try_for_each(|at| union.update(&cpc::read(&serialized(r, at)?)?).map_err(invalid))?;
        Ok(bytes(&union.to_sketch().serialize()))
    }));
    let union = |name, f: RowFn| {
        sketch(name, TWO, f).overload(|site| site.args.len() == 3, sketch(name, "INT, BYTES|STRING, BYTES|STRING", f))
    };
    add(union("intsumtuplesketchunion", |r| unite_tuples(r, Mode::Sum)));
    add(union("intmintuplesketchunion", |r| unite_tuples(r, Mode::Min)));
    add(union("intmaxtuplesketchunion", |r| unite_tuples(r, Mode::Max)));
    add(sketch("intsumtuplesketchintersect", TWO, |r| intersect_tuples(r, Mode::Sum)));
    add(sketch("intmintuplesketchintersect", TWO, |r| intersect_tuples(r, Mode::Min)));
    add(sketch("intmaxtuplesketchintersect", TWO, |r| intersect_tuples(r, Mode::Max)));
    add(sketch("intsumtuplesketchdiff", TWO, |r| {
        Ok(bytes(&TupleANotB::default().compute(&tuples(r, 0)?, &tuples(r, 1)?, true).map_err(invalid)?.serialize()))
    }));
    let estimate = |name, f: RowFn| Function::per_row(name, ONE, Type::LONG, f);
    add(estimate("getthetasketchestimate", |r| Ok(rounded(theta::read(&serialized(r, 0)?)?.estimate()))));
    add(estimate("getcpcsketchestimate", |r| Ok(rounded(cpc::read(&serialized(r, 0)?)?.estimate()))));
    add(estimate("getinttuplesketchestimate", |r| Ok(rounded(tuples(r, 0)?.estimate()))));
    add(Function::per_row("thetasketchtostring", ONE, Type::STRING, |r| {
        let sketch = theta::read(&serialized(r, 0)?)?;
        let (estimate, theta) = (double_text(sketch.estimate()), double_text(sketch.theta()));
        Ok(string(&format!("estimate {estimate}, theta {theta}, entries {}", sketch.num_retained())))
    }));
    add(Function::per_row("cpcsketchtostring", ONE, Type::STRING, |r| {
        let sketch = cpc::read(&serialized(r, 0)?)?;
        Ok(string(&format!("estimate {}, lgK {}", double_text(sketch.estimate()), sketch.lg_k())))
    }));
    add(Function::new("inidset", "SINGLE, STRING", Type::BOOLEAN, in_id_set));
}

fn decode(text: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD.decode(text).map_err(|_| Error::evaluation(format!("'{}' is not Base64", shown(text))))
}

fn serialized<'a>(row: &Row<'a>, at: usize) -> Result<Cow<'a, [u8]>> {
    Ok(if row.types[at] == Type::BYTES { row.bytes(at).into() } else { decode(row.text(at))?.into() })
}

fn size(row: &Row, at: usize, default: i64) -> Scalar {
    Scalar::Long(row.long_or(at, default))
}

fn to_theta(row: &Row) -> Result<Scalar> {
    let mut sketch = Theta::new(lg_entries("tothetasketch", &size(row, 1, 1 << theta::DEFAULT_LG_K))?, 1.0)?;
    sketch.add(row)?;
    Ok(bytes(&sketch.compact()?.serialize()))
}

fn to_cpc(row: &Row) -> Result<Scalar> {
    let lg_k = integer_param("tocpcsketch", &size(row, 1, cpc::DEFAULT_LG_K.into()), 4..=MAX_LG_SIZE.into())?;
    let mut sketch = CpcSketch::new(lg_k as u8).map_err(invalid)?;
    if let Some(item) = Item::counted(row, 0)? {
        sketch.update(item);
    }
    Ok(bytes(&sketch.serialize()))
}

fn to_registers(row: &Row, name: &str, kind: Kind, default: i64) -> Result<Scalar> {
    let mut sketch = Registers::new(kind, kind.precision(name, &size(row, 1, default))?)?;
    if row.has(0) {
        sketch.offer(kind.hash(&Item::of(row, 0)?)?);
    }
    Ok(bytes(&sketch.serialize(0)))
}

fn to_tuple(row: &Row) -> Result<Scalar> {
    let lg_k =
        integer_param("tointegersumtuplesketch", &size(row, 2, tuple::DEFAULT_LG_K.into()), 4..=MAX_LG_SIZE.into())?;
    let mut sketch = TupleSketchBuilder::default()
        .lg_k(lg_k.max(5) as u8)
        .build_with(|| Mode::Sum.create(), |summary, value| Mode::Sum.update(summary, value))
        .map_err(invalid)?;
    if let Some(key) = Item::counted(row, 0)?.filter(|_| row.has(1)) {
        sketch.update(key, row.long(1) as i32);
    }
    Ok(bytes(&sketch.compact(true).serialize()))
}

fn combine_theta(row: &Row, operation: SetOperation) -> Result<Scalar> {
    let operands = (0..row.width()).map(|at| theta::read(&serialized(row, at)?)).collect::<Result<Vec<_>>>()?;
    Ok(bytes(&operation.apply(&operands, theta::DEFAULT_LG_K)?.serialize()))
}

fn tuples(row: &Row, at: usize) -> Result<tuple::Sketch> {
    tuple::read(&serialized(row, at)?)
}

fn unite_tuples(row: &Row, mode: Mode) -> Result<Scalar> {
    let lg_k =
        if row.width() == 3 { lg_entries("a union of tuple sketches", &row.scalar(0)?)? } else { tuple::DEFAULT_LG_K };
    let mut union = tuple::union(mode, lg_k)?;
    (row.width() - 2..row.width()).try_for_each(|at| union.update(&tuples(row, at)?).map_err(invalid))?;
    Ok(bytes(&tuple::check_sums(&union.to_sketch(true))?.serialize()))
}

fn intersect_tuples(row: &Row, mode: Mode) -> Result<Scalar> {
    let mut intersection = TupleIntersection::new(mode.combiner());
    (0..2).try_for_each(|at| intersection.update(&tuples(row, at)?).map_err(invalid))?;
    intersection
        .to_sketch(true)
        .map_or(Ok(crate::row::NULL), |sketch| Ok(bytes(&tuple::check_sums(&sketch)?.serialize())))
}

fn in_id_set(site: &Site) -> Result<Arc<dyn Kernel>> {
    let literal = site.text(1).map(|text| IdSet::read(&decode(text)?)).transpose()?;
    row_kernel(
        site,
        Type::BOOLEAN,
        true,
        Box::new(move |row| {
            let item = Item::of(row, 0)?;
            match &literal {
                Some(set) => set.contains(&item),
                None => IdSet::read(&decode(row.text(1))?)?.contains(&item),
            }
            .map(Scalar::Boolean)
        }),
    )
}
