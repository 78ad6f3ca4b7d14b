//! Aggregates against DuckDB's answers and against themselves: however rows are cut, merged and ordered, the answer stays.

use crate::columns;
use crate::run;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, BooleanArray, Float64Array, Int32Array, Int64Array, StringArray};
use columns::{TYPES, column, registry};
use proptest::prelude::*;
use run::{Run, list, params};
use segfmt::DataType;
use shard_plan::{Scalar, Type};
use std::sync::Arc;

const GROUPS: usize = 5;
const G: [u32; 17] = [0, 0, 0, 0, 0, 1, 1, 1, 1, 2, 2, 3, 3, 3, 3, 3, 4];

fn v() -> ArrayRef {
    let big = Some(2_000_000_000);
    let values = [
        3.into(),
        None,
        7.into(),
        (-4).into(),
        7.into(),
        big,
        big,
        big,
        (-1).into(),
        None,
        None,
        5.into(),
        1.into(),
        2.into(),
        9.into(),
        9.into(),
        42.into(),
    ];
    Arc::new(Int32Array::from(values.to_vec()))
}

fn x() -> ArrayRef {
    let mean = 1_500_000_000.0;
    Arc::new(Float64Array::from(vec![
        Some(1.5),
        Some(2.25),
        None,
        Some(1e3),
        Some(-0.125),
        Some(0.1),
        Some(0.2),
        Some(0.3),
        Some(0.1),
        None,
        None,
        Some(mean),
        Some(mean + 1.0),
        Some(mean + 2.0),
        Some(mean + 3.0),
        Some(mean + 6.0),
        Some(2.5),
    ]))
}

fn s() -> ArrayRef {
    Arc::new(StringArray::from(vec![
        Some("pear"),
        Some("apple"),
        Some("pear"),
        None,
        Some("fig"),
        Some("Zeta"),
        Some("zeta"),
        Some(""),
        Some("é"),
        None,
        None,
        Some("a"),
        Some("b"),
        Some("c"),
        Some("d"),
        Some("a"),
        Some("only"),
    ]))
}

fn b() -> ArrayRef {
    let (t, f) = (Some(true), Some(false));
    Arc::new(BooleanArray::from(vec![t, t, f, None, t, f, f, f, None, None, None, t, t, t, t, t, f]))
}

/// The finished values as doubles.
fn doubles(name: &str, args: &[(Type, ArrayRef)]) -> Vec<Option<f64>> {
    let run = Run::new(name, &args.iter().map(|a| a.0).collect::<Vec<_>>(), vec![], false).expect(name);
    let args: Vec<ArrayRef> = args
        .iter()
        .zip(&run.signature.args)
        .map(|((_, a), ty)| arrow_cast::cast(a, &ty.arrow()).expect("a coerced argument"))
        .collect();
    let result = run.whole(&args, &G, GROUPS).expect(name);
    let result = arrow_cast::cast(&result, &arrow_schema::DataType::Float64).expect("a number");
    result.as_primitive::<Float64Type>().iter().collect()
}

/// DuckDB 2.0.1: `SELECT ... FROM t GROUP BY g ORDER BY g` over the columns above.
#[test]
fn answers_are_duckdbs() {
    let v = || (Type::INT, v());
    let x = || (Type::DOUBLE, x());
    let s = || (Type::STRING, s());
    let n = None;
    type Case = (&'static str, Vec<(Type, ArrayRef)>, [Option<f64>; 5]);
    let cases: Vec<Case> = vec![
        ("count", vec![], [Some(5.0), Some(4.0), Some(2.0), Some(5.0), Some(1.0)]),
        ("count", vec![v()], [Some(4.0), Some(4.0), Some(0.0), Some(5.0), Some(1.0)]),
        ("count", vec![s()], [Some(4.0), Some(4.0), Some(0.0), Some(5.0), Some(1.0)]),
        ("sum", vec![v()], [Some(13.0), Some(5999999999.0), n, Some(26.0), Some(42.0)]),
        ("sum", vec![x()], [Some(1003.625), Some(0.7000000000000001), n, Some(7500000012.0), Some(2.5)]),
        ("avg", vec![v()], [Some(3.25), Some(1499999999.75), n, Some(5.2), Some(42.0)]),
        ("avg", vec![x()], [Some(250.90625), Some(0.175), n, Some(1500000002.4), Some(2.5)]),
        ("min", vec![v()], [Some(-4.0), Some(-1.0), n, Some(1.0), Some(42.0)]),
        ("max", vec![v()], [Some(7.0), Some(2000000000.0), n, Some(9.0), Some(42.0)]),
        ("min", vec![x()], [Some(-0.125), Some(0.1), n, Some(1500000000.0), Some(2.5)]),
        ("max", vec![x()], [Some(1000.0), Some(0.3), n, Some(1500000006.0), Some(2.5)]),
        ("minmaxrange", vec![x()], [Some(1000.125), Some(0.2), n, Some(6.0), Some(0.0)]),
        ("minmaxrange", vec![v()], [Some(11.0), Some(2000000001.0), n, Some(8.0), Some(0.0)]),
        // DuckDB has 4.2399999 and 4.7199999 in group 3, whose mean is large, by rounding of the mean: what is written here is exact.
        ("varpop", vec![x()], [Some(187047.88574218753), Some(0.006874999999999997), n, Some(4.24), Some(0.0)]),
        ("varsamp", vec![x()], [Some(249397.18098958337), Some(0.009166666666666663), n, Some(5.3), n]),
        (
            "stddevpop",
            vec![v()],
            [Some(4.493050188902857), Some(866025404.2174513), n, Some(3.370459909270543), Some(0.0)],
        ),
        ("stddevsamp", vec![x()], [Some(499.396817160045), Some(0.09574271077563379), n, Some(5.3f64.sqrt()), n]),
        ("covarpop", vec![x(), v()], [Some(-1999.7083333333333), Some(37500000.018750004), n, Some(4.72), Some(0.0)]),
        ("covarsamp", vec![x(), v()], [Some(-2999.5625), Some(50000000.025000006), n, Some(5.9), n]),
        (
            "corr",
            vec![x(), v()],
            [
                Some(-0.9337614610735702),
                Some(0.5222329678670937),
                n,
                Some(4.72 / (4.24f64.sqrt() * 3.370459909270543)),
                n,
            ],
        ),
        (
            "skewness",
            vec![v()],
            [Some(-1.3158168190199389), Some(-1.9999999999999998), n, Some(0.02242584052539226), n],
        ),
        ("kurtosis", vec![v()], [Some(1.0309309971340672), Some(3.999999999999998), n, Some(-2.835746875619917), n]),
        ("distinctcount", vec![v()], [Some(3.0), Some(2.0), Some(0.0), Some(4.0), Some(1.0)]),
        ("distinctcount", vec![s()], [Some(3.0), Some(4.0), Some(0.0), Some(4.0), Some(1.0)]),
        ("distinctsum", vec![v()], [Some(6.0), Some(1999999999.0), n, Some(17.0), Some(42.0)]),
        ("distinctavg", vec![v()], [Some(2.0), Some(999999999.5), n, Some(4.25), Some(42.0)]),
        ("distinctsum", vec![x()], [Some(1003.625), Some(0.6), n, Some(7500000012.0), Some(2.5)]),
        ("median", vec![v()], [Some(5.0), Some(2000000000.0), n, Some(5.0), Some(42.0)]),
        ("median", vec![x()], [Some(1.875), Some(0.15), n, Some(1500000002.0), Some(2.5)]),
    ];
    for (name, args, expected) in cases {
        let found = doubles(name, &args);
        let close = |a: Option<f64>, b: Option<f64>| match (a, b) {
            (Some(a), Some(b)) => (a - b).abs() <= 1e-12 * b.abs().max(1e-3),
            (a, b) => a == b,
        };
        assert!(
            found.iter().zip(expected).all(|(a, b)| close(*a, b)),
            "{name} over {args:?}: {found:?} not {expected:?}"
        );
    }
}

#[test]
fn strings_and_booleans_are_duckdbs() {
    let strings = |name: &str, params: Vec<Scalar>| {
        let result = Run::new(name, &[Type::STRING], params, true).expect(name).whole(&[s()], &G, GROUPS).expect(name);
        result.as_string::<i32>().iter().map(|v| v.map(str::to_owned)).collect::<Vec<_>>()
    };
    let own = |values: [Option<&str>; 5]| values.map(|v| v.map(str::to_owned)).to_vec();
    assert_eq!(strings("min", vec![]), own([Some("apple"), Some(""), None, Some("a"), Some("only")]));
    assert_eq!(strings("max", vec![]), own([Some("pear"), Some("é"), None, Some("d"), Some("only")]));
    assert_eq!(
        strings("listagg", vec![Scalar::String(",".into())]),
        own([Some("apple,fig,pear,pear"), Some(",Zeta,zeta,é"), None, Some("a,a,b,c,d"), Some("only")])
    );
    assert_eq!(
        strings("listagg", vec![Scalar::String(",".into()), Scalar::Boolean(true)]),
        own([Some("apple,fig,pear"), Some(",Zeta,zeta,é"), None, Some("a,b,c,d"), Some("only")])
    );
    let bools = |name: &str| {
        let result =
            Run::new(name, &[Type::BOOLEAN], vec![], false).expect(name).whole(&[b()], &G, GROUPS).expect(name);
        result.as_boolean().iter().collect::<Vec<_>>()
    };
    let (t, f) = (Some(true), Some(false));
    assert_eq!(bools("bool_and"), vec![f, f, None, t, f]);
    assert_eq!(bools("boolOr"), vec![t, f, None, t, f]);
    assert_eq!(bools("min"), bools("booland"));
}

fn long_sum(values: Vec<i64>, sse: bool) -> shard_plan::Result<ArrayRef> {
    let groups = vec![0; values.len()];
    Run::new("sum", &[Type::LONG], vec![], sse)?.whole(&[Arc::new(Int64Array::from(values))], &groups, 1)
}

#[test]
fn long_sums_are_exact_or_an_error() {
    let sum = |values, sse| long_sum(values, sse).map(|a| a.as_primitive_opt::<Int64Type>().map(|a| a.value(0)));
    assert_eq!(sum(vec![i64::MAX, 1, -1], false).expect("in range"), Some(i64::MAX));
    let error = sum(vec![i64::MAX, i64::MAX - 1, 4_611_686_018_427_387_905], false).expect_err("overflow").to_string();
    assert!(error.contains("23058430092136939518") && error.contains("overflows LONG"), "{error}");
    let sse = long_sum(vec![i64::MAX, i64::MAX - 1, 4_611_686_018_427_387_905], true).expect("a double");
    assert_eq!(sse.as_primitive::<Float64Type>().value(0), 23_058_430_092_136_939_518.0);
    let avg = Run::new("avg", &[Type::LONG], vec![], false).expect("avg");
    let values: ArrayRef = Arc::new(Int64Array::from(vec![i64::MAX, i64::MAX - 1, 4_611_686_018_427_387_905]));
    let avg = avg.whole(&[values], &[0, 0, 0], 1).expect("avg");
    assert_eq!(avg.as_primitive::<Float64Type>().value(0), 7_686_143_364_045_646_506.0);
}

#[test]
fn double_sums_keep_what_rounding_loses() {
    let sum = |values: Vec<f64>| {
        let groups = vec![0; values.len()];
        let run = Run::new("sum", &[Type::DOUBLE], vec![], true).expect("sum");
        let sum = run.whole(&[Arc::new(Float64Array::from(values))], &groups, 1).expect("sum");
        sum.as_primitive::<Float64Type>().value(0)
    };
    assert_eq!(sum(vec![1e16, 1.0, -1e16]), 1.0);
    assert_eq!(sum(vec![0.1; 10]), 1.0);
    assert_eq!(sum(vec![f64::INFINITY, 1.0]), f64::INFINITY);
    assert_eq!(sum(vec![1.0, f64::NEG_INFINITY, 2.0]), f64::NEG_INFINITY);
    assert!(sum(vec![f64::INFINITY, f64::NEG_INFINITY]).is_nan());
    assert!(sum(vec![1.0, f64::NAN]).is_nan());
}

#[test]
fn variance_is_stable_when_the_mean_is_large() {
    let values: ArrayRef = Arc::new(Float64Array::from_iter_values((0..7).map(|i| 1_500_000_000.0 + f64::from(i))));
    for (name, expected) in [("var_pop", 4.0), ("stddev_pop", 2.0), ("var_samp", 4.666_666_666_666_667)] {
        let run = Run::new(name, &[Type::DOUBLE], vec![], false).expect(name);
        let whole = run.whole(std::slice::from_ref(&values), &[0; 7], 1).expect(name);
        let pieces = [vec![0, 3], vec![], vec![1, 2, 4, 5, 6]];
        let cut = run.pieces(std::slice::from_ref(&values), &[0; 7], 1, &pieces).expect(name);
        for result in [whole, cut] {
            let found = result.as_primitive::<Float64Type>().value(0);
            assert!((found - expected).abs() < 1e-9, "{name}: {found}");
        }
    }
}

/// DuckDB: `quantile_cont` and `quantile_disc` of 10, 20, 40, 80 in both orders.
#[test]
fn percentiles_within_group_are_duckdbs() {
    let values: ArrayRef = Arc::new(Float64Array::from(vec![40.0, 10.0, 80.0, 20.0]));
    let found = |name: &str, fraction: f64, descending: bool| {
        let params = vec![Scalar::Double(fraction), Scalar::Boolean(descending)];
        let run = Run::new(name, &[Type::DOUBLE], params, false).expect(name);
        run.whole(std::slice::from_ref(&values), &[0; 4], 1).expect(name).as_primitive::<Float64Type>().value(0)
    };
    for (fraction, up, down) in [(0.0, 10.0, 80.0), (0.5, 30.0, 30.0), (0.7, 44.0, 19.0), (1.0, 80.0, 10.0)] {
        assert!((found("percentilecont", fraction, false) - up).abs() < 1e-12, "{fraction}");
        assert!((found("percentilecont", fraction, true) - down).abs() < 1e-12, "{fraction} down");
    }
    for (fraction, up, down) in [(0.0, 10.0, 80.0), (0.5, 20.0, 40.0), (0.7, 40.0, 20.0), (1.0, 80.0, 10.0)] {
        assert_eq!(found("percentiledisc", fraction, false), up, "{fraction}");
        assert_eq!(found("percentiledisc", fraction, true), down, "{fraction} down");
    }
}

/// Values from a model of Pinot's `percentile`: sorted[n * p / 100], the last at 100.
#[test]
fn percentiles_are_pinots() {
    let values: ArrayRef = Arc::new(Float64Array::from_iter_values((0..10).rev().map(f64::from)));
    let found = |name: &str, p: Scalar| {
        let run = Run::new(name, &[Type::DOUBLE], vec![p], true).expect(name);
        run.whole(std::slice::from_ref(&values), &[0; 10], 1).expect(name)
    };
    for (p, expected) in [(0.0, 0.0), (9.9, 0.0), (10.0, 1.0), (50.0, 5.0), (95.0, 9.0), (99.9, 9.0), (100.0, 9.0)] {
        assert_eq!(found("percentile", Scalar::Double(p)).as_primitive::<Float64Type>().value(0), expected, "{p}");
    }
    assert_eq!(found("percentileTDigest", Scalar::Int(50)).as_primitive::<Float64Type>().value(0), 5.0);
    assert_eq!(found("percentileEst", Scalar::Int(50)).as_primitive::<Int64Type>().value(0), 5);
    let error = Run::new("percentile", &[Type::INT], vec![Scalar::Int(101)], true).err().expect("past 100").to_string();
    assert!(error.contains("0 to 100"), "{error}");
    use shard_plan::aggregate::percentile::split_suffix;
    assert_eq!(split_suffix("percentile95"), Some(("percentile".to_owned(), 95.0)));
    assert_eq!(split_suffix("PERCENTILETDIGEST99MV"), Some(("percentiletdigestmv".to_owned(), 99.0)));
    assert_eq!(split_suffix("percentile"), None);
    assert_eq!(split_suffix("percentile101"), None);
    assert_eq!(split_suffix("log10"), None);
}

#[test]
fn modes_settle_ties() {
    let values: ArrayRef = Arc::new(Int64Array::from(vec![5, 3, 5, 3, 9, 9_007_199_254_740_993, 1]));
    let groups = [0, 0, 0, 0, 0, 1, 2];
    let mode = |param: Option<&str>, sse| {
        let params = param.map(|p| Scalar::String(p.into())).into_iter().collect();
        Run::new("mode", &[Type::LONG], params, sse)
            .expect("mode")
            .whole(std::slice::from_ref(&values), &groups, 4)
            .expect("mode")
    };
    let longs = |a: ArrayRef| a.as_primitive::<Int64Type>().iter().collect::<Vec<_>>();
    assert_eq!(longs(mode(None, false)), vec![Some(3), Some(9_007_199_254_740_993), Some(1), None]);
    assert_eq!(longs(mode(Some("max"), false)), vec![Some(5), Some(9_007_199_254_740_993), Some(1), None]);
    let average = mode(Some("AVG"), false);
    assert_eq!(average.as_primitive::<Float64Type>().value(0), 4.0);
    assert_eq!(mode(None, true).as_primitive::<Float64Type>().value(0), 3.0);
}

#[test]
fn values_with_time_do_not_depend_on_row_order() {
    let values: ArrayRef = Arc::new(StringArray::from(vec![Some("b"), Some("a"), Some("c"), Some("z"), None]));
    let times: ArrayRef = Arc::new(Int64Array::from(vec![Some(10), Some(10), Some(20), None, Some(99)]));
    for (name, expected) in [("firstWithTime", "a"), ("lastWithTime", "c")] {
        let run =
            Run::new(name, &[Type::STRING, Type::TIMESTAMP], vec![Scalar::String("string".into())], false).expect(name);
        let found = run.whole(&[values.clone(), times.clone()], &[0; 5], 2).expect(name);
        assert_eq!(found.as_string::<i32>().iter().collect::<Vec<_>>(), vec![Some(expected), None]);
    }
}

/// Expected values from an independent model of clearspring's HyperLogLog and MurmurHash.
#[test]
fn hyper_log_log_is_clearsprings() {
    let count = |values: ArrayRef, ty, params: Vec<Scalar>, name: &str| {
        let groups = vec![0; values.len()];
        Run::new(name, &[ty], params, true).expect(name).whole(&[values], &groups, 1).expect(name)
    };
    let ints = count(Arc::new((0..1000).collect::<Int32Array>()), Type::INT, vec![], "distinctCountHLL");
    assert_eq!(ints.as_primitive::<Int64Type>().value(0), 936);
    let longs: ArrayRef = Arc::new(Int64Array::from_iter_values((0..100_000).map(|i| i * 7919)));
    let longs = count(longs, Type::LONG, vec![Scalar::Int(12)], "distinctCountHLL");
    assert_eq!(longs.as_primitive::<Int64Type>().value(0), 100_878);
    let users: ArrayRef = Arc::new(StringArray::from_iter_values((0..20).map(|i| format!("user{i}"))));
    let raw = count(users.clone(), Type::STRING, vec![Scalar::Int(4)], "distinctCountRawHLL");
    assert_eq!(raw.as_string::<i32>().value(0), "000000040000000c060008240a50140100018803");
    let estimate = count(users, Type::STRING, vec![Scalar::Int(4)], "distinctCountHLL");
    assert_eq!(estimate.as_primitive::<Int64Type>().value(0), 19);
    // A BYTES column of sketches merges them; what is no sketch is an error.
    let sketch: Vec<u8> = (0..20)
        .map(|i| u8::from_str_radix(&raw.as_string::<i32>().value(0)[2 * i..2 * i + 2], 16).expect("hex"))
        .collect();
    let sketches: ArrayRef = Arc::new(arrow_array::BinaryArray::from(vec![&sketch[..], &sketch[..]]));
    let merged = count(sketches, Type::BYTES, vec![], "distinctCountHLL");
    assert_eq!(merged.as_primitive::<Int64Type>().value(0), 19);
    let run = Run::new("distinctCountHLL", &[Type::BYTES], vec![], true).expect("hll");
    assert!(run.whole(&[Arc::new(arrow_array::BinaryArray::from(vec![&b"short"[..]]))], &[0], 1).is_err());
}

/// Every aggregate with the argument types it takes.
fn every_run(sse: bool) -> Vec<(Run, Vec<Type>)> {
    let registry = registry();
    let mut names: Vec<&str> = registry.aggregate_names().collect();
    // Random bytes are not geometries.
    names.retain(|name| *name != "stunion");
    names.sort_unstable();
    let mut runs = Vec::new();
    for name in names {
        let arity = registry.aggregate(name).expect("listed").arguments();
        let counts = if *arity.end() > 2 { vec![1, 2] } else { vec![*arity.end()] };
        for data in TYPES {
            for count in &counts {
                let args = [Type::single(data), Type::LONG][..*count].to_vec();
                if let Ok(run) = Run::new(name, &args, params(name), sse) {
                    // A BYTES argument of a sketch holds sketches, which random bytes are not.
                    let reads_sketches = ["hll", "ull", "sketch", "percentile"].iter().any(|part| name.contains(part));
                    // The bytes of these depend on the order of rows.
                    let is_ordered = name.starts_with("frequent") || name.contains("rawkll");
                    if !(is_ordered || reads_sketches && data == DataType::Bytes) {
                        runs.push((run, args));
                    }
                }
            }
        }
    }
    runs
}

fn same(name: &str, args: &[ArrayRef], a: &ArrayRef, b: &ArrayRef) {
    let (Some(a_doubles), Some(b_doubles)) = (a.as_primitive_opt::<Float64Type>(), b.as_primitive_opt::<Float64Type>())
    else {
        assert_eq!(a, b, "{name}");
        return;
    };
    // Sums and what picks a value are the same to the last bit. Moments are within rounding of what they add up: a
    // covariance of the product of its arguments' sizes, a shape of a third or fourth power beside the mean.
    let exact = ["sum", "avg", "min", "max", "percentile", "median", "mode", "any", "distinct", "first", "last"];
    let exact = exact.iter().any(|stem| name.starts_with(stem));
    let size = |array: &ArrayRef| {
        let doubles = array.as_primitive_opt::<Float64Type>().into_iter().flatten().flatten();
        doubles.fold(1.0f64, |size, v| size.max(v.abs()))
    };
    let tolerance = match name {
        "skewness" | "kurtosis" | "fourthmoment" => 1e-8,
        _ if name.starts_with("covar") => 1e-12 * args.iter().map(size).product::<f64>(),
        _ => 1e-12,
    };
    for (a, b) in a_doubles.iter().zip(b_doubles) {
        match (a, b) {
            (Some(a), Some(b)) if exact => assert_eq!(a.to_bits(), b.to_bits(), "{name}: {a} {b}"),
            (Some(a), Some(b)) => {
                assert!((a - b).abs() <= tolerance * a.abs().max(1.0), "{name}: {a} {b}");
            }
            (a, b) => assert_eq!(a, b, "{name}"),
        }
    }
}

fn row() -> impl Strategy<Value = (u32, Option<i64>, Option<i64>, usize)> {
    let value =
        || prop_oneof![1 => Just(None), 6 => (-40i64..40).prop_map(Some), 3 => (-900_000i64..900_000).prop_map(Some)];
    (0..4u32, value(), value(), 0..5usize)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Rows cut into pieces, in any order, merged as states: the answer of all rows at once. All aggregates, all types.
    #[test]
    fn cuts_do_not_matter(rows in prop::collection::vec(row(), 0..60), seed in any::<u64>()) {
        let groups: Vec<u32> = rows.iter().map(|r| r.0).collect();
        let first: Vec<Option<i64>> = rows.iter().map(|r| r.1).collect();
        let second: Vec<Option<i64>> = rows.iter().map(|r| r.2).collect();
        let mut pieces: Vec<Vec<u32>> = vec![Vec::new(); 5];
        for (i, row) in rows.iter().enumerate() {
            let piece = &mut pieces[row.3];
            piece.insert((seed as usize).wrapping_add(i) % (piece.len() + 1), i as u32);
        }
        pieces.rotate_left((seed % 5) as usize);
        for (run, _) in every_run(seed % 2 == 0) {
            let args: Vec<ArrayRef> = run.signature.args.iter().zip([&first, &second]).map(|(ty, values)| column(ty.data, values)).collect();
            let whole = run.whole(&args, &groups, 4);
            let cut = run.pieces(&args, &groups, 4, &pieces);
            match (whole, cut) {
                (Ok(whole), Ok(cut)) => same(&run.name, &args, &whole, &cut),
                (whole, cut) => prop_assert!(false, "{}: {whole:?} {cut:?}", run.name),
            }
        }
    }

    /// A FILTER is the same as leaving the rows out.
    #[test]
    fn filters_leave_rows_out(rows in prop::collection::vec(row(), 1..40)) {
        let groups: Vec<u32> = rows.iter().map(|r| r.0).collect();
        let first: Vec<Option<i64>> = rows.iter().map(|r| r.1).collect();
        let second: Vec<Option<i64>> = rows.iter().map(|r| r.2).collect();
        let filter: BooleanArray = rows.iter().map(|r| [None, Some(true), Some(false), Some(true), Some(true)][r.3]).collect();
        let kept: Vec<u32> = (0..rows.len() as u32).filter(|i| filter.is_valid(*i as usize) && filter.value(*i as usize)).collect();
        for (run, _) in every_run(false) {
            let args: Vec<ArrayRef> = run.signature.args.iter().zip([&first, &second]).map(|(ty, values)| column(ty.data, values)).collect();
            let mut filtered = run.accumulator(4);
            filtered.update(&args, &groups, Some(&filter)).expect("an update");
            let indices = arrow_array::UInt32Array::from(kept.clone());
            let left: Vec<ArrayRef> = args.iter().map(|a| arrow_select::take::take(a, &indices, None).expect("rows")).collect();
            let left_groups: Vec<u32> = kept.iter().map(|i| groups[*i as usize]).collect();
            let expected = run.whole(&left, &left_groups, 4).expect("an answer");
            same(&run.name, &args, &filtered.finish().expect("an answer"), &expected);
        }
    }

    /// A multi-value argument counts element by element.
    #[test]
    fn lists_count_by_element(rows in prop::collection::vec(row(), 1..30)) {
        let lengths: Vec<usize> = rows.iter().map(|r| r.3).collect();
        let total: usize = lengths.iter().sum();
        let values: Vec<Option<i64>> = (0..total).map(|i| rows[i % rows.len()].1).collect();
        let groups: Vec<u32> = rows.iter().map(|r| r.0).collect();
        let flat: Vec<u32> = rows.iter().flat_map(|r| std::iter::repeat_n(r.0, r.3)).collect();
        for (run, args) in every_run(false) {
            if args.len() != 1 || run.name == "count" {
                continue;
            }
            let lists = Run::new(&run.name, &[Type::multi(args[0].data)], params(&run.name), false).expect("lists");
            prop_assert_eq!(lists.signature.args[0], Type::multi(run.signature.args[0].data));
            let elements = column(run.signature.args[0].data, &values);
            let expected = run.whole(std::slice::from_ref(&elements), &flat, 4).expect("an answer");
            let found = lists.whole(&[list(elements, &lengths)], &groups, 4).expect("an answer");
            same(&run.name, &[], &found, &expected);
        }
    }

    /// Sums of doubles of any size do not depend on order: what is printed is the same.
    #[test]
    fn double_sums_do_not_depend_on_order(values in prop::collection::vec(-1e9f64..1e9, 1..200), cut in any::<prop::sample::Index>()) {
        let run = Run::new("sum", &[Type::DOUBLE], vec![], true).expect("sum");
        let array: ArrayRef = Arc::new(Float64Array::from(values.clone()));
        let whole = run.whole(std::slice::from_ref(&array), &vec![0; values.len()], 1).expect("sum");
        let cut = cut.index(values.len());
        let pieces = [(cut as u32..values.len() as u32).rev().collect::<Vec<_>>(), (0..cut as u32).collect()];
        let cut = run.pieces(&[array], &vec![0; values.len()], 1, &pieces).expect("sum");
        prop_assert_eq!(whole.as_primitive::<Float64Type>().value(0).to_string(), cut.as_primitive::<Float64Type>().value(0).to_string());
    }
}

/// The bytes of every state at its version, as they are promised never to change: buffers in hexadecimal.
/// `UPDATE_GOLDEN=1` writes the file anew; a change of an existing line needs a new state version.
#[test]
fn states_are_the_golden_bytes() {
    let first = [Some(3), None, Some(-7), Some(3), Some(40), None];
    let second = [Some(1), Some(2), Some(3), None, Some(-5), Some(6)];
    let mut text = String::new();
    for (run, args) in every_run(false) {
        let columns: Vec<ArrayRef> =
            run.signature.args.iter().zip([&first, &second]).map(|(ty, values)| column(ty.data, values)).collect();
        let state = run.state(&columns, &[0, 0, 2, 2, 0, 1], 3);
        let types: Vec<String> = args.iter().map(Type::to_string).collect();
        let version = registry().aggregate(&run.name).expect("registered").state_version();
        text += &format!("{}({}) version {version}\n", run.name, types.join(", "));
        for (field, column) in run.signature.state.iter().zip(&state) {
            text += &format!("  {} {}:{}\n", field.name(), field.data_type(), dump(&column.to_data()));
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/states.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &text).expect("the golden file is written");
    }
    let golden = std::fs::read_to_string(path).expect("the golden file");
    for (found, expected) in text.lines().zip(golden.lines()) {
        assert_eq!(found, expected);
    }
    assert_eq!(text.lines().count(), golden.lines().count());
}

fn dump(data: &arrow_data::ArrayData) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let mut text = String::new();
    if let Some(nulls) = data.nulls() {
        text += &format!(" valid {}", nulls.iter().map(|v| if v { '1' } else { '0' }).collect::<String>());
    }
    for buffer in data.buffers() {
        text += &format!(" {}", hex(buffer.as_slice()));
    }
    for child in data.child_data() {
        text += &format!(" [{}]", dump(child).trim_start());
    }
    text
}
