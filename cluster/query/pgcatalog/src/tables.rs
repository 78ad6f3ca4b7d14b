//! The relations that a query finds, made when it names them.

use crate::error::{Error, Result};
use crate::run::Row;
use crate::types::Ty;
use crate::value::Value;
use crate::{Column, Database, catalog, information};
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

pub const PG_CATALOG: u32 = 11;
pub const PUBLIC: u32 = 2200;
pub const INFORMATION_SCHEMA: u32 = 13_000;

/// The schemas that every database has: object number and name.
const SCHEMAS: [(u32, &str); 3] =
    [(PG_CATALOG, "pg_catalog"), (PUBLIC, "public"), (INFORMATION_SCHEMA, "information_schema")];

pub struct Relation {
    pub columns: Vec<(&'static str, Ty)>,
    pub rows: Rc<Vec<Row>>,
    /// It never has rows, and any name is a column of it: nobody can see a difference.
    pub open: bool,
}

/// A column: name, type and its value of each item.
pub type Part<T> = (&'static str, Ty, fn(&T) -> Value);

pub fn relation<T>(items: impl IntoIterator<Item = T>, parts: &[Part<T>]) -> Relation {
    let rows = items.into_iter().map(|item| parts.iter().map(|(_, _, value)| value(&item)).collect()).collect();
    Relation { columns: parts.iter().map(|(name, ty, _)| (*name, *ty)).collect(), rows: Rc::new(rows), open: false }
}

pub fn empty() -> Relation {
    Relation { columns: Vec::new(), rows: Rc::default(), open: true }
}

/// A table or a relation of the catalog, as `pg_class` lists it.
pub struct Object<'a> {
    pub oid: u32,
    pub name: &'a str,
    pub schema: u32,
    pub schema_name: &'a str,
    /// `r` is a table, `v` a view.
    pub kind: &'static str,
    pub rows: i64,
    pub columns: Vec<Column>,
}

/// A relation by schema and name.
type Named = ((u32, String), Rc<Relation>);

pub struct Tables<'a> {
    pub database: &'a Database,
    /// Relations that the query has named, in the order in which it did.
    named: RefCell<Vec<Named>>,
    objects: OnceCell<Vec<Object<'a>>>,
    schemas: OnceCell<Vec<(u32, &'a str)>>,
}

impl<'a> Tables<'a> {
    pub fn new(database: &'a Database) -> Tables<'a> {
        Tables { database, named: RefCell::default(), objects: OnceCell::new(), schemas: OnceCell::new() }
    }

    /// Object numbers and names: the schemas that every database has, then those that its tables are in.
    pub fn schemas(&self) -> &[(u32, &'a str)] {
        self.schemas.get_or_init(|| {
            let named = self.database.tables.iter().map(|table| table.schema.as_str());
            let mut others: Vec<&str> = named.filter(|name| SCHEMAS.iter().all(|(_, known)| known != name)).collect();
            others.sort_unstable();
            others.dedup();
            SCHEMAS.into_iter().chain((INFORMATION_SCHEMA + 1..).zip(others)).collect()
        })
    }

    pub fn schema(&self, name: &str) -> Option<u32> {
        self.schemas().iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(oid, _)| *oid)
    }

    /// The place of a relation of the catalog. Without a schema `pg_catalog` is looked at.
    pub fn find(&self, schema: Option<&str>, name: &str) -> Option<usize> {
        let schema = match schema {
            None => PG_CATALOG,
            Some(schema) => self.schema(schema)?,
        };
        let key = (schema, name.to_ascii_lowercase());
        if let Some(at) = self.named.borrow().iter().position(|(known, _)| *known == key) {
            return Some(at);
        }
        let relation = match schema {
            PG_CATALOG => catalog::relation(self, &key.1)?,
            INFORMATION_SCHEMA => information::relation(self, &key.1)?,
            _ => return None,
        };
        let mut named = self.named.borrow_mut();
        named.push((key, Rc::new(relation)));
        Some(named.len() - 1)
    }

    pub fn relation(&self, table: usize) -> Rc<Relation> {
        self.named.borrow()[table].1.clone()
    }

    pub fn rows(&self, table: usize) -> Rc<Vec<Row>> {
        self.named.borrow()[table].1.rows.clone()
    }

    /// All that `pg_class` has.
    pub fn objects(&self) -> &[Object<'a>] {
        self.objects.get_or_init(|| {
            let tables = self.database.tables.iter().map(|table| Object {
                oid: table.oid,
                name: &table.name,
                schema: self.schema(&table.schema).unwrap_or(PUBLIC),
                schema_name: &table.schema,
                kind: if table.is_view { "v" } else { "r" },
                rows: table.rows,
                columns: table.columns.clone(),
            });
            tables.chain(self.own()).collect()
        })
    }

    /// The relations of the catalog itself: their columns are those that they have without a table.
    fn own(&self) -> Vec<Object<'a>> {
        if self.database.tables.is_empty() && self.database.name.is_empty() {
            return Vec::new();
        }
        let nothing = Database::default();
        let bare = Tables::new(&nothing);
        let all = catalog::relations().map(|(name, oid)| (PG_CATALOG, name, oid));
        let all = all.chain(information::relations().map(|(name, oid)| (INFORMATION_SCHEMA, name, oid)));
        let object = |(schema, name, oid): (u32, &'static str, u32)| {
            let made =
                if schema == PG_CATALOG { catalog::relation(&bare, name) } else { information::relation(&bare, name) };
            let columns = made?.columns.into_iter();
            let columns = columns.map(|(name, ty)| Column { name: name.to_owned(), ty, not_null: false }).collect();
            let kind = if schema == PG_CATALOG && oid < 10_000 { "r" } else { "v" };
            let schema_name = if schema == PG_CATALOG { "pg_catalog" } else { "information_schema" };
            Some(Object { oid, name, schema, schema_name, kind, rows: 0, columns })
        };
        all.filter_map(object).collect()
    }

    /// A table by what may stand before `::regclass`.
    pub fn object(&self, name: &str) -> Option<&Object<'a>> {
        let parts = split_name(name);
        let (name, schema) = (parts.last()?, parts.len().checked_sub(2).map(|at| &parts[at]));
        let named =
            |object: &&Object<'_>| object.name == name && schema.is_none_or(|schema| object.schema_name == schema);
        let mut found = self.objects().iter().filter(named);
        let first = found.next();
        // Where no schema is given, `pg_catalog` comes first.
        found.find(|object| schema.is_none() && object.schema == PG_CATALOG).or(first)
    }

    /// As [`Value::cast`], with names of objects.
    pub fn cast(&self, value: &Value, ty: Ty) -> Result<Value> {
        crate::limits::reserve_values(std::slice::from_ref(value))?;
        let Value::Text(text) = value else { return value.cast(ty) };
        if !ty.is_object() {
            return value.cast(ty);
        }
        if let Ok(oid) = text.trim().parse::<i64>() {
            return Ok(Value::Int(oid));
        }
        crate::limits::reserve_value(text.len() * crate::limits::SLOT_BYTES)?;
        let found = match ty {
            Ty::REGCLASS => self.object(text).map(|object| object.oid),
            Ty::REGTYPE => Ty::parse(text).map(|ty| ty.0),
            Ty::REGNAMESPACE => self.schema(text),
            Ty::REGROLE => (**text == *self.database.user).then_some(catalog::OWNER),
            _ => catalog::function(self.database, text),
        };
        let what = match ty {
            Ty::REGCLASS => ("42P01", "relation"),
            Ty::REGNAMESPACE => ("3F000", "schema"),
            Ty::REGTYPE => ("42704", "type"),
            Ty::REGROLE => ("42704", "role"),
            _ => ("42883", "function"),
        };
        found.map(Value::from).ok_or_else(|| Error::new(what.0, format!("{} \"{text}\" does not exist", what.1)))
    }

    /// The name behind an object's number.
    pub fn name_of(&self, value: &Value, ty: Ty) -> Value {
        let Value::Int(oid) = value else { return value.clone() };
        let oid = u32::try_from(*oid).unwrap_or(0);
        let name = match ty {
            Ty::REGCLASS => self.objects().iter().find(|object| object.oid == oid).map(|object| match object.schema {
                schema if !is_visible(schema) => format!("{}.{}", quote(object.schema_name), quote(object.name)),
                _ => quote(object.name),
            }),
            Ty::REGTYPE => {
                Ty(oid).info().map(|_| Ty(oid).to_string()).or_else(|| Ty(oid).element().map(|_| Ty(oid).to_string()))
            }
            Ty::REGNAMESPACE => {
                self.schemas().iter().find(|(known, _)| *known == oid).map(|(_, name)| (*name).to_owned())
            }
            Ty::REGROLE => (oid == catalog::OWNER).then(|| self.database.user.clone()),
            _ => catalog::function_name(self.database, oid),
        };
        Value::from(name.unwrap_or_else(|| if oid == 0 { "-".to_owned() } else { oid.to_string() }))
    }
}

/// Whether a table of the schema is found without its name.
pub fn is_visible(schema: u32) -> bool {
    matches!(schema, PG_CATALOG | PUBLIC)
}

/// The parts of `schema."Table"`.
pub fn split_name(text: &str) -> Vec<String> {
    let (mut parts, mut part, mut quoted) = (Vec::new(), String::new(), false);
    for c in text.trim().chars() {
        match c {
            '"' => quoted = !quoted,
            '.' if !quoted => parts.push(std::mem::take(&mut part)),
            c => part.push(c),
        }
    }
    parts.push(part);
    parts
}

/// A name as SQL needs it.
pub fn quote(name: &str) -> String {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    if !name.is_empty() && name.chars().all(plain) && !name.starts_with(|c: char| c.is_ascii_digit()) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}
