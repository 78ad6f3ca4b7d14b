//! The SQL of clients, judged by PostgreSQL's own answers, and the catalog of a small database.

mod limits;
mod nesting;
mod relations;

use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_pgcatalog::{Answer, CatalogQuery, Column, Database, Error, Table, Ty, Value};

fn database() -> Database {
    let column = |name: &str, ty, not_null| Column { name: name.to_owned(), ty, not_null };
    Database {
        name: "postgres".to_owned(),
        user: "postgres".to_owned(),
        version: "0".to_owned(),
        now: "2024-02-29 12:30:00.5".to_owned(),
        tables: vec![
            Table {
                oid: 16_385,
                schema: "public".to_owned(),
                is_view: false,
                name: "flights".to_owned(),
                columns: vec![
                    column("carrier", Ty::TEXT, false),
                    column("delays", Ty::INT4.array(), false),
                    column("at", Ty::TIMESTAMP, true),
                ],
                rows: 7,
            },
            Table {
                oid: 16_390,
                schema: "public".to_owned(),
                name: "Air Ports".to_owned(),
                is_view: false,
                columns: vec![column("n", Ty::INT8, false)],
                rows: 0,
            },
            Table {
                oid: 16_400,
                schema: "system".to_owned(),
                is_view: true,
                name: "nodes".to_owned(),
                columns: vec![column("name", Ty::TEXT, false)],
                rows: 0,
            },
        ],
        functions: vec!["datetrunc".to_owned()],
        settings: vec![("search_path".to_owned(), "public".to_owned())],
    }
}

fn ask(sql: &str, params: &[Value]) -> Result<Answer, Error> {
    let query = CatalogQuery::parse(sql).ok_or_else(|| Error::new("", "not for the catalog"))?;
    query.run(&database(), params, &|| Ok(()))
}

fn text(answer: &Answer) -> String {
    let cell = |value: &Value| if value.is_null() { "<null>".to_owned() } else { value.text() };
    let rows = answer.rows.iter().map(|row| row.iter().map(cell).collect::<Vec<_>>().join("\t"));
    rows.collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn rows(sql: &str) -> String {
    match ask(sql, &[]) {
        Ok(answer) => text(&answer),
        Err(error) => panic!("{sql}\n{error:?}"),
    }
}

#[test]
fn answers_are_those_of_postgres() {
    let mut wrong = Vec::new();
    let blocks = include_str!("answers.txt").split("\n\n").filter(|block| !block.trim().is_empty());
    for block in blocks {
        let (sql, expected) = block.split_once('\n').unwrap_or((block, ""));
        let found = match ask(sql, &[]) {
            Ok(answer) => text(&answer),
            Err(error) => format!("{error:?}"),
        };
        if found != expected.trim_end_matches('\n') {
            wrong.push(format!("{sql}\n  expected {expected:?}\n  found    {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn tables_and_their_columns() {
    assert_eq!(
        rows(
            "SELECT n.nspname, c.relname, pg_catalog.pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class c \
              LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r','p','') \
              AND n.nspname <> 'pg_catalog' AND n.nspname !~ '^pg_toast' AND pg_catalog.pg_table_is_visible(c.oid) ORDER BY 1,2"
        ),
        "public\tAir Ports\tpostgres\npublic\tflights\tpostgres"
    );
    let columns = "SELECT a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod), \
                   (SELECT pg_catalog.pg_get_expr(d.adbin, d.adrelid, true) FROM pg_catalog.pg_attrdef d \
                   WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.atthasdef), a.attnotnull \
                   FROM pg_catalog.pg_attribute a WHERE a.attrelid = '16385' AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";
    assert_eq!(
        rows(columns),
        "carrier\ttext\t<null>\tf\ndelays\tinteger[]\t<null>\tf\nat\ttimestamp without time zone\t<null>\tt"
    );
    assert_eq!(
        rows(
            "SELECT column_name, data_type, udt_name, is_nullable FROM information_schema.columns WHERE table_name = 'flights' ORDER BY ordinal_position"
        ),
        "carrier\ttext\ttext\tYES\ndelays\tARRAY\t_int4\tYES\nat\ttimestamp without time zone\ttimestamp\tNO"
    );
    assert_eq!(
        rows("SELECT 'flights'::regclass::oid, 16390::regclass, '\"Air Ports\"'::regclass"),
        "16385\t\"Air Ports\"\t\"Air Ports\""
    );
    assert_eq!(ask("SELECT 'nothing'::regclass", &[]).unwrap_err().state, "42P01");
    assert_eq!(
        rows(
            "SELECT nspname, pg_table_is_visible(c.oid), c.oid::regclass, relkind FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
                     WHERE nspname !~ '^pg_|^inf|^pub'"
        ),
        "system\tf\tsystem.nodes\tv"
    );
}

#[test]
fn what_is_empty_has_any_column() {
    let keys = "SELECT c.relname, i.indisprimary, i.something_newer FROM pg_class c LEFT JOIN pg_index i ON i.indrelid = c.oid \
                LEFT JOIN pg_constraint k ON k.conrelid = c.oid AND k.contype = 'p' WHERE c.relname = 'flights'";
    assert_eq!(rows(keys), "flights\t<null>\t<null>");
    assert_eq!(rows("SELECT conname FROM pg_constraint JOIN pg_class ON conrelid = oid"), "");
    let error = ask("SELECT relnane FROM pg_class", &[]).unwrap_err();
    assert_eq!((error.state, error.position), ("42703", Some((1, 8))));
}

#[test]
fn types_are_told_before_there_are_rows() {
    let answer = ask("SELECT oid, relname, relkind, relhasindex, relnatts, reltuples, oid::regclass, ARRAY[oid], count(*) AS c FROM pg_class WHERE false GROUP BY 1, 2, 3, 4, 5, 6", &[]).unwrap();
    let types: Vec<Ty> = answer.columns.iter().map(|(_, ty)| *ty).collect();
    assert_eq!(types, [Ty::OID, Ty::NAME, Ty::CHAR, Ty::BOOL, Ty::INT2, Ty::FLOAT4, Ty::TEXT, Ty::OIDS, Ty::INT8]);
}

#[test]
fn parameters() {
    let sql = "SELECT relname FROM pg_class WHERE relname = $1 AND oid = ANY ($2::oid[])";
    let answer = ask(sql, &["flights".into(), Value::array([Value::Int(16_385)])]).unwrap();
    assert_eq!(text(&answer), "flights");
    assert_eq!(ask(sql, &[]).unwrap_err().state, "42P02");
}

#[test]
fn queries_of_users_are_left_alone() {
    for sql in [
        "SELECT carrier FROM flights",
        "SELECT count(*) FROM flights, pg_class",
        "SELECT current_user FROM flights",
        "SELECT 1",
        "SELECT user_id FROM versions",
        "WITH pg_x AS (SELECT 1) SELECT * FROM pg_x",
        "DROP TABLE pg_class",
        "SELECT FROM pg_class WHERE",
    ] {
        assert!(CatalogQuery::parse(sql).is_none(), "{sql}");
    }
    for sql in [
        "SELECT version()",
        "select CURRENT_SCHEMA",
        "SELECT * FROM PG_CLASS",
        "SELECT * FROM information_schema.tables t",
    ] {
        assert!(CatalogQuery::parse(sql).is_some(), "{sql}");
    }
    // Of another version of PostgreSQL: missed by name.
    assert_eq!(ask("SELECT * FROM pg_catalog.pg_future", &[]).unwrap_err().state, "42P01");
}

#[test]
fn nothing_runs_forever() {
    let stop = || Err(Error::new("57014", "stop"));
    let query =
        CatalogQuery::parse("SELECT count(*) FROM pg_type a, pg_type b, pg_type c, pg_type d, pg_type e").unwrap();
    assert_eq!(query.run(&database(), &[], &stop).unwrap_err().state, "57014");
    let endless = "WITH RECURSIVE t AS (SELECT 1 AS n FROM pg_am UNION ALL SELECT n + 1 FROM t) SELECT count(*) FROM t";
    let steps = AtomicUsize::new(0);
    let stop = || if steps.fetch_add(1, Ordering::Relaxed) > 1_000 { Err(Error::new("57014", "stop")) } else { Ok(()) };
    assert_eq!(CatalogQuery::parse(endless).unwrap().run(&database(), &[], &stop).unwrap_err().state, "57014");
    assert_eq!(ask("SELECT g FROM generate_series(1, 9000000000) g", &[]).unwrap_err().state, "54000");
}

/// On a thread as small as those that read from clients.
#[test]
fn no_text_is_too_deep() {
    let nested = |open: &str, close: &str, depth: usize| {
        format!("SELECT {}1{} FROM pg_am", open.repeat(depth), close.repeat(depth))
    };
    let started = std::time::Instant::now();
    for depth in [5_000, 150, 40, 10] {
        for (open, close) in [
            ("(", ")"),
            ("(SELECT ", " FROM pg_am)"),
            ("CASE WHEN true THEN ", " END"),
            ("- ", ""),
            ("NOT ", ""),
            ("ARRAY[", "]"),
            ("abs(", ")"),
            ("(SELECT 1 FROM (", ") t)"),
        ] {
            let sql = nested(open, close, depth);
            let _ = CatalogQuery::parse(&sql).map(|query| query.run(&database(), &[], &|| Ok(())));
        }
    }
    let chain = |link: &str, count: usize| format!("SELECT 1 FROM pg_am WHERE amname = 'x'{}", link.repeat(count));
    for link in [" OR 1 = 2", " || 'a'", " AND true", " = 1", "::text"] {
        for count in [200_000, 6_000] {
            let _ = CatalogQuery::parse(&chain(link, count)).map(|query| query.run(&database(), &[], &|| Ok(())));
        }
    }
    assert!(started.elapsed().as_secs() < 60);
    assert_eq!(rows(&nested("abs(", ")", 9)), "1");
    assert_eq!(rows(&chain(" OR 1 = 2", 6_000)), "");
}

/// As many tables as a large installation has: joins must find their rows.
#[test]
fn a_thousand_tables_are_joined_by_their_numbers() {
    let mut large = database();
    large.tables = (0..1_000u32)
        .map(|n| Table {
            oid: 20_000 + n,
            schema: "public".to_owned(),
            is_view: false,
            name: format!("t{n}"),
            columns: (0..40).map(|c| Column { name: format!("c{c}"), ty: Ty::INT4, not_null: false }).collect(),
            rows: 1,
        })
        .collect();
    let sql = "SELECT c.relname, a.attname, (SELECT typname FROM pg_type WHERE oid = a.atttypid) FROM pg_class c, pg_namespace n, pg_attribute a \
               LEFT JOIN pg_description d ON d.objoid = a.attrelid WHERE n.oid = c.relnamespace AND a.attrelid = c.oid AND n.nspname = 'public' \
               ORDER BY 1, 2 LIMIT 1";
    let steps = AtomicUsize::new(0);
    let count = || {
        steps.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    let answer = CatalogQuery::parse(sql).unwrap().run(&large, &[], &count).unwrap();
    assert_eq!(text(&answer), "t0\tc0\tint4");
    // Thousands of rows looked at: some passes over the columns, not a thousand.
    assert!(steps.load(Ordering::Relaxed) < 400, "{steps:?}");
}

#[test]
fn every_relation_has_a_number() {
    assert_eq!(
        rows(
            "SELECT count(*) = count(DISTINCT oid), bool_and(relname::regclass = oid) FROM pg_class WHERE relnamespace = 11"
        ),
        "t\tt"
    );
    assert_eq!(rows("SELECT description FROM pg_description WHERE classoid = 'pg_catalog.pg_extension'::regclass"), "");
}

#[test]
fn types_are_read_by_functions_that_have_names() {
    let arrays = "SELECT count(*) = count(*) FILTER (WHERE typcategory = 'A') FROM pg_type WHERE typinput = 'pg_catalog.array_in'::regproc";
    assert_eq!(rows(arrays), "t");
    assert_eq!(rows("SELECT typinput, typsend::text FROM pg_type WHERE typinput = 'int4in'"), "int4in\tint4send");
}

#[test]
fn the_clock_is_that_of_the_query() {
    assert_eq!(
        rows("SELECT now(), current_date, CURRENT_TIMESTAMP, version() IS NULL"),
        "2024-02-29 12:30:00.5\t2024-02-29\t2024-02-29 12:30:00.5\tf"
    );
    assert_eq!(rows("SELECT now() > '2024-01-01', now()::date, current_schema()"), "t\t2024-02-29\tpublic");
}

#[test]
fn keywords() {
    assert_eq!(
        rows(
            "SELECT word, catcode FROM pg_get_keywords() WHERE word <> ALL ('{from}'::text[]) AND word IN ('select', 'from')"
        ),
        "select\tU"
    );
}
