//! Columns of formats that have types of their own: which ones a file gives, and where a wanted one is.
//!
//! A struct is columns with dots in their names where the schema has such columns, else JSON text.

use std::collections::{HashMap, HashSet};

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, make_array};
use arrow_buffer::NullBuffer;
use arrow_schema::{DataType as Arrow, Field, Fields};
use segfmt::DataType;

use crate::batch::Wanted;
use crate::error::{Error, Place, Result};
use crate::infer::Inferred;

/// The columns of each root field, when nobody says. Structs are taken apart into `a.b` unless such a name is another column's.
pub(crate) fn infer(fields: &Fields) -> Vec<Vec<Inferred>> {
    let roots: HashSet<&str> = fields.iter().map(|f| f.name().as_str()).collect();
    let each = fields.iter().map(|field| {
        let mut flat = Vec::new();
        flatten(field.name(), field, &mut flat);
        // A name with a dot at the root wins: the struct that would give the same one stays whole.
        let clashes = |c: &Inferred| c.name != *field.name() && roots.contains(c.name.as_str());
        if flat.iter().any(clashes) {
            flat = vec![Inferred::one(field.name(), DataType::Json)];
        }
        flat
    });
    each.collect()
}

fn flatten(name: &str, field: &Field, out: &mut Vec<Inferred>) {
    if let Arrow::Struct(children) = field.data_type()
        && !children.is_empty()
        && names_differ(children)
    {
        for child in children {
            flatten(&format!("{name}.{}", child.name()), child, out);
        }
        return;
    }
    out.push(Inferred { name: name.to_owned(), ..column_type(field.data_type()) });
}

/// Whether the flattened names of these fields are all different.
fn names_differ(fields: &Fields) -> bool {
    let mut flat = Vec::new();
    for field in fields {
        flatten(field.name(), field, &mut flat);
    }
    let mut seen = HashSet::new();
    flat.iter().all(|c| seen.insert(c.name.as_str()))
}

fn column_type(arrow: &Arrow) -> Inferred {
    let one = |t| Inferred::one("", t);
    match arrow {
        Arrow::List(item)
        | Arrow::LargeList(item)
        | Arrow::FixedSizeList(item, _)
        | Arrow::ListView(item)
        | Arrow::LargeListView(item)
            if !is_nested(item.data_type()) =>
        {
            Inferred { multi_value: true, scalar: false, ..column_type(item.data_type()) }
        }
        Arrow::Dictionary(_, value) => column_type(value),
        Arrow::Null => Inferred { empty: true, hollow: true, ..one(DataType::String) },
        Arrow::Struct(children) if children.is_empty() => Inferred { hollow: true, ..one(DataType::Json) },
        Arrow::Int8 | Arrow::Int16 | Arrow::Int32 | Arrow::UInt8 | Arrow::UInt16 => one(DataType::Int),
        Arrow::Int64 | Arrow::UInt32 | Arrow::Duration(_) => one(DataType::Long),
        Arrow::UInt64 => Inferred { unsigned: true, ..one(DataType::Long) },
        Arrow::Float16 | Arrow::Float32 => one(DataType::Float),
        Arrow::Float64 => one(DataType::Double),
        Arrow::Decimal32(..) | Arrow::Decimal64(..) | Arrow::Decimal128(..) | Arrow::Decimal256(..) => {
            one(DataType::BigDecimal)
        }
        Arrow::Boolean => one(DataType::Boolean),
        Arrow::Timestamp(unit, _) => {
            let typed_fine_time =
                matches!(unit, arrow_schema::TimeUnit::Microsecond | arrow_schema::TimeUnit::Nanosecond);
            Inferred { typed_fine_time, ..one(DataType::Timestamp) }
        }
        Arrow::Date32 => Inferred { dates_only: true, ..one(DataType::Timestamp) },
        // Some writers put times of day into it.
        Arrow::Date64 => one(DataType::Timestamp),
        Arrow::Binary | Arrow::LargeBinary | Arrow::BinaryView | Arrow::FixedSizeBinary(_) => one(DataType::Bytes),
        // What each of several types can be kept in; lists and records beside plain values as their JSON text.
        Arrow::Union(variants, _) => {
            let mut all = Inferred { empty: true, ..one(DataType::String) };
            for (_, variant) in variants.iter() {
                let one_of = column_type(variant.data_type());
                all.join(if one_of.multi_value { one(DataType::Json) } else { one_of });
            }
            all
        }
        arrow if arrow.is_nested() => one(DataType::Json),
        _ => one(DataType::String),
    }
}

/// Whether a value is more than one scalar. Arrow calls every union nested.
fn is_nested(arrow: &Arrow) -> bool {
    match arrow {
        Arrow::Union(variants, _) => variants.iter().any(|(_, variant)| is_nested(variant.data_type())),
        arrow => arrow.is_nested(),
    }
}

/// A column's place: the root field and then the children of structs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Path(pub(crate) Vec<usize>);

/// Finds each wanted column. A field whose own name is wanted is taken whole; else a struct is searched for names that go on
/// behind a dot. Fields that nobody wants are an error unless unknown ones may be ignored.
pub(crate) fn resolve(fields: &Fields, wanted: &Wanted, file: &str) -> Result<Vec<Option<Path>>> {
    let mut names = Vec::new();
    fields.iter().for_each(|field| all_names(field.name(), field.data_type(), &mut names));
    let wanted = &wanted.as_written(&names);
    let mut found: HashMap<usize, Path> = HashMap::new();
    for (i, field) in fields.iter().enumerate() {
        visit(field.name(), field.data_type(), &mut vec![i], wanted, file, &mut found)?;
    }
    Ok((0..wanted.names().len()).map(|i| found.get(&i).cloned()).collect())
}

/// The names of a field and of all that is in it.
fn all_names(name: &str, data_type: &Arrow, names: &mut Vec<String>) {
    names.push(name.to_owned());
    if let Arrow::Struct(children) = data_type {
        children.iter().for_each(|child| all_names(&format!("{name}.{}", child.name()), child.data_type(), names));
    }
}

fn visit(
    name: &str,
    data_type: &Arrow,
    path: &mut Vec<usize>,
    wanted: &Wanted,
    file: &str,
    found: &mut HashMap<usize, Path>,
) -> Result<()> {
    if let Some(&target) = wanted.index.get(name) {
        if found.insert(target, Path(path.clone())).is_some() {
            return Err(Error::data(Place::file(file).column(name), "the file has two columns of this name"));
        }
        return Ok(());
    }
    let prefix = format!("{name}.");
    if matches!(data_type, Arrow::Struct(_) | Arrow::Null) && wanted.index.keys().any(|w| w.starts_with(&prefix)) {
        // An object that is null in every row may have no type: then nothing is in it.
        let Arrow::Struct(children) = data_type else { return Ok(()) };
        for (i, child) in children.iter().enumerate() {
            path.push(i);
            visit(&format!("{prefix}{}", child.name()), child.data_type(), path, wanted, file, found)?;
            path.pop();
        }
        return Ok(());
    }
    if wanted.ignore_unknown { Ok(()) } else { Err(wanted.unknown(Place::file(file), name)) }
}

/// The array at a place below `root`; a child of a null struct is null.
pub(crate) fn at(root: &ArrayRef, children: &[usize]) -> Result<ArrayRef, String> {
    let mut array = ArrayRef::clone(root);
    for &child in children {
        let parent = array.as_struct();
        let inner = ArrayRef::clone(parent.column(child));
        array = if parent.nulls().is_none() {
            inner
        } else if matches!(inner.data_type(), Arrow::Union(..) | Arrow::Null) {
            // These say by themselves which rows are null, and readers make them so below a null struct.
            inner
        } else {
            let nulls = NullBuffer::union(parent.nulls(), inner.nulls());
            let data = inner.to_data().into_builder().nulls(nulls).build();
            make_array(data.map_err(|e| format!("a struct cannot be read: {e}"))?)
        };
    }
    Ok(array)
}
