//! The bytes that Pinot stores for a geometry, so that its data loads unchanged. Numbers are big-endian.
//!
//! A type byte comes first. Lines and polygons go on with the counts of parts and points, the first point of each part, and
//! the points. A clockwise ring starts a polygon and other rings are its holes. A collection runs to the end of the value.

use super::{Shape, polygon, rings};
use crate::error::{Error, Result};
use geo::orient::Direction;
use geo::{
    Coord, Geometry, GeometryCollection, LineString, MultiLineString, MultiPolygon, Orient, Point, Polygon, Winding,
};

const POINT: u8 = 0;
const MULTI_POINT: u8 = 1;
const LINE: u8 = 2;
const MULTI_LINE: u8 = 3;
const POLYGON: u8 = 4;
const MULTI_POLYGON: u8 = 5;
const COLLECTION: u8 = 6;
const GEOGRAPHY: u8 = 0x80;

impl Shape {
    pub fn decode(bytes: &[u8]) -> Result<Shape> {
        let geometry = read_value(&mut Reader { rest: bytes, little_endian: false }).ok_or_else(|| {
            Error::evaluation(
                "the bytes are not a geometry (make one with ST_Point, ST_GeomFromText or ST_GeomFromWKB)",
            )
        })?;
        Ok(Shape { geometry, geography: bytes[0] & GEOGRAPHY != 0 })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let flag = if self.geography { GEOGRAPHY } else { 0 };
        let mut out = Vec::with_capacity(17);
        if let Geometry::GeometryCollection(_) = self.geometry {
            out.push(COLLECTION | flag);
        }
        write(&self.geometry, flag, &mut out);
        out
    }
}

pub(super) struct Reader<'a> {
    pub rest: &'a [u8],
    pub little_endian: bool,
}

impl Reader<'_> {
    /// In big-endian order.
    pub fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes: [u8; N] = self.rest.split_off(..N)?.try_into().ok()?;
        if self.little_endian {
            bytes.reverse();
        }
        Some(bytes)
    }

    pub fn count(&mut self) -> Option<u32> {
        self.bytes().map(u32::from_be_bytes)
    }

    pub fn coord(&mut self) -> Option<Coord> {
        Some(Coord { x: f64::from_be_bytes(self.bytes()?), y: f64::from_be_bytes(self.bytes()?) })
    }

    fn line(&mut self, points: u32) -> Option<LineString> {
        (0..points).map(|_| self.coord().filter(|coord| coord.x.is_finite() && coord.y.is_finite())).collect()
    }

    fn parts(&mut self) -> Option<Vec<LineString>> {
        let (parts, points) = (self.count()?, self.count()?);
        let starts: Vec<u32> = (0..parts).map(|_| self.count()).chain([Some(points)]).collect::<Option<_>>()?;
        starts.windows(2).map(|part| self.line(part[1].checked_sub(part[0])?)).collect()
    }
}

fn read_value(reader: &mut Reader<'_>) -> Option<Geometry> {
    let tag = reader.bytes::<1>()?[0] & !GEOGRAPHY;
    if tag != COLLECTION {
        return read(reader, tag).filter(|_| reader.rest.is_empty());
    }
    let mut members = Vec::new();
    while let Some([tag]) = reader.bytes() {
        if tag & !GEOGRAPHY != COLLECTION {
            members.push(read(reader, tag & !GEOGRAPHY)?);
        }
    }
    members.retain(|member| !super::is_empty(member));
    Some(Geometry::GeometryCollection(GeometryCollection(members)))
}

fn read(reader: &mut Reader<'_>, tag: u8) -> Option<Geometry> {
    Some(match tag {
        POINT => Point(reader.coord()?).into(),
        MULTI_POINT => {
            let points = reader.count()?;
            Geometry::MultiPoint(reader.line(points)?.points().collect())
        }
        LINE => reader.parts()?.pop().unwrap_or_else(|| LineString(Vec::new())).into(),
        MULTI_LINE => MultiLineString(reader.parts()?).into(),
        POLYGON => polygon(reader.parts()?).into(),
        MULTI_POLYGON => {
            let rings = reader.parts()?;
            MultiPolygon(rings.chunk_by(|_, next| next.is_ccw()).map(|rings| polygon(rings.to_vec())).collect()).into()
        }
        _ => return None,
    })
}

pub(super) fn write_count(count: usize, out: &mut Vec<u8>) {
    out.extend((count as u32).to_be_bytes());
}

pub(super) fn write_coord(coord: &Coord, out: &mut Vec<u8>) {
    out.extend(coord.x.to_be_bytes());
    out.extend(coord.y.to_be_bytes());
}

/// Flattens collections, because the format cannot end a nested one.
fn write(geometry: &Geometry, flag: u8, out: &mut Vec<u8>) {
    match geometry {
        Geometry::Point(point) => {
            out.push(POINT | flag);
            write_coord(&point.0, out);
        }
        Geometry::MultiPoint(points) => {
            out.push(MULTI_POINT | flag);
            write_count(points.0.len(), out);
            points.iter().for_each(|point| write_coord(&point.0, out));
        }
        Geometry::LineString(line) => write_parts(LINE | flag, vec![line], out),
        Geometry::MultiLineString(lines) => write_parts(MULTI_LINE | flag, lines.iter().collect(), out),
        Geometry::Polygon(polygon) => write_polygons(POLYGON | flag, std::slice::from_ref(polygon), out),
        Geometry::MultiPolygon(polygons) => write_polygons(MULTI_POLYGON | flag, &polygons.0, out),
        Geometry::GeometryCollection(members) => members.iter().for_each(|member| write(member, flag, out)),
        Geometry::Line(line) => write(&LineString::from(*line).into(), flag, out),
        Geometry::Rect(rect) => write(&rect.to_polygon().into(), flag, out),
        Geometry::Triangle(triangle) => write(&triangle.to_polygon().into(), flag, out),
    }
}

fn write_polygons(tag: u8, polygons: &[Polygon], out: &mut Vec<u8>) {
    let oriented: Vec<Polygon> = polygons.iter().map(|polygon| polygon.orient(Direction::Reversed)).collect();
    write_parts(tag, oriented.iter().flat_map(rings).collect(), out);
}

fn write_parts(tag: u8, mut parts: Vec<&LineString>, out: &mut Vec<u8>) {
    parts.retain(|part| !part.0.is_empty());
    out.push(tag);
    write_count(parts.len(), out);
    write_count(parts.iter().map(|part| part.0.len()).sum(), out);
    let mut start = 0;
    for part in &parts {
        write_count(start, out);
        start += part.0.len();
    }
    parts.iter().flat_map(|part| &part.0).for_each(|coord| write_coord(coord, out));
}
