//! The functions that clients call on the catalog.

use crate::error::{Error, Result};
use crate::eval::{is_match, like, regex};
use crate::limits::{ELEMENT_BYTES, admit_search, check_value, join, reserve, reserve_value};
use crate::tables::{Tables, is_visible, quote, split_name};
use crate::types::Ty;
use crate::value::Value;
use sqlparser::keywords::ALL_KEYWORDS;

type Call = fn(&Tables<'_>, &[Value]) -> Result<Value>;

#[derive(Debug, Clone, Copy)]
pub struct Function {
    pub call: Call,
    pub ty: Returns,
    /// NULL where an argument is.
    pub strict: bool,
    /// One row for each element.
    pub set: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Returns {
    Ty(Ty),
    /// Of the first argument.
    First,
    /// Of the first argument's elements.
    Element,
}

/// Names that only a PostgreSQL has, so that a query that calls one is for the catalog.
pub fn is_of_session(name: &str) -> bool {
    name.starts_with("pg_")
        || (name.starts_with("has_") && name.ends_with("_privilege"))
        || matches!(
            name,
            "version"
                | "current_database"
                | "current_catalog"
                | "current_schema"
                | "current_schemas"
                | "current_user"
                | "session_user"
                | "current_role"
                | "user"
                | "current_setting"
                | "set_config"
                | "quote_ident"
                | "quote_literal"
                | "format_type"
                | "obj_description"
                | "col_description"
                | "shobj_description"
                | "to_regclass"
                | "to_regtype"
                | "to_regnamespace"
                | "parse_ident"
                | "inet_server_addr"
                | "inet_server_port"
                | "inet_client_addr"
                | "txid_current"
                | "generate_subscripts"
        )
        || is_in_dialect(name)
}

/// Those of them that the PostgreSQL dialect has too.
pub fn is_in_dialect(name: &str) -> bool {
    matches!(name, "array_to_string" | "string_to_array" | "generate_series" | "unnest")
}

/// By name and number of arguments.
pub fn find(name: &str, args: usize) -> Option<Function> {
    use Returns::{Element, First};
    let ty = Returns::Ty;
    let (text, int, truth) = (ty(Ty::TEXT), ty(Ty::INT4), ty(Ty::BOOL));
    let (returns, call): (Returns, Call) = match (name, args) {
        ("version", 0) => (text, |t, _| Ok(t.database.version_text().into())),
        ("current_database" | "current_catalog", 0) => (ty(Ty::NAME), |t, _| Ok(t.database.name.as_str().into())),
        ("current_schema", 0) => (ty(Ty::NAME), |_, _| Ok("public".into())),
        ("current_schemas", 1) => (ty(Ty::NAMES), |_, a| {
            let own = if a[0].holds() { vec!["pg_catalog", "public"] } else { vec!["public"] };
            Ok(Value::array(own.into_iter().map(Value::from)))
        }),
        ("current_user" | "session_user" | "user" | "current_role", 0) => {
            (ty(Ty::NAME), |t, _| Ok(t.database.user.as_str().into()))
        }
        ("current_setting", 1 | 2) => (text, setting),
        ("set_config", 3) => (text, set_config),
        ("pg_backend_pid" | "txid_current" | "inet_server_port", 0) => (int, |_, _| Ok(0i64.into())),
        ("inet_server_addr" | "inet_client_addr", 0) => (text, |_, _| Ok(Value::Null)),
        ("pg_is_in_recovery" | "pg_is_wal_replay_paused", 0) => (truth, |_, _| Ok(false.into())),
        ("pg_get_userbyid", 1) => (ty(Ty::NAME), |t, _| Ok(t.database.user.as_str().into())),
        ("pg_encoding_to_char", 1) => (ty(Ty::NAME), |_, _| Ok("UTF8".into())),
        ("pg_char_to_encoding", 1) => (int, |_, _| Ok(6i64.into())),
        ("pg_table_is_visible", 1) => (truth, |t, a| {
            let oid = a[0].int()?;
            let object = t.objects().iter().find(|object| i64::from(object.oid) == oid);
            Ok(object.map(|object| is_visible(object.schema)).into())
        }),
        (name, 1) if name.starts_with("pg_") && name.ends_with("_is_visible") => (truth, |_, _| Ok(true.into())),
        ("pg_has_role", _) => (truth, |_, _| Ok(true.into())),
        // Everything can be read, nothing written.
        (name, 2 | 3) if name.starts_with("has_") && name.ends_with("_privilege") => (truth, |_, a| {
            let asked = a.last().map(Value::text).unwrap_or_default().to_ascii_uppercase();
            let granted = ["SELECT", "USAGE", "CONNECT", "EXECUTE", "MEMBER"];
            Ok(asked.split(',').any(|one| granted.iter().any(|g| one.trim().starts_with(g))).into())
        }),
        ("format_type", 2) => {
            return Some(Function {
                call: |_, a| {
                    Ok(if a[0].is_null() {
                        Value::Null
                    } else {
                        Ty(u32::try_from(a[0].int()?).unwrap_or(0)).to_string().into()
                    })
                },
                ty: text,
                strict: false,
                set: false,
            });
        }
        ("to_regclass", 1) => (ty(Ty::REGCLASS), |t, a| Ok(t.object(&dotted(&a[0])?).map(|object| object.oid).into())),
        ("to_regtype", 1) => (ty(Ty::REGTYPE), |_, a| Ok(Ty::parse(&a[0].text()).map(|ty| ty.0).into())),
        ("to_regnamespace", 1) => (ty(Ty::REGNAMESPACE), |t, a| Ok(t.schema(&dotted(&a[0])?).into())),
        ("pg_get_function_result", 1) => (text, |_, _| Ok("\"any\"".into())),
        ("pg_get_function_arguments" | "pg_get_function_identity_arguments", 1) => (text, |_, _| Ok("\"any\"".into())),
        (
            "pg_relation_size" | "pg_total_relation_size" | "pg_table_size" | "pg_indexes_size" | "pg_database_size",
            1 | 2,
        ) => {
            // What a table takes on disk is in system.segments.
            (ty(Ty::INT8), |_, _| Ok(Value::Null))
        }
        ("pg_size_pretty", 1) => (text, |_, a| Ok(format!("{} bytes", a[0].text()).into())),
        ("pg_advisory_unlock_all", 0) => (text, |_, _| Ok("".into())),
        ("pg_get_keywords", 0) => {
            let call: Call = |_, _| Ok(Value::array(ALL_KEYWORDS.iter().map(keyword)));
            return Some(Function { call, ty: text, strict: false, set: true });
        }
        ("pg_options_to_table", 1) => {
            return Some(Function { call: |_, _| Ok(Value::array([])), ty: text, strict: false, set: true });
        }
        // Definitions and comments of what there is none of: indexes, constraints, views, defaults, triggers, partitions.
        (name, _) if name.starts_with("pg_get_") || name.ends_with("_description") || name.starts_with("pg_stat_") => {
            (text, |_, _| Ok(Value::Null))
        }
        ("pg_relation_is_publishable" | "pg_relation_is_updatable" | "pg_column_is_updatable", _) => {
            (truth, |_, _| Ok(false.into()))
        }
        ("pg_tablespace_location", 1) => (text, |_, _| Ok("".into())),
        ("pg_my_temp_schema", 0) => (ty(Ty::OID), |_, _| Ok(0u32.into())),
        ("pg_postmaster_start_time" | "pg_conf_load_time", 0) => (ty(Ty::TIMESTAMPTZ), |_, _| Ok(Value::Null)),

        ("quote_ident", 1) => (text, |_, a| Ok(quote(&a[0].text()).into())),
        ("quote_literal", 1) => (text, |_, a| Ok(format!("'{}'", a[0].text().replace('\'', "''")).into())),
        ("quote_nullable", 1) => {
            return Some(lenient(text, |_, a| match &a[0] {
                Value::Null => Ok("NULL".into()),
                value => Ok(format!("'{}'", value.text().replace('\'', "''")).into()),
            }));
        }
        ("format", 1..) => return Some(lenient(text, formatted)),
        ("parse_ident", 1 | 2) => {
            (ty(Ty::TEXTS), |_, a| Ok(Value::array(split_name(&dotted(&a[0])?).into_iter().map(Value::from))))
        }
        ("lower", 1) => (text, |_, a| Ok(a[0].text().to_lowercase().into())),
        ("upper", 1) => (text, |_, a| Ok(a[0].text().to_uppercase().into())),
        ("length" | "char_length" | "character_length", 1) => {
            (int, |_, a| Ok((a[0].text().chars().count() as i64).into()))
        }
        ("trim" | "btrim" | "ltrim" | "rtrim", 1 | 2) => trimmed(name),
        ("replace", 3) => (text, |_, a| {
            let (text, from, to) = (a[0].text(), a[1].text(), a[2].text());
            if from.is_empty() {
                return Ok(text.into());
            }
            reserve_value(text.len() + text.matches(&from).count() * to.len().saturating_sub(from.len()))?;
            Ok(text.replace(&from, &to).into())
        }),
        ("substring" | "substr", 2 | 3) => (text, substring),
        ("left", 2) => (text, |_, a| {
            let (text, count) = (a[0].text(), a[1].int()?);
            let all = text.chars().count() as i64;
            let count = if count < 0 { (all + count).max(0) } else { count };
            Ok(text.chars().take(usize::try_from(count).unwrap_or(0)).collect::<String>().into())
        }),
        ("split_part", 3) => (text, split_part),
        ("strpos" | "position", 2) => (int, |_, a| {
            let text = a[0].text();
            Ok(text.find(&a[1].text()).map_or(0, |at| text[..at].chars().count() as i64 + 1).into())
        }),
        ("starts_with", 2) => (truth, |_, a| Ok(a[0].text().starts_with(&a[1].text()).into())),
        ("regexp_replace", 3 | 4) => (text, regexp_replace),
        ("like_escape", 2) => (text, like_escape),
        ("like", 2) => (truth, |_, a| Ok(is_match(&like(&a[1].text(), false)?, &a[0].text())?.into())),
        ("abs", 1) => (First, |_, a| Ok(a[0].int()?.saturating_abs().into())),
        (
            "now"
            | "current_timestamp"
            | "localtimestamp"
            | "clock_timestamp"
            | "statement_timestamp"
            | "transaction_timestamp",
            0,
        ) => (ty(Ty::TIMESTAMP), |t, _| Ok(t.database.now.as_str().into())),
        ("current_date", 0) => (ty(Ty::DATE), |t, _| Value::from(t.database.now.as_str()).cast(Ty::DATE)),

        ("array_to_string", 2 | 3) => (text, |_, a| {
            let values = a[0].elements()?;
            join(values.iter().filter_map(|value| if value.is_null() { a.get(2) } else { Some(value) }), &a[1].text())
        }),
        ("string_to_array", 2) => return Some(lenient(ty(Ty::TEXTS), string_to_array)),
        ("array_length" | "array_upper", 2) => (int, |_, a| {
            Ok(match a[0].elements()?.len() {
                0 => Value::Null,
                len => (len as i64).into(),
            })
        }),
        ("array_lower", 2) => (int, |_, a| Ok(if a[0].elements()?.is_empty() { Value::Null } else { 1i64.into() })),
        ("cardinality", 1) => (int, |_, a| Ok((a[0].elements()?.len() as i64).into())),
        ("array_position", 2) => (int, |_, a| {
            Ok(a[0].elements()?.iter().position(|value| value.order(&a[1]).is_eq()).map(|at| at as i64 + 1).into())
        }),
        ("array_cat", 2) => {
            (First, |_, a| Ok(Value::array(a[0].elements()?.iter().chain(a[1].elements()?.iter()).cloned())))
        }
        ("array_append", 2) => (First, |_, a| Ok(Value::array(a[0].elements()?.iter().chain([&a[1]]).cloned()))),
        ("unnest", 1) => return Some(Function { call: |_, a| Ok(a[0].clone()), ty: Element, strict: true, set: true }),
        ("generate_series", 2 | 3) => return Some(Function { call: series, ty: First, strict: true, set: true }),
        ("generate_subscripts", 2 | 3) => {
            let call: Call = |t, a| series(t, &[1i64.into(), (a[0].elements()?.len() as i64).into()]);
            return Some(Function { call, ty: int, strict: true, set: true });
        }
        // Elements with their numbers: fields x and n.
        ("_pg_expandarray", 1) => {
            let call: Call = |_, a| {
                let values = a[0].elements()?;
                reserve(values.len() * ELEMENT_BYTES)?;
                let numbered = values.iter().enumerate();
                Ok(Value::array(
                    numbered.map(|(n, value)| Value::Record([value.clone(), (n as i64 + 1).into()].into())),
                ))
            };
            return Some(Function { call, ty: ty(Ty::RECORD), strict: true, set: true });
        }
        ("concat", _) => return Some(lenient(text, |_, a| Ok(a.iter().map(Value::text).collect::<String>().into()))),
        ("concat_ws", 1..) => {
            return Some(lenient(text, |_, a| join(a[1..].iter().filter(|value| !value.is_null()), &a[0].text())));
        }
        ("row", _) => return Some(lenient(ty(Ty::RECORD), |_, a| Ok(Value::Record(a.into())))),
        ("json_build_object" | "jsonb_build_object", _) => {
            return Some(lenient(ty(Ty::JSON), |_, a| {
                // A control character is written in six.
                reserve_value(6 * crate::limits::row_bytes(a))?;
                let pairs = a
                    .chunks(2)
                    .map(|pair| format!("{:?} : {}", pair[0].text(), json(pair.get(1).unwrap_or(&Value::Null))));
                Ok(format!("{{{}}}", pairs.collect::<Vec<_>>().join(", ")).into())
            }));
        }
        ("greatest" | "least", 1..) => {
            return Some(lenient(
                First,
                if name == "least" {
                    |_, a| Ok(a.iter().filter(|value| !value.is_null()).min_by(|a, b| a.order(b)).cloned().into())
                } else {
                    |_, a| Ok(a.iter().filter(|value| !value.is_null()).max_by(|a, b| a.order(b)).cloned().into())
                },
            ));
        }
        _ => return None,
    };
    Some(Function { call, ty: returns, strict: true, set: false })
}

fn lenient(ty: Returns, call: Call) -> Function {
    Function { call, ty, strict: false, set: false }
}

/// As `pg_get_keywords` lists it: the word, its kind, and what that means.
fn keyword(word: &&str) -> Value {
    Value::Record([word.to_ascii_lowercase().into(), "U".into(), "unreserved".into()].into())
}

fn json(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(_) | Value::Float(_) => value.text(),
        _ => format!("{:?}", value.text()),
    }
}

/// `%s` is a text, `%I` a name, `%L` a literal.
fn formatted(_: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let (pattern, mut values) = (args[0].text(), args[1..].iter());
    let (mut out, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        if c != '%' {
            out.push(c);
            continue;
        }
        let kind = chars.next();
        if kind == Some('%') {
            out.push('%');
            continue;
        }
        let value = values.next().ok_or_else(|| Error::new("22023", "too few arguments for format()"))?;
        match kind {
            Some('s') => out.push_str(&value.text()),
            Some('I') => out.push_str(&quote(&value.text())),
            Some('L') if value.is_null() => out.push_str("NULL"),
            Some('L') => out.push_str(&format!("'{}'", value.text().replace('\'', "''"))),
            other => {
                return Err(Error::new(
                    "22023",
                    format!("unrecognized format() type specifier \"{}\"", other.unwrap_or(' ')),
                ));
            }
        }
    }
    Ok(out.into())
}

fn setting(tables: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let name = args[0].text();
    let found = tables.database.settings.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name));
    match found {
        Some((_, value)) => Ok(value.as_str().into()),
        None if args.get(1).is_some_and(Value::holds) => Ok(Value::Null),
        None => Err(Error::new("42704", format!("unrecognized configuration parameter \"{name}\""))),
    }
}

/// Changes nothing, so it refuses the settings that would change a result.
fn set_config(tables: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let (name, value) = (args[0].text().to_ascii_lowercase(), args[1].text());
    let name = if name == "gamay.dialect" { "dialect".to_owned() } else { name };
    let is_set = |name: &str, value: &str| {
        tables.database.settings.iter().any(|set| set.0.eq_ignore_ascii_case(name) && set.1.eq_ignore_ascii_case(value))
    };
    let matters = name == "dialect" || name.starts_with("gamay.") || name == "timezone" && is_set("dialect", "postgres");
    if matters && !is_set(&name, &value) {
        return Err(Error::new("0A000", format!("set_config cannot change {name}; use SET {name} = ...")));
    }
    Ok(args[1].clone())
}

fn trimmed(name: &str) -> (Returns, Call) {
    let cut: Call = match name {
        "ltrim" => |_, a| trim(a, |text, cut| text.trim_start_matches(cut)),
        "rtrim" => |_, a| trim(a, |text, cut| text.trim_end_matches(cut)),
        _ => |_, a| trim(a, |text, cut| text.trim_matches(cut)),
    };
    (Returns::Ty(Ty::TEXT), cut)
}

fn trim(args: &[Value], cut: impl for<'t> Fn(&'t str, &dyn Fn(char) -> bool) -> &'t str) -> Result<Value> {
    let (text, which) = (args[0].text(), args.get(1).map_or_else(|| " ".to_owned(), Value::text));
    shard_plan::limits::tick_pairs(text.len(), which.len())?;
    Ok(cut(&text, &|c| which.contains(c)).into())
}

/// A name that is about to be split at its dots.
fn dotted(name: &Value) -> Result<String> {
    let name = name.text();
    reserve_value(name.len() + name.matches('.').count() * ELEMENT_BYTES)?;
    Ok(name)
}

fn like_escape(_: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let (pattern, escape) = (args[0].text(), args[1].text());
    if escape.chars().count() > 1 {
        return Err(Error::new("22025", "the ESCAPE of LIKE must be empty or one character"));
    }
    let (mut out, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        match c {
            c if escape.starts_with(c) => out.extend(['\\'].into_iter().chain(chars.next())),
            '\\' => out.push_str("\\\\"),
            c => out.push(c),
        }
    }
    Ok(out.into())
}

fn split_part(_: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let (text, by, at) = (args[0].text(), args[1].text(), args[2].int()?);
    let Some(skipped) = at.unsigned_abs().checked_sub(1).map(|n| n as usize) else { return Ok("".into()) };
    if by.is_empty() {
        return Ok(if skipped == 0 { text.as_str() } else { "" }.into());
    }
    let index = if at > 0 { Some(skipped) } else { text.matches(&by).count().checked_sub(skipped) };
    Ok(index.and_then(|index| text.split(&by).nth(index)).unwrap_or("").into())
}

/// A NULL separator splits into characters, and an empty one not at all.
fn string_to_array(_: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let (text, by) = (args[0].text(), args[1].text());
    let parts = if args[1].is_null() { text.len() } else if by.is_empty() { 1 } else { text.matches(&by).count() };
    reserve_value(text.len() + parts * ELEMENT_BYTES)?;
    Ok(match args {
        [Value::Null, _] => Value::Null,
        _ if text.is_empty() => Value::array([]),
        [_, Value::Null] => Value::array(text.chars().map(|c| c.to_string().into())),
        _ if by.is_empty() => Value::array([text.into()]),
        _ => Value::array(text.split(&by).map(Value::from)),
    })
}

fn regexp_replace(_: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let flags = args.get(3).map(Value::text).unwrap_or_default();
    let (pattern, text) = (regex(&args[1].text(), flags.contains('i'))?, args[0].text());
    let with = args[2].text().replace('\\', "$");
    let (references, most) = (with.matches('$').count(), if flags.contains('g') { usize::MAX } else { 1 });
    let (mut out, mut done) = (String::new(), 0);
    admit_search(&pattern, &text)?;
    for found in pattern.captures_iter(&text).take(most) {
        let whole = found.get_match();
        check_value(out.len() + with.len() + references * whole.len())?;
        // Each search may read the rest of the string.
        shard_plan::limits::tick(text.len() - done)?;
        reserve(with.len() + references * whole.len())?;
        out.push_str(&text[done..whole.start()]);
        found.expand(&with, &mut out);
        done = whole.end();
    }
    reserve(out.len() + text.len())?;
    out.push_str(&text[done..]);
    Ok(out.into())
}

fn substring(_: &Tables<'_>, args: &[Value]) -> Result<Value> {
    let text = args[0].text();
    // `substring(text from pattern)`.
    if let Value::Text(pattern) = &args[1]
        && pattern.parse::<i64>().is_err()
    {
        let found = regex(pattern, false)?;
        admit_search(&found, &text)?;
        let found = found.captures(&text).and_then(|found| found.get(1).or(found.get(0)));
        return Ok(found.map(|found| found.as_str()).into());
    }
    let from = args[1].int()?;
    let end = match args.get(2) {
        Some(count) => from.saturating_add(count.int()?),
        None => i64::MAX,
    };
    let chars = text.chars().enumerate().filter(|(n, _)| (from..end).contains(&(*n as i64 + 1)));
    Ok(chars.map(|(_, c)| c).collect::<String>().into())
}

fn series(_: &Tables<'_>, args: &[Value]) -> Result<Value> {
    const MOST: i64 = 1_000_000;
    let (from, to) = (args[0].int()?, args[1].int()?);
    let by = args.get(2).map_or(Ok(1), Value::int)?;
    if by == 0 {
        return Err(Error::new("22023", "step size cannot equal zero"));
    }
    if to.saturating_sub(from) / by >= MOST {
        return Err(Error::new("54000", format!("generate_series makes at most {MOST} rows")));
    }
    reserve(2 * usize::try_from(to.saturating_sub(from) / by).unwrap_or(0) * size_of::<Value>())?;
    let mut values = Vec::new();
    let mut at = from;
    while (by > 0 && at <= to) || (by < 0 && at >= to) {
        values.push(Value::Int(at));
        let Some(next) = at.checked_add(by) else { break };
        at = next;
    }
    Ok(Value::array(values))
}
