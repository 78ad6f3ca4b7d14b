//! The ST_ functions. An empty BYTES value, the default of its type, counts as NULL.

use super::define::{Function, Site, coerce, kernel};
use crate::error::{Error, Result};
use crate::eval::value::{Binaries, Bools, Doubles, Strings};
use crate::function::{Datum, Kernel, Registry, Signature};
use crate::geometry::Shape;
use crate::{Type, limits};
use arrow_array::{Array, ArrayRef, BinaryArray, Float64Array, Int32Array, StringArray};
use segfmt::value::normalize_f64;
use std::borrow::Cow;
use std::sync::Arc;

type Bound = Result<Arc<dyn Kernel>>;

pub(super) fn register(registry: &mut Registry) {
    let to_bytes = |site: &Site| takes_bytes(site, 1, Type::BYTES);
    let to_string = |site: &Site| takes_bytes(site, 1, Type::STRING);
    let relation = |site: &Site| takes_bytes(site, 2, Type::INT);
    let functions = [
        Function::typed("stpoint", point_signature, |_| kernel(point)),
        Function::new("stpolygon", "STRING", Type::BYTES, |_| from_string(polygon, false)),
        Function::new("stgeomfromtext", "STRING", Type::BYTES, |_| from_string(Shape::from_wkt, false)),
        Function::new("stgeogfromtext", "STRING", Type::BYTES, |_| from_string(Shape::from_wkt, true)),
        Function::new("stgeomfromgeojson", "STRING", Type::BYTES, |_| from_string(Shape::from_geojson, false)),
        Function::new("stgeogfromgeojson", "STRING", Type::BYTES, |_| from_string(Shape::from_geojson, true)),
        Function::typed("stgeomfromwkb", to_bytes, |_| from_bytes(Shape::from_wkb, false)),
        Function::typed("stgeogfromwkb", to_bytes, |_| from_bytes(Shape::from_wkb, true)),
        Function::typed("togeometry", to_bytes, |_| from_bytes(convert, false)),
        Function::typed("tosphericalgeography", to_bytes, |_| from_bytes(convert, true)),
        Function::typed("stasbinary", to_bytes, |_| unary::<BinaryArray, _>(Shape::to_wkb)),
        Function::typed("stastext", to_string, |_| unary::<StringArray, _>(Shape::to_wkt)),
        Function::typed("stasgeojson", to_string, |_| unary::<StringArray, _>(Shape::to_geojson)),
        Function::typed("stgeometrytype", to_string, |_| unary::<StringArray, _>(Shape::type_name)),
        Function::typed(
            "starea",
            |site| takes_bytes(site, 1, Type::DOUBLE),
            |_| unary::<Float64Array, _>(|shape| normalize_f64(shape.area())),
        ),
        Function::typed(
            "stdistance",
            |site| takes_bytes(site, 2, Type::DOUBLE),
            |_| binary::<Float64Array, _>(|a, b| a.distance(b).map(normalize_f64)),
        ),
        Function::typed("stcontains", relation, |_| binary::<Int32Array, _>(|a, b| a.contains(b).map(i32::from))),
        Function::typed("stwithin", relation, |_| binary::<Int32Array, _>(|a, b| b.contains(a).map(i32::from))),
        Function::typed("stequals", relation, |_| binary::<Int32Array, _>(|a, b| a.equals(b).map(i32::from))),
    ];
    functions.into_iter().for_each(|function| registry.add_scalar(Arc::new(function)));
}

/// A string stands for its bytes in hexadecimal.
fn takes_bytes(site: &Site, count: usize, result: Type) -> Result<Signature> {
    if site.args.len() != count || site.args.iter().any(|ty| !matches!(*ty, Type::BYTES | Type::STRING)) {
        return Err(site.mismatch(&vec!["BYTES"; count].join(", ")));
    }
    Ok(Signature { args: vec![Type::BYTES; count], result })
}

/// Coordinates may be strings, as the fields of a CSV file are.
fn point_signature(site: &Site) -> Result<Signature> {
    let count = coerce(site, "SINGLE, SINGLE[, SINGLE]").map_err(|_| site.mismatch("DOUBLE, DOUBLE[, BOOLEAN]"))?.len();
    Ok(Signature { args: [Type::DOUBLE, Type::DOUBLE, Type::BOOLEAN][..count].to_vec(), result: Type::BYTES })
}

fn point(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let (x, y, flags) = (Doubles::of(&args[0])?, Doubles::of(&args[1])?, args.get(2).map(Bools::of).transpose()?);
    collect_rows::<BinaryArray, _>(rows, |row| {
        let geography = flags.as_ref().map_or(Some(false), |flags| flags.get(row))?;
        Some(Ok(Shape::point(x.get(row)?, y.get(row)?, geography).encode()))
    })
}

fn polygon(text: &str, geography: bool) -> Result<Shape> {
    let shape = Shape::from_wkt(text, geography)?;
    match shape.type_name() {
        "Polygon" => Ok(shape),
        other => Err(Error::evaluation(format!("expected a Polygon, got a {other}"))),
    }
}

fn convert(bytes: &[u8], geography: bool) -> Result<Shape> {
    Ok(Shape { geography, ..Shape::decode(bytes)? })
}

/// A column with the result of `value` in each row, where `None` is NULL.
pub(super) fn collect_rows<A, T>(rows: usize, value: impl FnMut(usize) -> Option<Result<T>>) -> Result<ArrayRef>
where
    A: Array + FromIterator<Option<T>> + 'static,
{
    let values: Vec<Option<T>> = (0..rows).map(value).map(Option::transpose).collect::<Result<_>>()?;
    Ok(Arc::new(A::from_iter(values)))
}

/// A geometry argument. A constant is decoded once.
pub(super) struct Shapes {
    values: Binaries,
    constant: Option<Shape>,
}

impl Shapes {
    pub fn of(argument: &Datum) -> Result<Shapes> {
        let mut shapes = Shapes { values: Binaries::of(argument)?, constant: None };
        if shapes.values.is_constant() {
            shapes.constant = shapes.get(0).transpose()?.map(Cow::into_owned);
        }
        Ok(shapes)
    }

    pub fn get(&self, row: usize) -> Option<Result<Cow<'_, Shape>>> {
        if let Some(shape) = &self.constant {
            return Some(Ok(Cow::Borrowed(shape)));
        }
        let bytes = self.values.get(row).filter(|bytes| !bytes.is_empty())?;
        Some(limits::reserve(8 * bytes.len()).and_then(|()| Shape::decode(bytes)).map(Cow::Owned))
    }
}

fn from_string(parse: fn(&str, bool) -> Result<Shape>, geography: bool) -> Bound {
    kernel(move |args, rows| {
        let values = Strings::of(&args[0])?;
        collect_rows::<BinaryArray, _>(rows, |row| Some(parse(values.get(row)?, geography).map(|shape| shape.encode())))
    })
}

fn from_bytes(parse: fn(&[u8], bool) -> Result<Shape>, geography: bool) -> Bound {
    kernel(move |args, rows| {
        let values = Binaries::of(&args[0])?;
        collect_rows::<BinaryArray, _>(rows, |row| {
            Some(parse(values.get(row).filter(|bytes| !bytes.is_empty())?, geography).map(|shape| shape.encode()))
        })
    })
}

fn unary<A: Array + FromIterator<Option<T>> + 'static, T: 'static>(function: fn(&Shape) -> T) -> Bound {
    kernel(move |args, rows| {
        let shapes = Shapes::of(&args[0])?;
        collect_rows::<A, T>(rows, |row| Some(shapes.get(row)?.map(|shape| function(&shape))))
    })
}

fn binary<A: Array + FromIterator<Option<T>> + 'static, T: 'static>(
    function: fn(&Shape, &Shape) -> Result<T>,
) -> Bound {
    kernel(move |args, rows| {
        let (left, right) = (Shapes::of(&args[0])?, Shapes::of(&args[1])?);
        collect_rows::<A, T>(rows, |row| left.get(row).zip(right.get(row)).map(|(a, b)| function(&*a?, &*b?)))
    })
}
