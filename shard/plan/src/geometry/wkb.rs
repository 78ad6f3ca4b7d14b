//! Two-dimensional Well-Known Binary.

use super::binary::{Reader, write_coord, write_count};
use super::{DEPTH_MAX, Shape, members, polygon, rings, wkb_code};
use crate::error::{Error, Result};
use geo::{Geometry, GeometryCollection, LineString, MultiLineString, MultiPoint, MultiPolygon, Point};

/// PostGIS sets this bit of the type if a reference system follows.
const HAS_SRID: u32 = 0x2000_0000;

impl Shape {
    pub(crate) fn from_wkb(bytes: &[u8], geography: bool) -> Result<Shape> {
        let mut reader = Reader { rest: bytes, little_endian: false };
        let geometry = read(&mut reader, 0).filter(|_| reader.rest.is_empty());
        let invalid = || Error::evaluation(format!("invalid WKB (it must be 2D and nested at most {DEPTH_MAX} deep)"));
        Ok(Shape { geometry: geometry.ok_or_else(invalid)?, geography })
    }

    /// Big-endian.
    pub(crate) fn to_wkb(&self) -> Vec<u8> {
        let mut out = Vec::new();
        write(&self.geometry, &mut out);
        out
    }
}

fn read(reader: &mut Reader<'_>, depth: usize) -> Option<Geometry> {
    reader.little_endian = reader.bytes().filter(|[order]| *order <= 1 && depth <= DEPTH_MAX)? == [1];
    let code = reader.count()?;
    if code & HAS_SRID != 0 {
        reader.count()?;
    }
    Some(match code & !HAS_SRID {
        1 => Point(reader.coord()?).into(),
        2 => read_line(reader)?.into(),
        3 => polygon((0..reader.count()?).map(|_| read_line(reader)).collect::<Option<_>>()?).into(),
        4 => MultiPoint(read_members(reader, depth)?).into(),
        5 => MultiLineString(read_members(reader, depth)?).into(),
        6 => MultiPolygon(read_members(reader, depth)?).into(),
        7 => Geometry::GeometryCollection(GeometryCollection(read_members(reader, depth)?)),
        _ => return None,
    })
}

fn read_line(reader: &mut Reader<'_>) -> Option<LineString> {
    (0..reader.count()?).map(|_| reader.coord().filter(|coord| coord.x.is_finite() && coord.y.is_finite())).collect()
}

fn read_members<T: TryFrom<Geometry>>(reader: &mut Reader<'_>, depth: usize) -> Option<Vec<T>> {
    (0..reader.count()?).map(|_| read(reader, depth + 1)?.try_into().ok()).collect()
}

fn write(geometry: &Geometry, out: &mut Vec<u8>) {
    out.push(0);
    write_count(wkb_code(geometry), out);
    match geometry {
        Geometry::Point(point) => write_coord(&point.0, out),
        Geometry::LineString(line) => write_line(line, out),
        Geometry::Polygon(polygon) => {
            write_count(rings(polygon).count(), out);
            rings(polygon).for_each(|ring| write_line(ring, out));
        }
        collection => {
            let members = members(collection).unwrap_or_default();
            write_count(members.len(), out);
            members.iter().for_each(|member| write(member, out));
        }
    }
}

fn write_line(line: &LineString, out: &mut Vec<u8>) {
    write_count(line.0.len(), out);
    line.0.iter().for_each(|coord| write_coord(coord, out));
}
