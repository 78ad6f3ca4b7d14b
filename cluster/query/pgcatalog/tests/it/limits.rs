//! Short statements that stand for huge values or expressions are refused before those are built.

use crate::{ask, rows};

fn nest(template: &str, innermost: &str, depth: usize) -> String {
    (0..depth).fold(innermost.to_owned(), |inner, _| template.replace("{}", &inner))
}

fn state(sql: &str) -> &'static str {
    ask(sql, &[]).map_or_else(|error| error.state, |_| "answered")
}

#[test]
fn operands_that_double_at_each_level_are_refused() {
    for template in
        ["coalesce({}, 1)", "nullif({}, 1)", "({} BETWEEN 1 AND 2)", "CASE {} WHEN 1 THEN 1 WHEN 2 THEN 2 END"]
    {
        assert_eq!(state(&format!("SELECT {} FROM pg_am", nest(template, "oid", 40))), "54001", "{template}");
    }
    assert_eq!(rows(&format!("SELECT {} FROM pg_am", nest("coalesce({}, 1)", "7", 10))), "7");
    assert_eq!(state(&nest("SELECT *, * FROM ({}) t", "SELECT oid FROM pg_am", 40)), "54011");
}

#[test]
fn values_that_multiply_are_refused() {
    let wide = format!("'{}'", "a".repeat(10_000));
    let many = "generate_series(1, 10000)";
    for value in [
        format!("replace({wide}, 'a', {wide})"),
        format!("regexp_replace({wide}, 'a', {wide}, 'g')"),
        format!("array_to_string(ARRAY(SELECT {many}), {wide})"),
        format!("array_to_string(ARRAY(SELECT {wide} FROM {many}), '')"),
        format!("concat_ws({wide}{})", ", 1".repeat(10_000)),
        format!("(SELECT string_agg('a', {wide}) FROM {many})"),
        format!("string_to_array(replace({wide}, 'a', '{}'), ',')", ",".repeat(100)),
        nest("ARRAY[ROW({})]", "'\"'", 40),
    ] {
        assert_eq!(state(&format!("SELECT {value} FROM pg_am")), "54000", "{value:.40}");
    }
    for doubled in ["s || s", "ARRAY[s, s]"] {
        let sql = nest(&format!("SELECT {doubled} AS s FROM ({{}}) t"), &format!("SELECT {wide} AS s FROM pg_am"), 40);
        assert_eq!(state(&sql), "54000", "{doubled}");
    }
}
