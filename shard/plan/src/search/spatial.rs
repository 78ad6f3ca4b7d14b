//! Comparisons of `ST_Distance`, `ST_Contains` and `ST_Within`, evaluated on bare points.

use super::{Constants, both_ways, column_of, holds, uncast};
use crate::error::Result;
use crate::geometry::{EARTH_RADIUS_METERS, Shape};
use crate::{CompareOp, Expr, Scalar, Type, cast_scalar};
use geo::BoundingRect;

/// Widens search windows beyond any rounding error.
const MARGIN: f64 = 1e-6;

/// `[min x, min y, max x, max y]`.
pub type BoundingBox = [f64; 4];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Measure {
    Distance,
    Contains,
}

/// `measure(shape, point) op value`.
#[derive(Debug)]
pub struct SpatialQuery {
    measure: Measure,
    shape: Shape,
    op: CompareOp,
    value: f64,
    window: BoundingBox,
}

impl SpatialQuery {
    pub(super) fn of(predicate: &Expr, constants: Constants<'_>) -> Option<(usize, SpatialQuery)> {
        let Expr::Compare { op, left, right } = predicate else { return None };
        both_ways(left, *op, right).into_iter().find_map(|(call, op, value)| {
            let Expr::Call { function, args, .. } = uncast(call) else { return None };
            let (measure, column, shape) = match (function.as_str(), args.as_slice()) {
                ("stdistance", [column @ Expr::Column { .. }, shape]) => (Measure::Distance, column, shape),
                ("stdistance", [shape, column]) => (Measure::Distance, column, shape),
                ("stcontains", [shape, column]) | ("stwithin", [column, shape]) => (Measure::Contains, column, shape),
                _ => return None,
            };
            let column = column_of(column)?;
            let Scalar::Bytes(shape) = constants.value(shape)? else { return None };
            let Scalar::Double(value) = cast_scalar(&constants.value(value)?, Type::DOUBLE).ok()? else { return None };
            let shape = Shape::decode(&shape).ok().filter(|shape| !shape.is_empty() && value.is_finite())?;
            let window = match measure {
                Measure::Distance if shape.geography => spherical_window(shape.as_point()?, value.max(0.0)),
                Measure::Distance => planar_window(&shape, value.max(0.0))?,
                Measure::Contains => planar_window(&shape, 0.0)?,
            };
            Some((column, SpatialQuery { measure, shape, op, value, window }))
        })
    }

    pub fn is_geography(&self) -> bool {
        self.shape.geography
    }

    /// If not, the result for all its points is [`SpatialQuery::matches_far_points`].
    pub fn is_near(&self, area: &BoundingBox) -> bool {
        let window = &self.window;
        area[0] <= window[2] && area[1] <= window[3] && area[2] >= window[0] && area[3] >= window[1]
    }

    pub fn matches_far_points(&self) -> bool {
        self.accepts(if self.measure == Measure::Distance { f64::INFINITY } else { 0.0 })
    }

    pub fn matches(&self, x: f64, y: f64) -> Result<bool> {
        let point = Shape::point(x, y, self.shape.geography);
        Ok(self.accepts(match self.measure {
            Measure::Distance => self.shape.distance(&point)?,
            Measure::Contains => self.shape.contains(&point)?.into(),
        }))
    }

    fn accepts(&self, measured: f64) -> bool {
        holds(self.op, measured.total_cmp(&self.value))
    }
}

fn planar_window(shape: &Shape, radius: f64) -> Option<BoundingBox> {
    let bounds = shape.geometry.bounding_rect()?;
    let reach = |from: f64| radius + (radius + from.abs() + 1.0) * MARGIN;
    let (min, max) = (bounds.min(), bounds.max());
    Some([min.x - reach(min.x), min.y - reach(min.y), max.x + reach(max.x), max.y + reach(max.y)])
}

/// A circle that reaches a pole or the antimeridian gets all longitudes.
fn spherical_window((x, y): (f64, f64), meters: f64) -> BoundingBox {
    let height = (meters / EARTH_RADIUS_METERS).to_degrees() + MARGIN;
    let width = (height.to_radians().sin() / y.to_radians().cos()).asin().to_degrees() + MARGIN;
    let is_bounded = y.abs() + height < 90.0 && x.abs() + width < 180.0;
    let (west, east) = if is_bounded { (x - width, x + width) } else { (-180.0, 180.0) };
    [west, y - height, east, y + height]
}
