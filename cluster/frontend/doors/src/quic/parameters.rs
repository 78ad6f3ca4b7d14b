//! Converts parameter values from JSON.

use cluster_client::protocol::message::Parameters;
use cluster_sql::SqlError;
use segfmt::DataType;
use serde::Deserialize;
use serde_json::value::RawValue;
use shard_plan::cast::cast_scalar;
use shard_plan::{Scalar, Type};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Typed<'a> {
    r#type: String,
    #[serde(borrow)]
    value: &'a RawValue,
}

pub(super) fn decode(parameters: &Parameters) -> Result<Vec<Scalar>, SqlError> {
    let Some(parameters) = parameters else { return Ok(Vec::new()) };
    let values: Vec<&RawValue> =
        parse(parameters).map_err(|_| SqlError::validation("`parameters` must be an array"))?;
    let convert = |(value, number): (&RawValue, usize)| {
        parameter(value).map_err(|reason| SqlError::validation(format!("parameter {number}: {reason}")))
    };
    values.into_iter().zip(1..).map(convert).collect()
}

fn parameter(value: &RawValue) -> Result<Scalar, String> {
    if !value.get().starts_with('[') {
        return element(value);
    }
    let elements: Vec<Scalar> = parse::<Vec<&RawValue>>(value)?.into_iter().map(element).collect::<Result<_, _>>()?;
    let data = elements.iter().find(|element| !element.is_null()).map_or(DataType::String, |element| element.ty().data);
    Ok(Scalar::List(data, elements.into()))
}

fn element(value: &RawValue) -> Result<Scalar, String> {
    if !value.get().starts_with('{') {
        return plain(value);
    }
    let Typed { r#type: name, value } = parse(value)?;
    let data = DataType::from_pinot_name(&name).ok_or_else(|| format!("`{name}` is not a single-value type"))?;
    cast_scalar(&plain(value)?, Type::single(data)).map_err(|error| error.to_string())
}

fn plain(value: &RawValue) -> Result<Scalar, String> {
    let out_of_range = || "the number is out of range; send a string with the type BIG_DECIMAL".to_owned();
    match value.get() {
        "null" => Ok(Scalar::Null(Type::STRING)),
        "true" | "false" => parse(value).map(Scalar::Boolean),
        json if json.starts_with('"') => Ok(Scalar::String(parse::<String>(value)?.into())),
        json if json.starts_with(['[', '{']) => Err("values cannot be nested".to_owned()),
        // The standard library rounds correctly; serde_json can be off by one bit.
        json if json.contains(['.', 'e', 'E']) => {
            json.parse::<f64>().ok().filter(|number| number.is_finite()).map(Scalar::Double).ok_or_else(out_of_range)
        }
        json => json.parse().map(Scalar::Long).map_err(|_| out_of_range()),
    }
}

fn parse<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Result<T, String> {
    serde_json::from_str(value.get()).map_err(|error| error.to_string())
}
