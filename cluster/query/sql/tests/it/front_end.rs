//! Plans and errors of the front end: what is pushed into leaves, what is refused and how it is said.

use crate::common::{World, column, default_of, rows, table_info};
use cluster_sql::{Body, Profile, SqlError};
use cluster_types::ErrorCode;
use shard_plan::{Expr, LeafPlan, Output, ReducePlan, Scalar, Type};
use std::sync::Arc;

fn flights() -> Arc<World> {
    let mut world = World::new();
    let columns = vec![
        column("carrier", Type::STRING),
        column("distance", Type::INT),
        column("flights", Type::LONG),
        column("delay", Type::DOUBLE),
        column("flight_ts", Type::TIMESTAMP),
        column("tags", Type::multi(segfmt::DataType::String)),
        column("$segmentName", Type::STRING),
        column("geo.city", Type::STRING),
    ];
    let text = |s: &str| Scalar::String(s.into());
    let list = |s: &[&str]| Scalar::List(segfmt::DataType::String, s.iter().map(|s| text(s)).collect());
    let values = vec![
        vec![text("UA"), text("DL"), text("UA"), text("AA")],
        vec![Scalar::Int(10), Scalar::Int(20), Scalar::Null(Type::INT), Scalar::Int(40)],
        vec![Scalar::Long(1), Scalar::Long(2), Scalar::Long(3), Scalar::Long(4)],
        vec![Scalar::Double(0.5), Scalar::Double(1.5), Scalar::Double(2.5), Scalar::Null(Type::DOUBLE)],
        vec![Scalar::Timestamp(0), Scalar::Timestamp(86_400_000), Scalar::Timestamp(1), Scalar::Timestamp(2)],
        vec![list(&["a"]), list(&["a", "b"]), list(&["b"]), list(&["c"])],
        vec![text("s1"), text("s1"), text("s2"), text("s2")],
        vec![text("Rome"), text("Oslo"), text("Rome"), text("Bonn")],
    ];
    world.add(table_info("flights", columns), values);
    Arc::new(world)
}

fn leaf(world: &World, sql: &str, profile: Profile) -> (Arc<LeafPlan>, Arc<ReducePlan>) {
    let planned = world.planner.plan(&world.request(sql, "", profile), world).unwrap_or_else(|e| panic!("{sql}: {e}"));
    match &planned.plan.body {
        Body::Leaf { leaf, reduce } => (leaf.clone(), reduce.clone()),
        Body::Above { plan, .. } => panic!("{sql} is no leaf:\n{}", plan.display_indent()),
    }
}

fn refused(world: &Arc<World>, sql: &str) -> SqlError {
    match world.query(sql, "", Profile::Mse) {
        Ok(result) => panic!("{sql} gave {:?}", rows(&result)),
        Err(error) => error,
    }
}

fn answer(world: &Arc<World>, sql: &str) -> Vec<Vec<Scalar>> {
    rows(&world.query(sql, "", Profile::Mse).unwrap_or_else(|e| panic!("{sql}: {e}")))
}

fn long(v: i64) -> Scalar {
    Scalar::Long(v)
}

fn text(v: &str) -> Scalar {
    Scalar::String(v.into())
}

#[test]
fn group_by_is_one_leaf() {
    let world = flights();
    let (leaf, reduce) = leaf(
        &world,
        "SELECT carrier, count(*) FROM flights WHERE distance > 5 GROUP BY carrier ORDER BY 2 DESC LIMIT 3",
        Profile::Mse,
    );
    assert_eq!(leaf.table, "flights");
    assert_eq!(leaf.columns.iter().map(|c| c.name.as_str()).collect::<Vec<_>>(), ["distance", "carrier"]);
    assert!(matches!(&leaf.filter, Some(Expr::Compare { right, .. }) if matches!(**right, Expr::Param { .. })));
    assert!(
        matches!(&leaf.output, Output::Groups { keys, aggregates, .. } if keys.len() == 1 && aggregates.len() == 1)
    );
    assert_eq!(reduce.names, ["carrier", "count(*)"]);
    assert_eq!((reduce.limit, reduce.order[0].index, reduce.order[0].descending), (Some(3), 1, true));
}

#[test]
fn derived_tables_over_one_table_fold_into_the_leaf() {
    let world = flights();
    let sql = "SELECT c, SUM(d) AS total FROM (SELECT carrier AS c, distance + 1 AS d, delay FROM flights WHERE delay < 9) q \
               WHERE d > 11 GROUP BY c HAVING SUM(d) > 0 ORDER BY total DESC";
    leaf(&world, sql, Profile::Mse);
    assert_eq!(answer(&world, sql), [[text("DL"), long(21)]]);
}

#[test]
fn profiles_differ_in_limit_sum_and_division() {
    let world = flights();
    let (_, reduce) = leaf(&world, "SELECT carrier FROM flights", Profile::Sse);
    assert_eq!(reduce.limit, Some(10));
    let (_, reduce) = leaf(&world, "SELECT carrier FROM flights", Profile::Mse);
    assert_eq!(reduce.limit, None);
    for (profile, sum, quotient) in
        [(Profile::Sse, Type::DOUBLE, Scalar::Double(3.5)), (Profile::Mse, Type::LONG, Scalar::Int(3))]
    {
        let result = world.query("SELECT SUM(distance) FROM flights", "", profile).unwrap();
        assert_eq!(result.columns[0].ty, sum);
        let result = world.query("SELECT 7 / 2 FROM flights LIMIT 1", "", profile).unwrap();
        assert_eq!(rows(&result)[0][0], quotient);
    }
    // The text's own option decides.
    let result =
        world.query("SET useMultistageEngine=true; SELECT SUM(distance) FROM flights", "", Profile::Sse).unwrap();
    assert_eq!(result.columns[0].ty, Type::LONG);
}

#[test]
fn null_modes() {
    let world = flights();
    let sql = "SELECT carrier FROM flights WHERE distance < 0";
    assert_eq!(answer(&world, sql).len(), 0);
    let placeholder = world.query(sql, "enableNullHandling=false", Profile::Mse).unwrap();
    assert_eq!(rows(&placeholder), [[text("UA")]]);
    assert_eq!(default_of(Type::INT), Scalar::Int(i32::MIN));
}

/// Pinot, nulls off: `AggregationFunction`s start from 0 for sums and counts, +Infinity for MIN, -Infinity for MAX; AVG,
/// MINMAXRANGE, PERCENTILE, MODE and the variances answer -Infinity over no rows.
#[test]
fn aggregates_over_no_rows_where_nulls_are_off() {
    let world = flights();
    let sql = "SELECT COUNT(*), SUM(distance), MIN(delay), MAX(delay), AVG(distance), MINMAXRANGE(delay), PERCENTILE(delay, 50), \
               MODE(delay), DISTINCTCOUNT(carrier), STDDEVPOP(delay), MIN(distance), SUM(distance) + 1 \
               FROM flights WHERE carrier = 'none'";
    let standard = rows(&world.query(sql, "", Profile::Mse).unwrap());
    let nulls = standard[0].iter().filter(|v| v.is_null()).count();
    assert_eq!(nulls, 10, "all but the counts: {standard:?}");
    let placeholder = rows(&world.query(sql, "enableNullHandling=false", Profile::Mse).unwrap());
    let (low, high) = (Scalar::Double(f64::NEG_INFINITY), Scalar::Double(f64::INFINITY));
    let [zero, most, one] = [Scalar::Long(0), Scalar::Int(i32::MAX), Scalar::Long(1)];
    let want = [&zero, &zero, &high, &low, &low, &low, &low, &low, &zero, &low, &most, &one];
    assert_eq!(placeholder[0].iter().collect::<Vec<_>>(), want);
    // The same for a group whose FILTER lets nothing through, and in HAVING.
    let sql = "SELECT carrier, MAX(delay) FILTER (WHERE flights > 99) AS m FROM flights GROUP BY carrier \
               HAVING MAX(delay) FILTER (WHERE flights > 99) < 0 ORDER BY m, carrier LIMIT 1";
    assert_eq!(answer(&world, sql).len(), 0);
    let placeholder = rows(&world.query(sql, "enableNullHandling=false", Profile::Mse).unwrap());
    assert_eq!(placeholder, [[text("AA"), low]]);
}

/// The same values wherever the rows come from: a join, a derived table, a set operation, a correlated subquery.
#[test]
fn aggregates_over_no_rows_above_a_join_where_nulls_are_off() {
    let world = flights();
    let (low, high, most) = (Scalar::Double(f64::NEG_INFINITY), Scalar::Double(f64::INFINITY), Scalar::Int(i32::MAX));
    let none = "SELECT delay, distance FROM flights WHERE carrier = 'none'";
    for from in [
        "flights a JOIN flights b ON a.carrier = b.carrier WHERE a.carrier = 'none'".to_owned(),
        format!("(SELECT DISTINCT delay, distance FROM ({none} LIMIT 5) p) a"),
        format!("({none} UNION ALL {none}) a"),
    ] {
        let sql = format!(
            "SELECT COUNT(*), SUM(a.distance), MIN(a.delay), MAX(a.delay), AVG(a.distance), MIN(a.distance) FROM {from}"
        );
        let standard = answer(&world, &sql);
        assert_eq!(standard[0].iter().filter(|v| v.is_null()).count(), 5, "{sql}: {standard:?}");
        let placeholder = rows(&world.query(&sql, "enableNullHandling=false", Profile::Mse).unwrap());
        assert_eq!(placeholder[0].iter().collect::<Vec<_>>(), [&long(0), &long(0), &high, &low, &low, &most], "{sql}");
    }
    for compare in ["=", ">"] {
        let sql = format!(
            "SELECT (SELECT SUM(b.flights) FROM flights b WHERE b.flights {compare} a.flights + 100) AS s FROM flights a LIMIT 1"
        );
        assert!(answer(&world, &sql)[0][0].is_null(), "{sql}");
        let placeholder = rows(&world.query(&sql, "enableNullHandling=false", Profile::Mse).unwrap());
        assert_eq!(placeholder, [[long(0)]], "{sql}");
    }
}

#[test]
fn names_in_any_case_and_columns_of_the_client() {
    let world = flights();
    let result = world
        .query("SELECT CARRIER, Flights.Distance, \"geo.city\", count(*), SUM(flights) AS \"S x\", distance + 1 FROM FLIGHTS_OFFLINE GROUP BY 1, 2, 3 ORDER BY 1, 2 LIMIT 1", "", Profile::Mse)
        .unwrap();
    let names: Vec<&str> = result.columns.iter().map(|c| c.name.as_str()).collect();
    assert_eq!(names, ["carrier", "distance", "geo.city", "count(*)", "S x", "plus(distance,1)"]);
    let result = world.query("SELECT * FROM flights LIMIT 1", "", Profile::Mse).unwrap();
    let names: Vec<&str> = result.columns.iter().map(|c| c.name.as_str()).collect();
    assert_eq!(
        names,
        ["carrier", "distance", "flights", "delay", "flight_ts", "tags", "geo.city"],
        "no virtual columns"
    );
    let result = world.query("SELECT $segmentName FROM flights WHERE $segmentName = 's1'", "", Profile::Mse).unwrap();
    assert_eq!(result.rows(), 2);
    let result = world
        .query(
            "SELECT count(*) AS 'metric' FROM flights GROUP BY carrier ORDER BY 'metric' DESC;\n\nSET timeoutMs=1000;",
            "",
            Profile::Mse,
        )
        .unwrap();
    assert_eq!(rows(&result)[0][0], long(2));
}

#[test]
fn unknown_things_are_named_with_their_place() {
    let world = flights();
    let error = refused(&world, "SELECT carrier,\n  distanze FROM flights");
    assert_eq!(error.code, ErrorCode::UnknownColumn);
    assert_eq!(error.to_string(), "unknown column distanze; did you mean distance? at line 2, column 3");
    let error = refused(&world, "SELECT 1 FROM flihgts");
    assert_eq!(error.code, ErrorCode::TableDoesNotExist);
    assert!(error.to_string().contains("did you mean flights?"), "{error}");
    let error = refused(&world, "SELECT cuont(*) FROM flights");
    assert_eq!(error.code, ErrorCode::QueryValidation);
    assert!(error.to_string().contains("did you mean count?"), "{error}");
    let error = refused(&world, "SELECT distance FROM flights WHERE carrier = \"it's\"");
    assert_eq!(error.to_string(), "unknown column it's; a text stands in single quotes: 'it''s' at line 1, column 46");
    let error = refused(&world, "SELECT count(*),\n  carrier FROM flights");
    let place = " at line 2, column 3";
    assert!(
        error.to_string().starts_with("carrier must stand in GROUP BY") && error.to_string().ends_with(place),
        "{error}"
    );
    let error = refused(&world, "SELECT carrier, count(*) FROM flights GROUP BY carrier HAVING distance > 1");
    assert!(error.to_string().contains("distance must stand in GROUP BY"), "{error}");
    let error = refused(&world, "insert into flights VALUES (1)");
    assert!(error.to_string().contains("`gamay ingest"), "{error}");
    let error = refused(&world, "SELEC carrier FROM flights");
    assert_eq!(error.code, ErrorCode::SqlParsing);
    assert_eq!(error.position.map(|p| (p.line, p.column)), Some((1, 1)));
    let error = refused(&world, "SELECT carrier FROM flights WHERE (distance > 5");
    assert_eq!(error.code, ErrorCode::SqlParsing);
}

#[test]
fn calls_that_cannot_be_meant_are_named_with_their_place() {
    let world = flights();
    let check = |sql: &str, says: &str, line: u64, column: u64| {
        let error = refused(&world, sql);
        assert!(error.message.contains(says), "{sql}: {error}");
        assert_eq!(error.position.map(|p| (p.line, p.column)), Some((line, column)), "{sql}: {error}");
    };
    check("SELECT cout(*) FROM flights", "did you mean count?", 1, 8);
    check("SELECT abs(1),\n  date_trunc('dya', now())", "'dya'", 2, 3);
    check("SELECT abs(distance) FROM flights WHERE regexp_like(carrier, '(')", "unclosed group", 1, 41);
    check("SELECT carrier, sum(distance), sum(carrier) FROM flights GROUP BY carrier", "sum takes a number", 1, 32);
    check("SELECT sum(carrier) OVER () FROM flights", "sum takes a number", 1, 8);
}

#[test]
fn functions_mean_what_they_mean_to_pinot() {
    let world = flights();
    let one = |expression: &str| answer(&world, &format!("SELECT {expression}")).remove(0).remove(0);
    assert!(one("greatest(1, NULL)").is_null() && one("least(1, NULL)").is_null());
    assert_eq!(one("substr('hello', 1)"), text("ello"));
    assert_eq!(one("substr('hello', 1, 3)"), text("el"));
    assert_eq!(one("substring('hello', 1, 3)"), text("hel"));
    assert_eq!([one("rpad('hello', 3, 'x')"), one("lpad('hello', 3, 'x')")], [text("hello"), text("hello")]);
    // 7 January 2024 was a Sunday.
    assert_eq!(one("CAST(extract(dow FROM TIMESTAMP '2024-01-07 00:00:00') AS LONG)"), long(7));
    assert_eq!(one("CAST(extract(dow FROM TIMESTAMP '2024-01-08 00:00:00') AS LONG)"), long(1));
}

#[test]
fn hostile_texts_end_in_an_answer_or_an_error() {
    let world = flights();
    let ors = (0..10_000).map(|n| format!("distance = {n}")).collect::<Vec<_>>().join(" OR ");
    assert_eq!(answer(&world, &format!("SELECT count(*) FROM flights WHERE {ors}")), [[long(3)]]);
    let nested = format!("SELECT {}1{} FROM flights", "(".repeat(10_000), ")".repeat(10_000));
    let error = refused(&world, &nested);
    assert_eq!(error.code, ErrorCode::SqlParsing);
    assert!(error.message.contains("nested 10000 deep"), "{error}");
    for (prefix, one) in [("NOT ", "true"), ("- ", "1"), ("NOT (", "true"), ("-(", "1")] {
        let close = ")".repeat(if prefix.ends_with('(') { 10_000 } else { 0 });
        let error = refused(&world, &format!("SELECT {}{one}{close} FROM flights", prefix.repeat(10_000)));
        assert!(error.message.contains("deep, the limit is 200") && error.position.is_some(), "{prefix}: {error}");
    }
    let long_sum = format!("SELECT 1{} FROM flights", " + 1".repeat(20_000));
    assert_eq!(refused(&world, &long_sum).code, ErrorCode::SqlParsing);
    let nots = format!("SELECT count(*) FROM flights WHERE {} distance = 1", "NOT ".repeat(20_000));
    assert_eq!(refused(&world, &nots).code, ErrorCode::SqlParsing);
    let huge = format!("SELECT '{}' FROM flights", "x".repeat(10 << 20));
    let error = refused(&world, &huge);
    assert!(error.message.contains("bytes long"), "{error}");
    let unions = vec!["SELECT 1"; 5_000].join(" UNION ALL ");
    assert_eq!(refused(&world, &unions).code, ErrorCode::SqlParsing);
    let subqueries = |depth: usize| {
        let inner = "SELECT carrier FROM flights WHERE carrier IN (".repeat(depth);
        format!("SELECT count(*) FROM flights WHERE carrier IN ({inner}'UA'{})", ")".repeat(depth))
    };
    assert_eq!(answer(&world, &subqueries(10)).len(), 1);
    let error = refused(&world, &subqueries(60));
    assert!(error.message.contains("subqueries inside of expressions are nested more than 16 deep"), "{error}");
}

#[test]
fn multi_value_predicates_and_groups() {
    let world = flights();
    assert_eq!(answer(&world, "SELECT count(*) FROM flights WHERE tags = 'a'"), [[long(2)]]);
    assert_eq!(answer(&world, "SELECT count(*) FROM flights WHERE tags <> 'a'"), [[long(2)]], "<> means all");
    assert_eq!(answer(&world, "SELECT count(*) FROM flights WHERE tags IN ('b', 'c')"), [[long(3)]]);
    assert_eq!(answer(&world, "SELECT count(*) FROM flights WHERE tags NOT IN ('b', 'c')"), [[long(1)]]);
    assert_eq!(answer(&world, "SELECT count(*) FROM flights WHERE tags LIKE 'b%'"), [[long(2)]]);
    assert_eq!(
        answer(&world, "SELECT tags, count(*) FROM flights GROUP BY tags ORDER BY tags"),
        [[text("a"), long(2)], [text("b"), long(2)], [text("c"), long(1)]]
    );
}

/// The groups that the table alone has, whatever stands between it and GROUP BY.
#[test]
fn multi_value_groups_above_a_join() {
    let world = flights();
    let groups = [[text("a"), long(2)], [text("b"), long(2)], [text("c"), long(1)]];
    for from in [
        "flights f JOIN (SELECT DISTINCT carrier AS c FROM flights) d ON d.c = f.carrier",
        "flights f JOIN (SELECT carrier AS c, MAX(delay) AS m FROM flights GROUP BY carrier) d ON d.c = f.carrier OR d.m > 100",
        "(SELECT tags FROM flights LIMIT 100) f",
        "(SELECT tags FROM flights WHERE carrier = 'UA' UNION ALL SELECT tags FROM flights WHERE carrier <> 'UA') f",
    ] {
        assert_eq!(
            answer(&world, &format!("SELECT tags, count(*) FROM {from} GROUP BY tags ORDER BY tags")),
            groups,
            "{from}"
        );
        let distinct = answer(&world, &format!("SELECT DISTINCT tags FROM {from} ORDER BY tags"));
        assert_eq!(distinct, groups.clone().map(|[tag, _]| [tag]), "{from}");
    }
    let pairs = "SELECT a.tags, b.tags, count(*) FROM flights a JOIN flights b ON a.flights = b.flights WHERE a.flights = 2 GROUP BY a.tags, b.tags";
    assert_eq!(answer(&world, pairs).len(), 4);
    let totals = answer(&world, "SELECT tags, count(*) FROM flights GROUP BY ROLLUP(tags) ORDER BY tags");
    assert_eq!(totals[..3], groups);
    assert_eq!(totals[3], [Scalar::Null(Type::STRING), long(5)]);
}

#[test]
fn constant_keys_of_grouping_sets_are_sorted() {
    let world = flights();
    let from = "FROM flights a JOIN flights b ON a.flights = b.flights";
    for (order, wanted) in [("ASC NULLS FIRST", [None, Some("x")]), ("ASC NULLS LAST", [Some("x"), None])] {
        let key = "CASE WHEN false THEN a.carrier ELSE 'x' END";
        let rows = answer(&world, &format!("SELECT {key}, count(*) {from} GROUP BY ROLLUP({key}) ORDER BY 1 {order}"));
        let keys: Vec<_> = rows.into_iter().map(|mut row| row.remove(0)).collect();
        assert_eq!(
            keys,
            wanted.map(|key| key.map_or(Scalar::Null(Type::STRING), |key| Scalar::String(key.into()))),
            "{order}"
        );
    }
}

#[test]
fn a_text_beside_a_number_is_read_as_one() {
    let world = flights();
    let one = |expression: &str| answer(&world, &format!("SELECT {expression}")).remove(0).remove(0);
    for holds in [
        "10 > '9'",
        "'9' < 10",
        "length('abcdefghij') > '9'",
        "5 BETWEEN '1' AND '10'",
        "10 IN ('9', '10')",
        "'10' IN (9, 10.0)",
        "CASE 10 WHEN '010' THEN true ELSE false END",
        "1 IS NOT DISTINCT FROM '01'",
        "'10' || '' > 9",
    ] {
        assert_eq!(one(holds), Scalar::Boolean(true), "{holds}");
    }
    let joined = "SELECT count(*) FROM flights a JOIN flights b ON a.flights = b.flights";
    for (condition, rows) in [
        (" WHERE a.distance + b.distance > '9'", 3),
        (" AND a.distance + b.distance BETWEEN '9' AND '50'", 2),
        (" HAVING count(*) > '10'", 0),
    ] {
        let count = answer(&world, &format!("{joined}{condition}"));
        assert_eq!(count.first().map_or(0, |row| if row[0] == long(rows) { rows } else { -1 }), rows, "{condition}");
    }
    for wrong in ["now() > '2024-01-01'", "5 = 'abc'", "5 IN ('x')"] {
        assert!(refused(&world, &format!("SELECT {wrong}")).message.contains("is no number"), "{wrong}");
    }
    let time = world.query("SELECT now() > '2024-01-01', now()", "nowIsTimestamp=true", Profile::Mse).unwrap();
    assert_eq!((time.columns[1].ty, &rows(&time)[0][0]), (Type::TIMESTAMP, &Scalar::Boolean(true)));
}

/// A call means the same before and after one of its arguments was found to be NULL.
#[test]
fn nulls_keep_their_types() {
    let world = flights();
    let types = |sql: &str| {
        let result = world.query(sql, "", Profile::Mse).unwrap_or_else(|e| panic!("{sql}: {e}"));
        assert!(rows(&result).iter().flatten().all(Scalar::is_null), "{sql}");
        result.columns.iter().map(|column| column.ty).collect::<Vec<_>>()
    };
    for (expression, ty) in [
        ("NULL - NULL", Type::INT),
        ("NULL || NULL", Type::STRING),
        ("NULL + 1.5", Type::DOUBLE),
        ("CAST(NULL AS INT) * 2", Type::INT),
        ("CAST(NULL AS DOUBLE) + 1", Type::DOUBLE),
        ("NULLIF(1, 1) + NULLIF(2, 2)", Type::INT),
        ("abs(NULLIF(1, 1))", Type::INT),
        ("greatest(NULLIF(1.5, 1.5), 1)", Type::DOUBLE),
    ] {
        assert_eq!(types(&format!("SELECT {expression}")), [ty], "{expression}");
        let joined = "FROM flights a JOIN flights b ON a.carrier = b.carrier";
        assert_eq!(types(&format!("SELECT {expression} {joined}")), [ty], "{expression}");
    }
}

#[test]
fn times_move_by_all_parts_of_an_interval() {
    let world = flights();
    let one = |expression: &str| answer(&world, &format!("SELECT CAST({expression} AS STRING)")).remove(0).remove(0);
    for (expression, time) in [
        ("TIMESTAMP '2024-01-31' + INTERVAL '1 month 2 days'", "2024-03-02 00:00:00.0"),
        ("TIMESTAMP '2024-02-29' + INTERVAL '2 days 1 year 1 month'", "2025-03-31 00:00:00.0"),
        ("TIMESTAMP '2024-03-31' - INTERVAL '1 month 1 hour'", "2024-02-28 23:00:00.0"),
        ("INTERVAL '1' DAY + TIMESTAMP '2024-02-29'", "2024-03-01 00:00:00.0"),
    ] {
        assert_eq!(one(expression), text(time), "{expression}");
    }
    for wrong in ["'1 month 2'", "'1-2' YEAR TO MONTH", "'x days'"] {
        refused(&world, &format!("SELECT TIMESTAMP '2024-01-31' + INTERVAL {wrong}"));
    }
}

#[test]
fn text_literals_are_what_stands_beside_them() {
    let world = flights();
    let sql = "SELECT COALESCE(distance, '7'), CASE WHEN flights > 2 THEN '5' ELSE distance END, \
               COALESCE(flight_ts, '2024-01-01'), NULLIF(flights, '3') FROM flights WHERE flights = 3";
    let row = answer(&world, sql).remove(0);
    assert_eq!(row, [Scalar::Int(7), Scalar::Int(5), Scalar::Timestamp(1), Scalar::Null(Type::LONG)]);
    let mixed = refused(&world, "SELECT CASE WHEN flights > 2 THEN 'many' ELSE distance END FROM flights");
    assert!(mixed.message.contains("mix types"), "{mixed}");
}

/// An ORDER BY's name alone is that of the answer; in an expression it is the column.
#[test]
fn aliases_that_are_columns_too() {
    let world = flights();
    let first = |sql: &str| answer(&world, sql).remove(0).remove(0);
    for (sql, expected) in [
        ("SELECT -flights AS flights FROM flights ORDER BY flights", long(-4)),
        ("SELECT -flights AS flights FROM flights ORDER BY -flights", long(-4)),
        ("SELECT -flights AS flights FROM flights ORDER BY flights + 0", long(-1)),
        ("SELECT -flights AS flights FROM flights f ORDER BY f.flights", long(-1)),
        ("SELECT -flights AS x FROM flights ORDER BY x + 0", long(-4)),
        ("SELECT SUM(flights) AS flights FROM flights GROUP BY carrier ORDER BY SUM(flights)", long(2)),
        ("SELECT -MAX(flights) AS flights FROM flights GROUP BY carrier ORDER BY MAX(flights)", long(-2)),
        ("SELECT SUM(flights) AS flights FROM flights GROUP BY carrier ORDER BY -flights", long(4)),
        ("SELECT -flights AS flights FROM flights GROUP BY -flights ORDER BY -flights", long(-4)),
        ("SELECT -flights AS flights FROM flights GROUP BY flights ORDER BY flights % 10", long(-1)),
        ("SELECT -flights AS flights FROM flights GROUP BY 1 ORDER BY flights", long(-4)),
    ] {
        let result = world.query(sql, "", Profile::Mse).unwrap_or_else(|e| panic!("{sql}: {e}"));
        assert_eq!(first(sql), expected, "{sql}");
        assert!(result.columns[0].name == "flights" || sql.contains("AS x"), "{sql}");
    }
}

#[test]
fn dates_count_days() {
    let world = flights();
    let time = |text: &str| Scalar::Timestamp(shard_plan::datetime::parse_timestamp(text).unwrap());
    for (sql, expected) in [
        ("DATE '2024-03-01' - 1", time("2024-02-29")),
        ("7 + CAST('2024-02-28' AS DATE)", time("2024-03-06")),
        ("DATE '2024-03-01' - 1 + 2", time("2024-03-02")),
        ("DATE '2024-03-01' - DATE '2024-02-01'", long(29)),
        ("DATE(TIMESTAMP '2024-03-01 17:00:00')", time("2024-03-01")),
        ("TO_DATE('01.03.2024', 'DD.MM.YYYY')", time("2024-03-01")),
        ("TO_TIMESTAMP('2024-03-01 17:05:06.250000', 'YYYY-MM-DD HH24:MI:SS.US')", time("2024-03-01 17:05:06.25")),
        ("TO_TIMESTAMP('2024-03-01T17:05', 'YYYY-MM-DD\"T\"HH24:MI')", time("2024-03-01 17:05:00")),
        ("CURRENT_DATE - 30 < CURRENT_DATE - 29", Scalar::Boolean(true)),
    ] {
        assert_eq!(answer(&world, &format!("SELECT {sql}")), [[expected]], "{sql}");
    }
    refused(&world, "SELECT TO_TIMESTAMP('1', 'QQ')");
}

#[test]
fn similar_to_is_about_the_whole_text() {
    let world = flights();
    let count =
        |pattern: &str| answer(&world, &format!("SELECT count(*) FROM flights WHERE carrier SIMILAR TO '{pattern}'"));
    for (pattern, rows) in [("U|A", 0), ("U%", 2), ("(U|A)_", 3), ("[A-D]+", 1), ("D.", 0)] {
        assert_eq!(count(pattern), [[long(rows)]], "{pattern}");
    }
}

/// The inner side of `=` is an expression, or has another type.
#[test]
fn subqueries_beside_expressions() {
    let world = flights();
    for (sql, expected) in [
        (
            "SELECT v.x, (SELECT COUNT(*) FROM flights f WHERE f.distance = v.x) AS n FROM (VALUES (10), (13)) v(x) ORDER BY 1",
            [1, 0],
        ),
        (
            "SELECT v.x, (SELECT MAX(f.flights) FROM flights f WHERE LOWER(f.carrier) = v.x) AS n FROM (VALUES ('dl'), ('ua')) v(x) ORDER BY 1",
            [2, 3],
        ),
    ] {
        let found: Vec<Scalar> = answer(&world, sql).into_iter().map(|mut row| row.remove(1)).collect();
        assert_eq!(found, expected.map(long), "{sql}");
    }
    let sql = "SELECT DISTINCT carrier, MAX(distance) OVER (PARTITION BY carrier) AS far FROM flights LIMIT 10";
    assert_eq!(answer(&world, sql).len(), 3);
}

/// Pinot's first engine takes an alias for a key before a column of that name, SQL the column.
#[test]
fn keys_that_are_aliases_too() {
    let world = flights();
    let groups =
        |sql: &str, profile| rows(&world.query(sql, "", profile).unwrap_or_else(|e| panic!("{sql}: {e}"))).len();
    let sql = "SELECT flights % 2 AS flights, COUNT(*) FROM flights GROUP BY flights";
    assert_eq!((groups(sql, Profile::Sse), groups(sql, Profile::Mse)), (2, 4));
    let sql = "SELECT carrier, SUM(flights) AS flights FROM flights GROUP BY carrier HAVING flights > 2";
    assert_eq!((groups(sql, Profile::Sse), groups(sql, Profile::Mse)), (2, 2));
}

#[test]
fn distinct_rows_are_ordered_by_what_they_have() {
    let world = flights();
    for (sql, expected) in [
        ("SELECT DISTINCT LOWER(carrier) FROM flights ORDER BY LOWER(carrier) DESC", 3),
        ("SELECT DISTINCT flights % 2 AS odd FROM flights ORDER BY flights % 2", 2),
        // The key of the order is there twice.
        (
            "SELECT DISTINCT a.carrier, b.carrier FROM flights a JOIN flights b ON a.carrier = b.carrier ORDER BY a.carrier, b.carrier",
            3,
        ),
    ] {
        assert_eq!(answer(&world, sql).len(), expected, "{sql}");
    }
    // The order is by the second column, not by the number 2.
    let rows = answer(&world, "SELECT DISTINCT 2 AS two, flights FROM flights ORDER BY 2 DESC");
    let second: Vec<_> = rows.into_iter().map(|row| row[1].clone()).collect();
    assert_eq!(second, [long(4), long(3), long(2), long(1)]);
}

#[test]
fn windows_say_what_their_names_say() {
    let world = flights();
    let sql = |window: &str, clause: &str| {
        format!("SELECT flights, SUM(flights) OVER {window} AS s FROM flights WINDOW {clause} ORDER BY flights")
    };
    let expected = [[long(1), long(1)], [long(2), long(2)], [long(3), long(4)], [long(4), long(4)]];
    for (window, clause) in [
        ("(w ORDER BY flights)", "w AS (PARTITION BY carrier)"),
        ("W", "w AS (PARTITION BY carrier ORDER BY flights)"),
        ("v", "w AS (PARTITION BY carrier), v AS (w ORDER BY flights)"),
        ("(v ROWS UNBOUNDED PRECEDING)", "w AS (PARTITION BY carrier ORDER BY flights), v AS w"),
    ] {
        assert_eq!(answer(&world, &sql(window, clause)), expected, "{window} {clause}");
    }
    let unknown = refused(&world, &sql("x", "w AS (PARTITION BY carrier)"));
    assert!(unknown.message.contains("no window x"), "{unknown}");
    refused(&world, &sql("(w PARTITION BY carrier)", "w AS (PARTITION BY carrier)"));
}

#[test]
fn an_order_within_an_aggregate_is_kept_or_refused() {
    let world = flights();
    let sql = |call: &str| format!("SELECT {call} FROM flights WHERE distance > 0");
    assert_eq!(answer(&world, &sql("LISTAGG(carrier, '-' ORDER BY carrier)")), [[text("AA-DL-UA")]]);
    assert_eq!(answer(&world, &sql("SUM(flights ORDER BY delay DESC)")), [[long(7)]]);
    assert_eq!(answer(&world, &sql("LISTAGG(carrier, '-' ORDER BY carrier DESC)")), [[text("UA-DL-AA")]]);
    for call in ["LISTAGG(carrier, '-' ORDER BY carrier DESC) OVER ()", "ARRAY_AGG(flights ORDER BY delay) OVER ()"] {
        assert!(refused(&world, &sql(call)).message.contains("ascending order"), "{call}");
    }
}

#[test]
fn select_without_from() {
    let world = flights();
    let result = world.query("SELECT 1 AS test_column, 'x' AS t, 2.5, NULL", "", Profile::Sse).unwrap();
    assert_eq!(result.columns[0].ty, Type::INT);
    assert_eq!(rows(&result)[0][..3], [Scalar::Int(1), text("x"), Scalar::Double(2.5)]);
    assert_eq!(rows(&result)[0][3], Scalar::Null(Type::STRING));
}

#[test]
fn the_clock_is_read_once_a_query() {
    let world = flights();
    let sql = "SELECT now() - ago('PT1H'), now() = now() FROM flights LIMIT 1";
    assert_eq!(answer(&world, sql), [[long(3_600_000), Scalar::Boolean(true)]]);
    for sql in ["SELECT now() FROM flights LIMIT 1", "SELECT now()", "SELECT max(flights + now()) FROM flights"] {
        let first = answer(&world, sql);
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert_ne!(first, answer(&world, sql), "{sql}");
    }
}

#[test]
fn a_leaf_that_only_counts_rows() {
    let world = flights();
    assert_eq!(answer(&world, "SELECT count(*) FROM flights a CROSS JOIN flights b"), [[long(16)]]);
    assert_eq!(answer(&world, "SELECT count(*) FROM (SELECT carrier FROM flights GROUP BY carrier) q"), [[long(3)]]);
}

#[test]
fn overflow_names_the_expression() {
    let world = flights();
    let error = refused(&world, "SELECT flights + 9223372036854775807 FROM flights");
    assert_eq!(error.code, ErrorCode::QueryExecution);
    assert!(error.message.contains("plus") || error.message.contains('+'), "{error}");
    let error = refused(
        &world,
        "SELECT a.flights * 9223372036854775807 FROM flights a JOIN flights b ON a.flights = b.flights",
    );
    assert_eq!(error.code, ErrorCode::QueryExecution, "{error}");
    let error = refused(&world, "SELECT -(-9223372036854775807 - 1)");
    assert!(error.message.ends_with("in -(-9223372036854775808)"), "{error}");
}

#[test]
fn joins_push_filters_and_aggregates_into_leaves() {
    let world = flights();
    let sql = "SELECT a.carrier, b.n FROM flights a JOIN (SELECT carrier, count(*) AS n FROM flights WHERE distance > 15 GROUP BY carrier) b \
               ON a.carrier = b.carrier WHERE a.delay > 1 ORDER BY 1";
    let planned = world.planner.plan(&world.request(sql, "", Profile::Mse), world.as_ref()).unwrap();
    let leaves = planned.plan.leaves();
    assert_eq!(leaves.len(), 2);
    assert!(leaves.iter().all(|l| l.filter.is_some()), "{leaves:?}");
    assert!(leaves.iter().any(|l| matches!(l.output, Output::Groups { .. })));
    assert_eq!(answer(&world, sql), [[text("DL"), long(1)]]);
}

#[test]
fn every_benchmark_query_is_one_leaf() {
    let mut world = World::new();
    let table = |columns: &str| {
        columns
            .split_whitespace()
            .map(|c| {
                let (name, ty) = c.split_once(':').unwrap();
                column(name, Type::single(segfmt::DataType::from_pinot_name(ty).unwrap()))
            })
            .collect::<Vec<_>>()
    };
    let tables = [
        ("flights", "origin:STRING destination:STRING delay:INT distance:INT flight_ts:TIMESTAMP"),
        (
            "nycflights",
            "carrier:STRING dep_delay:DOUBLE arr_delay:DOUBLE distance:INT tailnum:STRING dest:STRING origin:STRING month:INT hour:INT",
        ),
        (
            "hits",
            "adv_engine_id:INT resolution_width:INT bytes_sent:LONG load_ms:INT duration_ms:INT revenue:DOUBLE user_id:LONG search_phrase:STRING region_id:INT url:STRING counter_id:INT event_time:TIMESTAMP is_refresh:INT watch_id:LONG",
        ),
        (
            "lineorder_flat",
            "lo_extendedprice:INT lo_discount:INT d_year:INT lo_quantity:INT d_yearmonthnum:INT d_weeknuminyear:INT lo_revenue:INT p_brand:STRING p_category:STRING s_region:STRING c_nation:STRING s_nation:STRING c_region:STRING c_city:STRING s_city:STRING d_yearmonth:STRING lo_supplycost:INT p_mfgr:STRING",
        ),
    ];
    for (name, columns) in tables {
        let columns = table(columns);
        let empty = vec![Vec::new(); columns.len()];
        world.add(table_info(name, columns), empty);
    }
    let world = Arc::new(world);
    let mut count = 0;
    for file in ["flights", "hits", "ssb_flat"] {
        let path = format!("{}/tests/queries/{file}.sql", env!("CARGO_MANIFEST_DIR"));
        for sql in std::fs::read_to_string(path).unwrap().lines().filter(|l| !l.trim().is_empty()) {
            for profile in [Profile::Sse, Profile::Mse] {
                leaf(&world, sql, profile);
                world.query(sql, "", profile).unwrap_or_else(|e| panic!("{sql}: {e}"));
            }
            count += 1;
        }
    }
    assert_eq!(count, 44);
}

#[test]
fn comparisons_with_the_elements_of_an_array() {
    let world = flights();
    for (condition, rows) in [
        ("carrier = ANY (ARRAY['UA', 'AA'])", 3),
        ("carrier <> ALL (ARRAY['UA', 'AA'])", 1),
        ("distance > ANY (ARRAY[15, 35])", 2),
        ("distance > ALL (ARRAY[15, 35])", 1),
        ("NOT distance > ALL (ARRAY[15, 35])", 2),
        ("carrier = ANY (ARRAY[])", 0),
        ("carrier = ALL (ARRAY[])", 4),
    ] {
        let sql = format!("SELECT count(*) FROM flights WHERE {condition}");
        assert_eq!(answer(&world, &sql), [[long(rows)]], "{condition}");
    }
}

#[test]
fn operators_and_clocks_of_postgres() {
    let world = flights();
    for (condition, rows) in [
        ("carrier ~ '^[UD]'", 3),
        ("carrier !~ 'A'", 1),
        ("carrier ~* 'ua'", 2),
        ("carrier !~* 'a$'", 1),
        ("flight_ts < CURRENT_DATE AND CURRENT_DATE <= CURRENT_TIMESTAMP", 4),
        ("CURRENT_DATE = CAST(CURRENT_DATE AS DATE)", 4),
        ("date_part('year', flight_ts) = 1970 AND clock_timestamp() > flight_ts", 4),
        ("to_char(flight_ts, 'FMDay DD') = 'Friday 02'", 1),
    ] {
        let sql = format!("SELECT count(*) FROM flights WHERE {condition}");
        assert_eq!(answer(&world, &sql), [[long(rows)]], "{condition}");
    }
}

/// The parser tries several readings of what is no SQL, at each bracket.
#[test]
fn nested_nonsense_is_refused_at_once() {
    let world = flights();
    let started = std::time::Instant::now();
    for open in ["ARRAY[", "(SELECT 1 FROM (", "abs(", "(", "CASE WHEN (", "CAST("] {
        for end in ["1", "", ")", "1 1"] {
            let error = refused(&world, &format!("SELECT {}{end}", open.repeat(60)));
            assert_eq!(error.code, ErrorCode::SqlParsing, "{open}: {error}");
        }
    }
    assert!(started.elapsed().as_secs() < 60, "{:?}", started.elapsed());
}

/// Also with other literals, which find the plan in the cache.
#[test]
fn a_subquery_of_one_value_runs_before_its_leaf() {
    let world = flights();
    for (at_most, expected) in [(1000, 1), (12, 1), (0, 0)] {
        let sql = format!(
            "SELECT COUNT(*) FROM flights WHERE distance = (SELECT MAX(distance) FROM flights WHERE distance <= {at_most})"
        );
        let planned = world.planner.plan(&world.request(&sql, "", Profile::Mse), world.as_ref()).unwrap();
        assert!(matches!(planned.plan.body, Body::Leaf { .. }), "{:?}", planned.plan.body);
        assert_eq!((planned.plan.leaves().len(), planned.cached), (2, at_most != 1000));
        assert_eq!(answer(&world, &sql), [[long(expected)]], "{sql}");
    }
    let error =
        refused(&world, "SELECT COUNT(*) FROM flights WHERE distance > (SELECT SUM(distance) / 0 FROM flights)");
    assert_eq!(error.code, ErrorCode::QueryExecution, "{error}");
}
