//! `SELECT ... FROM 'trips.parquet'`: files that are asked without a node that has them.
//!
//! A node of the command's own, on free ports and in a temporary folder, loads the files and answers: whatever SQL a table
//! understands, a file does.

use super::ingest;
use super::reading::ReadArgs;
use super::work_folder::WorkFolder;
use crate::node::Node;
use crate::options::NodeOptions;
use anyhow::{Context, Result, bail};
use cluster_ingest::pinot;
use cluster_statement::lexer::{Kind, Token, tokens};
use std::path::Path;

/// Endings of files that have rows; a packed one has another before it.
const ENDINGS: [&str; 15] =
    ["csv", "tsv", "tab", "psv", "txt", "json", "jsonl", "ndjson", "parquet", "parq", "pq", "avro", "orc", "gz", "zst"];

const OTHER_ENDINGS: [&str; 9] = ["xlsx", "xls", "ods", "xml", "arrow", "feather", "zip", "bz2", "xz"];

/// The files of a query, loaded.
pub struct LocalFiles {
    node: Node,
    /// The query with tables in the place of files.
    pub sql: String,
    _folder: WorkFolder,
}

impl LocalFiles {
    /// Loads the files that a query reads; `None` when it names none.
    pub fn load(sql: &str, reading: &ReadArgs) -> Result<Option<LocalFiles>> {
        let (sql, tables) = with_tables(sql);
        if tables.is_empty() {
            if !reading.is_default() {
                bail!("options that say how files are read are given, and the query names none");
            }
            return Ok(None);
        }
        let folder = WorkFolder::create()?;
        let options =
            NodeOptions { controller_port: 0, broker_port: 0, ..NodeOptions::new(folder.path().join("data")) };
        let node = Node::start(options).context("the node for the files does not start")?;
        let controller = format!("http://{}", node.controller_address());
        for (table, file) in &tables {
            let mut args = ingest::arguments(&[file, "--table", table, "--controller", &controller, "--json"])?;
            args.reading = reading.clone();
            args.keep_column_order = true;
            ingest::ingest(&args)?;
        }
        Ok(Some(LocalFiles { node, sql, _folder: folder }))
    }

    pub fn broker(&self) -> String {
        format!("http://{}", self.node.broker_address())
    }

    pub fn stop(self) -> Result<()> {
        self.node.stop().context("the node for the files does not stop cleanly")
    }
}

/// Puts a table's name where a file stands behind FROM or JOIN; gives the tables and their files.
fn with_tables(sql: &str) -> (String, Vec<(String, String)>) {
    // What cannot be read is the broker's to refuse.
    let tokens = tokens(sql).unwrap_or_default();
    let (mut out, mut copied) = (String::new(), 0);
    let mut tables: Vec<(String, String)> = Vec::new();
    for token in table_positions(sql, &tokens) {
        let Some(file) = file_of(sql, token) else { continue };
        let table = match tables.iter().find(|(_, known)| *known == file) {
            Some((table, _)) => table.clone(),
            None => {
                let table = free_name(&file, &tables);
                tables.push((table.clone(), file));
                table
            }
        };
        let width = (token.end - token.start).min(u16::MAX.into());
        out.push_str(&sql[copied..token.start]);
        // As wide as before, so that the places in errors stay true.
        out.push_str(&format!("{:width$}", format!("\"{table}\"")));
        copied = token.end;
    }
    out.push_str(&sql[copied..]);
    (out, tables)
}

/// The tokens that follow FROM, JOIN, or a comma in a FROM clause.
fn table_positions<'a>(sql: &str, tokens: &'a [Token]) -> Vec<&'a Token> {
    let (mut found, mut in_from, mut enclosing) = (Vec::new(), false, Vec::new());
    for (at, pair) in tokens.windows(2).enumerate() {
        let is_any = |words: &[&str]| words.iter().any(|word| pair[0].is_word(sql, word));
        let is_operator = at > 0 && tokens[at - 1].is_word(sql, "DISTINCT");
        if is_any(&["FROM", "JOIN"]) && !is_operator || in_from && pair[0].is_mark(b',') {
            in_from = true;
            found.push(&pair[1]);
        } else if pair[0].is_mark(b'(') || pair[0].is_mark(b'[') {
            enclosing.push(std::mem::take(&mut in_from));
        } else if pair[0].is_mark(b')') || pair[0].is_mark(b']') {
            in_from = enclosing.pop().unwrap_or(false);
        } else if is_any(&["SELECT", "BY"]) {
            in_from = false;
        }
    }
    found
}

/// The file that a text names; `EXTRACT(YEAR FROM '2024-01-01')` names none.
fn file_of(sql: &str, token: &Token) -> Option<String> {
    if token.kind != Kind::Text {
        return None;
    }
    let text = token.text(sql);
    let file = text[1..text.len() - 1].replace("''", "'");
    let ending = Path::new(&file).extension().and_then(|ending| ending.to_str()).unwrap_or_default().to_lowercase();
    // The loader says what is wrong with a file of another format.
    let is_other_file = OTHER_ENDINGS.contains(&ending.as_str()) || !ending.is_empty() && Path::new(&file).is_file();
    let is_pinot = pinot::is_archive_name(&file)
        || file.ends_with(pinot::METADATA_FILE)
        || ["", "v3"]
            .iter()
            .any(|format| !file.is_empty() && Path::new(&file).join(format).join(pinot::METADATA_FILE).is_file());
    (ENDINGS.contains(&ending.as_str()) || is_other_file || is_pinot).then_some(file)
}

/// `data/trips.csv.gz` is the table `trips`.
fn free_name(file: &str, taken: &[(String, String)]) -> String {
    let name = file.trim_end_matches('/').rsplit('/').next().unwrap_or(file);
    let stem = name.split('.').find(|part| !part.is_empty()).unwrap_or("file");
    let stem: String = stem.chars().map(|c| if c.is_alphanumeric() || c == '_' { c } else { '_' }).collect();
    // Pinot names real-time segments `table__0__7__time`, and a table's name cannot have two underscores in a row.
    let stem = if stem.contains("__") { "segment".to_owned() } else { stem };
    let free = |name: &String| !taken.iter().any(|(taken, _)| taken.eq_ignore_ascii_case(name));
    let numbered = (2..).map(|n| format!("{stem}_{n}"));
    std::iter::once(stem.clone()).chain(numbered).find(free).unwrap_or(stem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comma_introduces_a_file_only_in_a_from_clause() {
        let sql = "SELECT s IS DISTINCT FROM 'x.csv', 'x.csv' FROM 'a.csv', (SELECT 1, 'x.csv') q, 'b.csv' \
                   WHERE s IN ('', 'x.csv') OR s = ANY(ARRAY['', 'x.csv']) GROUP BY s, 'x.csv' UNION SELECT 1, 'x.csv'";
        let files: Vec<_> = with_tables(sql).1.into_iter().map(|(_, file)| file).collect();
        assert_eq!(files, ["a.csv", "b.csv"]);
    }

    #[test]
    fn files_become_tables_of_the_same_width() {
        let sql =
            "SELECT * FROM 'data/trips.csv.gz' t JOIN 'b/trips.parquet' USING (id) JOIN 'data/trips.csv.gz' u ON TRUE";
        let (out, tables) = with_tables(sql);
        assert_eq!(out.len(), sql.len());
        assert_eq!(
            out.split_whitespace().collect::<Vec<_>>().join(" "),
            "SELECT * FROM \"trips\" t JOIN \"trips_2\" USING (id) JOIN \"trips\" u ON TRUE"
        );
        assert_eq!(tables[1], ("trips_2".to_owned(), "b/trips.parquet".to_owned()));
        for other in
            ["SELECT extract(YEAR FROM '2024-01-01')", "SELECT 'a.csv' FROM t", "SELECT trim('x' FROM 'y')", "'"]
        {
            assert_eq!(with_tables(other), (other.to_owned(), Vec::new()));
        }
    }
}
