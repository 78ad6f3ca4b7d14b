//! The line that names the columns, and lines that only look like one.

use std::collections::HashMap;

use super::scan::{Dialect, Field};
use crate::number::trim;

/// What a header line says.
#[derive(Debug, Default)]
pub(crate) struct Header {
    pub(crate) names: Vec<String>,
    /// Columns whose cell is empty: they are called `column_N`, and exist only where they have values.
    pub(crate) nameless: Vec<bool>,
}

impl Header {
    /// An error has the column's name and what is wrong with it.
    pub(super) fn read(record: &[u8], fields: &[Field], dialect: Dialect) -> Result<Self, (String, String)> {
        let (mut header, mut seen, mut scratch) = (Self::default(), HashMap::new(), Vec::new());
        let given = |name: &String| fields.iter().any(|field| trim(&record[field.start..field.end]) == name.as_bytes());
        for (i, field) in fields.iter().enumerate() {
            let bytes = field.bytes(record, dialect, &mut scratch);
            // Blanks around a name are seldom meant, and could not be seen in an answer.
            let bytes = if field.quoted { bytes } else { trim(bytes) };
            let mut name = String::from_utf8_lossy(bytes).into_owned();
            // Spreadsheets break long names into lines.
            if name.contains(['\n', '\r', '\t']) {
                name = name.split_whitespace().collect::<Vec<_>>().join(" ");
            }
            header.nameless.push(name.is_empty());
            if name.is_empty() {
                name = format!("column_{}", i + 1);
                while given(&name) {
                    name.push('_');
                }
            }
            if let Some(first) = seen.insert(name.clone(), i + 1) {
                let remedy = "rename one, or replace the header with --skip-lines 1 --header NAME,NAME,...";
                let columns = format!("columns {first} and {}", i + 1);
                return Err((name, format!("the header names this column twice ({columns}); {remedy}")));
            }
            header.names.push(name);
        }
        Ok(header)
    }

    pub(super) fn said(names: &[String]) -> Self {
        Self { names: names.to_vec(), nameless: vec![false; names.len()] }
    }
}

/// Whether a blank stands behind each delimiter, `id, name, price`: then it belongs to the delimiter.
pub(super) fn has_spaces(record: &[u8], fields: &[Field]) -> bool {
    fields.len() > 1
        && fields[1..].iter().all(|field| !field.quoted && record[field.start..field.end].starts_with(b" "))
}
