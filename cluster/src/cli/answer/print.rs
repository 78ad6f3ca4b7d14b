//! Answers on their way to stdout: an aligned table, CSV or JSON, each row as soon as it is there.

use super::table::{Layout, TablePrinter};
use super::{Columns, Sink};
use crate::cli::sql::counted;
use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

/// How rows are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Table(Look),
    Csv,
    Json,
}

/// How a table looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Look {
    pub layout: Layout,
    /// Rows that are printed; of the others their number is told. All where there is no limit.
    pub rows: Option<u64>,
}

impl Look {
    /// What fits the screen, where there is one.
    pub fn of_screen() -> Look {
        let width = io::stdout().is_terminal().then(|| console::Term::stdout().size_checked()).flatten();
        let layout = width.map_or(Layout::Columns, |(_, columns)| Layout::Within(usize::from(columns)));
        Look { layout, rows: None }
    }
}

impl Format {
    /// Prints an answer to `out`.
    pub fn printer<'o>(self, out: impl Write + 'o) -> Box<dyn Sink + 'o> {
        match self {
            Format::Table(look) => Box::new(Aligned { look, table: None, out: Some(out), rows: 0 }),
            Format::Csv => csv(out, false),
            Format::Json => Box::new(Json { out, fields: 0, rows: None }),
        }
    }
}

/// The cells of a row as a person reads them: text without quotes, `None` for NULL.
fn cells(row: &RawValue) -> Result<Vec<Option<Cow<'_, str>>>> {
    #[derive(Deserialize)]
    struct Text<'a>(#[serde(borrow)] Cow<'a, str>);
    let values: Vec<&RawValue> = serde_json::from_str(row.get()).context("read a row of the answer")?;
    values
        .into_iter()
        .map(|value| match value.get() {
            "null" => Ok(None),
            text if text.starts_with('"') => {
                Ok(Some(serde_json::from_str::<Text<'_>>(text).context("read a text of the answer")?.0))
            }
            other => Ok(Some(Cow::Borrowed(other))),
        })
        .collect()
}

struct Aligned<W: Write> {
    look: Look,
    rows: u64,
    table: Option<TablePrinter<W>>,
    /// Until the columns are known.
    out: Option<W>,
}

impl<W: Write> Sink for Aligned<W> {
    fn columns(&mut self, columns: &Columns) -> Result<()> {
        let (names, types) = (&columns.column_names, &columns.column_data_types);
        self.table = self.out.take().map(|out| TablePrinter::new(names, types, self.look.layout, out));
        Ok(())
    }

    fn row(&mut self, row: &RawValue) -> Result<()> {
        self.rows += 1;
        match &mut self.table {
            Some(table) if self.look.rows.is_none_or(|most| self.rows <= most) => Ok(table.row(cells(row)?)?),
            _ => Ok(()),
        }
    }

    fn field(&mut self, _: &str, _: &RawValue) -> Result<()> {
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        let Some(table) = self.table.take() else { return Ok(()) };
        if let Some(measured) = table.end()? {
            eprintln!(
                "the columns are as wide as the first {measured} rows need; --csv and --json print without widths"
            );
        }
        if let Some(hidden) = self.look.rows.and_then(|most| self.rows.checked_sub(most)).filter(|hidden| *hidden > 0) {
            eprintln!("... and {}: \\rows N shows N of them, \\o FILE writes all", counted(hidden, "more row"));
        }
        Ok(())
    }
}

/// RFC 4180 with line feeds. NULL is an empty cell and the empty string `""`, which is how `gamay ingest` tells them apart.
struct Csv<W> {
    out: W,
    /// Writes a byte order mark, and an apostrophe before text that looks like a formula.
    for_spreadsheet: bool,
    /// Decimals and infinities come as strings, but are not text.
    is_number: Vec<bool>,
    unescaped_formulas: u64,
}

pub(in crate::cli) fn csv<'o>(out: impl Write + 'o, for_spreadsheet: bool) -> Box<dyn Sink + 'o> {
    Box::new(Csv { out, for_spreadsheet, is_number: Vec::new(), unescaped_formulas: 0 })
}

fn is_formula(text: &str) -> bool {
    text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@'])
}

impl<W: Write> Csv<W> {
    fn line<'c>(&mut self, cells: impl Iterator<Item = Option<Cow<'c, str>>>) -> io::Result<()> {
        for (column, cell) in cells.enumerate() {
            if column > 0 {
                self.out.write_all(b",")?;
            }
            let Some(mut cell) = cell else { continue };
            if self.is_number.get(column) != Some(&true) && is_formula(&cell) {
                if self.for_spreadsheet {
                    cell.to_mut().insert(0, '\'');
                } else {
                    self.unescaped_formulas += 1;
                }
            }
            // Readers may trim unquoted cells, and spreadsheets may split them at semicolons and tabs.
            let is_padded = cell.trim_matches([' ', '\t']).len() < cell.len();
            let may_split = self.for_spreadsheet && cell.contains([';', '\t']);
            if cell.is_empty() || is_padded || may_split || cell.contains(['"', ',', '\n', '\r']) {
                write!(self.out, "\"{}\"", cell.replace('"', "\"\""))?;
            } else {
                self.out.write_all(cell.as_bytes())?;
            }
        }
        self.out.write_all(b"\n")
    }
}

impl<W: Write> Sink for Csv<W> {
    fn columns(&mut self, columns: &Columns) -> Result<()> {
        if self.for_spreadsheet {
            self.out.write_all("\u{feff}".as_bytes())?;
        }
        self.line(columns.column_names.iter().map(|name| Some(Cow::Borrowed(name.as_str()))))?;
        let is_number = |name: &String| matches!(name.as_str(), "INT" | "LONG" | "FLOAT" | "DOUBLE" | "BIG_DECIMAL");
        self.is_number = columns.column_data_types.iter().map(is_number).collect();
        Ok(())
    }

    fn row(&mut self, row: &RawValue) -> Result<()> {
        Ok(self.line(cells(row)?.into_iter())?)
    }

    fn field(&mut self, _: &str, _: &RawValue) -> Result<()> {
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        self.out.flush()?;
        if self.unescaped_formulas > 0 {
            let cells = counted(self.unescaped_formulas, "text cell");
            eprintln!("warning: a spreadsheet may run {cells} as a formula; --spreadsheet writes such cells as text");
        }
        Ok(())
    }
}

/// The answer's own JSON, a row or field a line.
struct Json<W> {
    out: W,
    fields: usize,
    /// Rows written, while the table is open.
    rows: Option<usize>,
}

impl<W: Write> Json<W> {
    fn name(&mut self, name: &str) -> Result<()> {
        self.close_table()?;
        let before = if self.fields > 0 { "," } else { "{" };
        self.fields += 1;
        Ok(write!(self.out, "{before}\n  {}: ", serde_json::to_string(name)?)?)
    }

    fn close_table(&mut self) -> io::Result<()> {
        match self.rows.take() {
            None => Ok(()),
            Some(0) => self.out.write_all(b"]\n  }"),
            Some(_) => self.out.write_all(b"\n    ]\n  }"),
        }
    }
}

impl<W: Write> Sink for Json<W> {
    fn columns(&mut self, columns: &Columns) -> Result<()> {
        self.name("resultTable")?;
        write!(self.out, "{{\n    \"dataSchema\": {},\n    \"rows\": [", serde_json::to_string(columns)?)?;
        self.rows = Some(0);
        Ok(())
    }

    fn row(&mut self, row: &RawValue) -> Result<()> {
        let rows = self.rows.get_or_insert(0);
        let before = if *rows > 0 { "," } else { "" };
        *rows += 1;
        Ok(write!(self.out, "{before}\n      {}", row.get())?)
    }

    fn field(&mut self, name: &str, value: &RawValue) -> Result<()> {
        self.name(name)?;
        Ok(self.out.write_all(value.get().as_bytes())?)
    }

    fn end(&mut self) -> Result<()> {
        self.close_table()?;
        self.out.write_all(if self.fields > 0 { b"\n}\n" } else { b"{}\n" })?;
        Ok(self.out.flush()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::answer;
    use serde_json::{Value, json};
    use std::sync::atomic::AtomicBool;

    fn print(format: Format, answer: &Value) -> String {
        let mut out = Vec::new();
        let mut printer = format.printer(&mut out);
        answer::read(answer.to_string().as_bytes(), &mut *printer, &AtomicBool::new(false)).unwrap();
        printer.end().unwrap();
        drop(printer);
        String::from_utf8(out).unwrap()
    }

    fn answer() -> Value {
        let rows = json!([["é,\"x\"", 1], [null, -20], ["", 300], ["a\nb", null]]);
        let schema = json!({"columnNames": ["name", "n"], "columnDataTypes": ["STRING", "LONG"]});
        json!({"resultTable": {"dataSchema": schema, "rows": rows}, "exceptions": [], "totalDocs": 4})
    }

    #[test]
    fn csv_is_quoted_where_it_must_be() {
        assert_eq!(print(Format::Csv, &answer()), "name,n\n\"é,\"\"x\"\"\",1\n,-20\n\"\",300\n\"a\nb\",\n");
    }

    #[test]
    fn json_is_the_answer() {
        let mut empty = answer();
        empty["resultTable"]["rows"] = json!([]);
        for answer in [answer(), empty, json!({"exceptions": []}), json!({})] {
            assert_eq!(serde_json::from_str::<Value>(&print(Format::Json, &answer)).unwrap(), answer);
        }
    }

    #[test]
    fn a_table_shows_null_and_lines() {
        let lines = ["name      n", "-----  ----", "é,\"x\"     1", "NULL    -20", "        300", "a      NULL", "b"];
        assert_eq!(print(Format::Table(Look::default()), &answer()).lines().collect::<Vec<_>>(), lines);
    }
}
