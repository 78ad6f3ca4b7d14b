//! H3 cells and geohashes.

use super::define::{Function, Site, coerce, kernel};
use super::geospatial::{Shapes, collect_rows};
use crate::cast::shown;
use crate::error::{Error, Result};
use crate::eval::value::{Doubles, Ints, Longs, Strings};
use crate::function::{Datum, Kernel, Registry, Signature};
use crate::geometry::h3_cell;
use crate::{Type, limits};
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{ArrayRef, Float64Array, Int64Array, ListArray, StringArray};
use h3o::CellIndex;
use segfmt::DataType;
use std::sync::Arc;

const DISK_RADIUS_MAX: i32 = 500;

pub(super) fn register(registry: &mut Registry) {
    let functions = [
        Function::typed("geotoh3", cell_signature, |_| kernel(to_cell)),
        Function::new("griddistance", "LONG, LONG", Type::LONG, |_| kernel(grid_distance)),
        Function::new("griddisk", "LONG, INT", Type::multi(DataType::Long), |_| kernel(grid_disk)),
        Function::new("encodegeohash", "DOUBLE, DOUBLE, INT", Type::STRING, |_| kernel(encode_geohash)),
        Function::new("decodegeohash", "STRING", Type::multi(DataType::Double), |_| kernel(decode_geohash)),
        Function::new("decodegeohashlatitude", "STRING", Type::DOUBLE, |_| coordinate(0))
            .aliases(&["decodegeohashlat"]),
        Function::new("decodegeohashlongitude", "STRING", Type::DOUBLE, |_| coordinate(1))
            .aliases(&["decodegeohashlon"]),
    ];
    functions.into_iter().for_each(|function| registry.add_scalar(Arc::new(function)));
}

fn cell_signature(site: &Site) -> Result<Signature> {
    let takes = if site.args.len() == 2 { "BYTES, INT" } else { "DOUBLE, DOUBLE, INT" };
    Ok(Signature { args: coerce(site, takes)?, result: Type::LONG })
}

fn to_cell(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let resolutions = Ints::of(&args[args.len() - 1])?;
    let cell = |(x, y), resolution| h3_cell(x, y, resolution).map(u64::cast_signed);
    if args.len() == 3 {
        let (x, y) = (Doubles::of(&args[0])?, Doubles::of(&args[1])?);
        return collect_rows::<Int64Array, _>(rows, |row| {
            Some(cell((x.get(row)?, y.get(row)?), resolutions.get(row)?))
        });
    }
    let shapes = Shapes::of(&args[0])?;
    collect_rows::<Int64Array, _>(rows, |row| {
        shapes.get(row).zip(resolutions.get(row)).map(|(shape, resolution)| {
            cell(shape?.as_point().ok_or_else(|| Error::evaluation("expected a point"))?, resolution)
        })
    })
}

fn cell_of(id: i64) -> Result<CellIndex> {
    CellIndex::try_from(id.cast_unsigned()).map_err(|_| Error::evaluation(format!("{id} is not an H3 cell")))
}

fn grid_distance(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let (from, to) = (Longs::of(&args[0])?, Longs::of(&args[1])?);
    collect_rows::<Int64Array, _>(rows, |row| {
        from.get(row).zip(to.get(row)).map(|(from, to)| {
            let distance = cell_of(from)?.grid_distance(cell_of(to)?).map(i64::from);
            distance
                .map_err(|error| Error::evaluation(format!("cells {from} and {to} have no grid distance ({error})")))
        })
    })
}

fn grid_disk(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let (centers, radii) = (Longs::of(&args[0])?, Ints::of(&args[1])?);
    let mut bytes = 0;
    let mut disk = |(center, radius): (i64, i32)| {
        if !(0..=DISK_RADIUS_MAX).contains(&radius) {
            return Err(Error::evaluation(format!("the radius must be from 0 to {DISK_RADIUS_MAX} cells")));
        }
        bytes += h3o::max_grid_disk_size(radius as u32) as usize * size_of::<i64>();
        limits::reserve_column(bytes)?;
        let cells: Vec<CellIndex> = cell_of(center)?.grid_disk(radius as u32);
        Ok(cells.into_iter().map(|cell| Some(u64::from(cell).cast_signed())))
    };
    let disks = (0..rows).map(|row| centers.get(row).zip(radii.get(row)).map(&mut disk).transpose());
    Ok(Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(disks.collect::<Result<Vec<_>>>()?)))
}

fn encode_geohash(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let (latitudes, longitudes, lengths) = (Doubles::of(&args[0])?, Doubles::of(&args[1])?, Ints::of(&args[2])?);
    // The library wraps the upper bound around to the lower one.
    let below = |value: f64, bound: f64| if value <= bound { value.min(bound - 1e-9) } else { value };
    collect_rows::<StringArray, _>(rows, |row| {
        let point = geohash::Coord { x: below(longitudes.get(row)?, 180.0), y: below(latitudes.get(row)?, 90.0) };
        Some(geohash::encode(point, lengths.get(row)? as usize).map_err(|_| {
            Error::evaluation("a geohash needs latitude -90 to 90, longitude -180 to 180 and length 1 to 12")
        }))
    })
}

/// Latitude and longitude.
fn center(hash: &str) -> Result<[f64; 2]> {
    let decoded = (1..=12).contains(&hash.len()).then(|| geohash::decode(hash).ok()).flatten();
    let (point, ..) = decoded.ok_or_else(|| Error::evaluation(format!("'{}' is not a geohash", shown(hash))))?;
    Ok([point.y, point.x])
}

fn decode_geohash(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let hashes = Strings::of(&args[0])?;
    let centers = (0..rows).map(|row| hashes.get(row).map(|hash| Ok(center(hash)?.map(Some))).transpose());
    Ok(Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>(centers.collect::<Result<Vec<_>>>()?)))
}

fn coordinate(axis: usize) -> Result<Arc<dyn Kernel>> {
    kernel(move |args, rows| {
        let hashes = Strings::of(&args[0])?;
        collect_rows::<Float64Array, _>(rows, |row| Some(center(hashes.get(row)?).map(|point| point[axis])))
    })
}
