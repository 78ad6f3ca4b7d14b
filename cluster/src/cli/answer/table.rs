//! Rows as an aligned table for a person to read, or as records where they are too wide for one.

use serde_json::Value;
use std::borrow::Cow;
use std::io::{self, Write};
use unicode_width::UnicodeWidthStr;

/// Rows that the widths of the columns are measured on; later rows are printed as they come.
const ROWS_MEASURED: usize = 5_000;

/// Names and types of columns, and rows of JSON values.
#[derive(Debug, Clone, Copy)]
pub struct Rows<'a> {
    pub names: &'a [String],
    pub types: &'a [String],
    pub rows: &'a [Vec<Value>],
}

/// Rows of a table that is wider than the screen which are printed as records instead; more of them would run out of it at the top.
const RECORDS_MAX: usize = 20;

/// How rows stand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Layout {
    /// Below each other, in columns.
    #[default]
    Columns,
    /// A line for each column of a row.
    Records,
    /// In columns, unless they are few and wider than so many characters.
    Within(usize),
    /// The last column alone, as it is.
    Text,
}

/// What EXPLAIN answers. The statement beside the plan is what the person has just written.
const EXPLAINED: [&str; 2] = ["SQL", "PLAN"];

/// Prints a table that is there as a whole.
pub fn table(rows: Rows<'_>, out: &mut dyn Write) -> io::Result<()> {
    let mut table = TablePrinter::new(rows.names, rows.types, Layout::Columns, out);
    for row in rows.rows {
        table.row(row.iter().map(|value| match value {
            Value::Null => None,
            Value::String(text) => Some(Cow::Borrowed(text.as_str())),
            other => Some(Cow::Owned(other.to_string())),
        }))?;
    }
    table.end().map(drop)
}

/// Numbers stand to the right. A text of several lines takes several lines; other control characters are escaped.
#[derive(Debug)]
pub struct TablePrinter<W> {
    out: W,
    names: Vec<String>,
    right: Vec<bool>,
    layout: Layout,
    /// Rows that were printed as records.
    records: usize,
    /// Rows whose widths are still to be measured.
    held: Vec<Vec<String>>,
    /// Empty until they are measured.
    widths: Vec<usize>,
    /// A later row did not fit.
    wider: bool,
}

impl<W: Write> TablePrinter<W> {
    pub fn new(names: &[String], types: &[String], layout: Layout, out: W) -> TablePrinter<W> {
        let layout = if *names == EXPLAINED { Layout::Text } else { layout };
        let names = names.iter().map(|name| shown(name)).collect();
        let right = types.iter().map(|t| is_number(t)).collect();
        TablePrinter { out, names, right, layout, records: 0, held: Vec::new(), widths: Vec::new(), wider: false }
    }

    /// Prints a row, or keeps it until there are enough to know the widths. `None` is NULL.
    pub fn row<'c>(&mut self, cells: impl IntoIterator<Item = Option<Cow<'c, str>>>) -> io::Result<()> {
        let cells: Vec<String> = cells.into_iter().map(|cell| shown(cell.as_deref().unwrap_or("NULL"))).collect();
        match self.layout {
            Layout::Records => return self.record(&cells),
            Layout::Text => return cells.last().map_or(Ok(()), |text| writeln!(self.out, "{text}")),
            Layout::Columns | Layout::Within(_) => {}
        }
        if self.widths.is_empty() {
            self.held.push(cells);
            return if self.held.len() < ROWS_MEASURED { Ok(()) } else { self.measure() };
        }
        self.wider |= cells.iter().zip(&self.widths).any(|(cell, most)| width(cell) > *most);
        self.line(&cells)
    }

    /// Prints what was kept; the number of rows that were measured, if others were wider.
    pub fn end(mut self) -> io::Result<Option<usize>> {
        if self.widths.is_empty() && self.records == 0 && self.layout != Layout::Text {
            self.measure()?;
        }
        self.out.flush()?;
        Ok(self.wider.then_some(ROWS_MEASURED))
    }

    fn measure(&mut self) -> io::Result<()> {
        let held = std::mem::take(&mut self.held);
        let widest = |column: usize| held.iter().filter_map(|row| row.get(column)).map(|cell| width(cell)).max();
        let widths: Vec<usize> =
            self.names.iter().enumerate().map(|(i, name)| width(name).max(widest(i).unwrap_or(0))).collect();
        let whole = widths.iter().sum::<usize>() + 2 * widths.len().saturating_sub(1);
        if let Layout::Within(most) = self.layout
            && whole > most
            && (1..=RECORDS_MAX).contains(&held.len())
        {
            return held.iter().try_for_each(|row| self.record(row));
        }
        self.widths = widths;
        let names = std::mem::take(&mut self.names);
        self.line(&names)?;
        let rules: Vec<String> = self.widths.iter().map(|width| "-".repeat(*width)).collect();
        writeln!(self.out, "{}", rules.join("  "))?;
        held.iter().try_for_each(|row| self.line(row))
    }

    /// One row, a line for each column.
    fn record(&mut self, cells: &[String]) -> io::Result<()> {
        self.records += 1;
        let widest = self.names.iter().map(|name| width(name)).max().unwrap_or(0);
        let head = format!("{:-<1$}", format!("- row {} ", self.records), (widest + 2).min(u16::MAX.into()));
        writeln!(self.out, "{}", head.trim_end())?;
        for (name, cell) in self.names.iter().zip(cells) {
            let mut before = format!("{name}{}  ", " ".repeat(widest.saturating_sub(name.width())));
            for line in cell.split('\n') {
                writeln!(self.out, "{}", format!("{before}{line}").trim_end())?;
                before = " ".repeat(widest + 2);
            }
        }
        Ok(())
    }

    /// One row, as many lines high as its highest cell.
    fn line(&mut self, cells: &[String]) -> io::Result<()> {
        let mut parts: Vec<_> = cells.iter().map(|cell| cell.split('\n')).collect();
        let height = cells.iter().map(|cell| cell.matches('\n').count() + 1).max().unwrap_or(1);
        for _ in 0..height {
            let mut text = String::new();
            for (column, part) in parts.iter_mut().enumerate() {
                if column > 0 {
                    text.push_str("  ");
                }
                let cell = part.next().unwrap_or_default();
                let free = self.widths.get(column).copied().unwrap_or(0).saturating_sub(cell.width());
                let right = self.right.get(column).copied().unwrap_or(false);
                let (before, after) = if right { (free, 0) } else { (0, free) };
                text.extend(std::iter::repeat_n(' ', before));
                text.push_str(cell);
                text.extend(std::iter::repeat_n(' ', after));
            }
            writeln!(self.out, "{}", text.trim_end())?;
        }
        Ok(())
    }
}

fn shown(text: &str) -> String {
    if !text.chars().any(char::is_control) {
        return text.to_owned();
    }
    let lines = text.trim_end_matches('\n').split('\n').map(|line| {
        let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.to_string() };
        line.chars().map(escape).collect::<String>()
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Columns on the screen of the widest line.
fn width(cell: &str) -> usize {
    cell.split('\n').map(UnicodeWidthStr::width).max().unwrap_or(0)
}

fn is_number(data_type: &str) -> bool {
    matches!(data_type, "INT" | "LONG" | "FLOAT" | "DOUBLE" | "BIG_DECIMAL")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn names() -> [Vec<String>; 2] {
        [["name", "n"], ["STRING", "LONG"]].map(|texts| texts.map(str::to_owned).to_vec())
    }

    #[test]
    fn columns_are_aligned() {
        let [names, types] = names();
        let rows =
            vec![vec![json!("é,\"x\""), json!(1)], vec![json!(null), json!(-20)], vec![json!("a\n\tb"), json!(300)]];
        let mut out = Vec::new();
        table(Rows { names: &names, types: &types, rows: &rows }, &mut out).unwrap();
        let lines = ["name     n", "-----  ---", "é,\"x\"    1", "NULL   -20", "a      300", "\\tb"];
        assert_eq!(String::from_utf8(out).unwrap().lines().collect::<Vec<_>>(), lines);
    }

    #[test]
    fn few_rows_that_are_too_wide_are_records() {
        let [names, types] = names();
        let printed = |layout, rows: usize| {
            let mut out = Vec::new();
            let mut table = TablePrinter::new(&names, &types, layout, &mut out);
            (0..rows).for_each(|_| table.row([Some("two\nlines".into()), None]).unwrap());
            table.end().unwrap();
            String::from_utf8(out).unwrap()
        };
        let record = "- row 1\nname  two\n      lines\nn     NULL\n";
        assert_eq!(printed(Layout::Within(10), 1), record);
        assert_eq!(printed(Layout::Records, 1), record);
        let columns = printed(Layout::Columns, 1);
        assert_eq!(printed(Layout::Within(11), 1), columns);
        assert_eq!(printed(Layout::Within(10), 0), "name  n\n----  -\n");
        assert_eq!(printed(Layout::Within(10), RECORDS_MAX + 1), printed(Layout::Columns, RECORDS_MAX + 1));
    }

    #[test]
    fn a_plan_stands_alone() {
        let (names, types) = (EXPLAINED.map(str::to_owned), [const { String::new() }; 2]);
        let rows = vec![vec![json!("EXPLAIN PLAN FOR SELECT 1"), json!("REDUCE\n  LEAF\n")]];
        let mut out = Vec::new();
        table(Rows { names: &names, types: &types, rows: &rows }, &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "REDUCE\n  LEAF\n");
    }

    #[test]
    fn rows_past_the_measured_ones_are_printed_as_they_come() {
        let [names, types] = names();
        let mut out = Vec::new();
        let mut table = TablePrinter::new(&names, &types, Layout::Columns, &mut out);
        for row in 0..=ROWS_MEASURED {
            let name = if row == ROWS_MEASURED { "wider than all" } else { "short" };
            table.row([Some(name.into()), Some(row.to_string().into())]).unwrap();
        }
        assert!(table.held.is_empty());
        assert_eq!(table.end().unwrap(), Some(ROWS_MEASURED));
        let out = String::from_utf8(out).unwrap();
        assert_eq!(out.lines().count(), 2 + ROWS_MEASURED + 1);
        assert_eq!(out.lines().last().unwrap(), "wider than all  5000");
    }
}
