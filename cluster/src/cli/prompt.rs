//! The interactive prompt: history, completion of keywords and of the names that the node knows, Ctrl-C for the query only.

use super::answer::print::{Format, Look};
use super::answer::table::Layout;
use super::look::{self, literal};
use super::reading::ReadArgs;
use super::sql::{self, Asker, Output, counted};
use anyhow::{Context as _, Result};
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{CompletionType, Config, Context, Editor, Helper};
use std::path::PathBuf;
use tokio::runtime::Runtime;

const KEYWORDS: &[&str] = &[
    "ALL",
    "AND",
    "AS",
    "ASC",
    "AVG",
    "BETWEEN",
    "BY",
    "CASE",
    "CAST",
    "COALESCE",
    "COUNT",
    "CROSS",
    "DATE_TRUNC",
    "DESC",
    "DISTINCT",
    "DISTINCTCOUNT",
    "DISTINCTCOUNTHLL",
    "ELSE",
    "END",
    "EXCEPT",
    "EXISTS",
    "EXPLAIN",
    "EXTRACT",
    "FILTER",
    "FROM",
    "FULL",
    "GROUP",
    "HAVING",
    "IN",
    "INNER",
    "INTERSECT",
    "IS",
    "JOIN",
    "LEFT",
    "LIKE",
    "LIMIT",
    "MAX",
    "MIN",
    "MODE",
    "NOT",
    "NULL",
    "NULLS FIRST",
    "NULLS LAST",
    "OFFSET",
    "ON",
    "OR",
    "ORDER",
    "OVER",
    "PARTITION",
    "PERCENTILE",
    "REGEXP_LIKE",
    "RIGHT",
    "SELECT",
    "SET",
    "SUM",
    "THEN",
    "UNION",
    "UNION ALL",
    "WHEN",
    "WHERE",
    "WITH",
];

/// Rows that an answer shows at the prompt: a forgotten LIMIT does not flood the terminal.
const ROWS: u64 = 1000;

const HELP: &str = "\
A query ends with a semicolon and may have several lines, which can be edited together.
  \\d          the tables              \\d TABLE     a table's columns
  \\ds [TABLE] the segments            \\df [NAME%]  the functions
  \\l          the databases           \\timing      turn query times on or off
  \\x          one line per column: always, or only for wide rows
  \\rows N     show N rows of an answer at most; 0 shows all
  \\o FILE     write the next answer to a file: .csv, .json, .jsonl or .parquet
  \\?          this help               \\q           leave (also exit, Ctrl-D)
A file can stand where a table does: SELECT * FROM 'trips.parquet' LIMIT 5;
Ctrl-C cancels the query that runs, or clears the line. Tab completes keywords, tables, columns and functions.";

pub fn run(asker: &Asker, runtime: &Runtime, to: &Output) -> Result<()> {
    let names = known_names(asker);
    if let Err(error) = &names {
        eprintln!("{}", crate::error_chain(error.as_ref()));
    }
    // As in a shell: what all candidates share is put in, a second Tab lists them.
    let config = Config::builder().completion_type(CompletionType::List).build();
    let mut editor: Editor<Names, FileHistory> = Editor::with_config(config).context("open the terminal")?;
    editor.set_helper(Some(names.unwrap_or_else(|_| Names::new(Vec::new(), Vec::new()))));
    let history = history_file();
    if let Some(path) = &history {
        // The first prompt of a user has no history yet.
        let _ = editor.load_history(path);
    }
    eprintln!("gamay {}: end a query with ; - \\? for help", env!("CARGO_PKG_VERSION"));
    let mut view = View::new(to);
    loop {
        let line = match editor.readline("gamay> ") {
            Ok(line) => line.trim().to_owned(),
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(error).context("read a line"),
        };
        if line.is_empty() {
            continue;
        }
        editor.add_history_entry(&line).context("keep the line in the history")?;
        let query = match command(&line) {
            Command::Query(sql) => sql,
            Command::Set(setting) => {
                println!("{}", view.set(setting));
                continue;
            }
            Command::Help => {
                println!("{HELP}");
                continue;
            }
            Command::Unknown(word) => {
                eprintln!("error: there is no {word}; \\? lists what there is");
                continue;
            }
            Command::Leave => break,
        };
        for query in sql::statements(&query) {
            match sql::answer(runtime, asker, &query, &ReadArgs::default(), &view.next()) {
                Ok(answer) if view.timing => eprintln!("{}", answer.counts()),
                Ok(_) => {}
                Err(error) => {
                    eprintln!("error: {}", crate::error_chain(error.as_ref()));
                    break;
                }
            }
        }
        // Whoever looks at the tables may have made one meanwhile; if the node does not say, the names stay.
        if line.starts_with('\\')
            && let Ok(names) = known_names(asker)
        {
            editor.set_helper(Some(names));
        }
    }
    if let Some(path) = &history {
        editor.save_history(path).with_context(|| format!("save the history to {}", path.display()))?;
    }
    Ok(())
}

/// How answers are shown.
struct View {
    to: Output,
    /// Where the next answer goes instead.
    once: Option<PathBuf>,
    timing: bool,
}

impl View {
    fn new(to: &Output) -> View {
        let to = match to {
            Output::Print(Format::Table(look)) => Output::Print(Format::Table(Look { rows: Some(ROWS), ..*look })),
            other => other.clone(),
        };
        View { to, once: None, timing: true }
    }

    fn next(&mut self) -> Output {
        self.once.take().map_or_else(|| self.to.clone(), Output::File)
    }

    /// Changes a setting, and says what it is now.
    fn set(&mut self, setting: Setting) -> String {
        let table = match &mut self.to {
            Output::Print(Format::Table(look)) => Some(look),
            _ => None,
        };
        match (setting, table) {
            (Setting::Timing(on), _) => {
                self.timing = on.unwrap_or(!self.timing);
                format!("times are {}", if self.timing { "shown" } else { "not shown" })
            }
            (Setting::File(path), _) => {
                let said = format!("the next answer goes to {}", path.display());
                self.once = Some(path);
                said
            }
            (Setting::Records(on), Some(look)) => {
                let on = on.unwrap_or(look.layout != Layout::Records);
                look.layout = if on { Layout::Records } else { Look::of_screen().layout };
                format!("each column has a line of its own{}", if on { "" } else { " only where a row is too wide" })
            }
            (Setting::Rows(most), Some(look)) => {
                look.rows = (most > 0).then_some(most);
                match look.rows {
                    Some(most) => format!("{} of an answer are shown", counted(most, "row")),
                    None => "all rows are shown".to_owned(),
                }
            }
            (Setting::Records(_) | Setting::Rows(_), None) => "that is for tables, not for --json or --csv".to_owned(),
        }
    }
}

/// What a line asks for.
#[derive(Debug, PartialEq, Eq)]
enum Command {
    Query(String),
    Set(Setting),
    Help,
    Leave,
    /// A word after a backslash that means nothing here.
    Unknown(String),
}

/// On, off, or the other one.
type Switch = Option<bool>;

#[derive(Debug, PartialEq, Eq)]
enum Setting {
    Timing(Switch),
    Records(Switch),
    Rows(u64),
    File(PathBuf),
}

fn command(line: &str) -> Command {
    let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let rest = rest.trim().trim_end_matches(';');
    let query = |sql: String| Command::Query(sql);
    let switch = match rest {
        "" => Some(None),
        "on" => Some(Some(true)),
        "off" | "auto" => Some(Some(false)),
        _ => None,
    };
    match (word.trim_end_matches(';'), rest) {
        ("\\q" | "exit" | "quit", "") => Command::Leave,
        ("\\?" | "\\h" | "help", "") => Command::Help,
        ("\\timing", _) if switch.is_some() => Command::Set(Setting::Timing(switch.flatten())),
        ("\\x", _) if switch.is_some() => Command::Set(Setting::Records(switch.flatten())),
        ("\\rows", most) if most.parse::<u64>().is_ok() => Command::Set(Setting::Rows(most.parse().unwrap_or(0))),
        ("\\o", file) if !file.is_empty() => Command::Set(Setting::File(PathBuf::from(file))),
        ("\\d" | "\\d+" | "\\dt" | "\\dt+", "") => query("SHOW TABLES".to_owned()),
        ("\\d" | "\\d+" | "\\dt" | "\\dt+", table) => query(format!("DESCRIBE {table}")),
        ("\\ds", "") => query("SHOW SEGMENTS".to_owned()),
        ("\\ds", table) => query(format!("SHOW SEGMENTS FROM {table}")),
        ("\\df", "") => query("SHOW FUNCTIONS".to_owned()),
        ("\\df", pattern) => query(format!("SHOW FUNCTIONS LIKE {}", literal(&pattern.to_lowercase()))),
        ("\\l" | "\\l+", "") => query("SHOW DATABASES".to_owned()),
        (_, _) if word.starts_with('\\') => Command::Unknown(line.to_owned()),
        _ => query(line.to_owned()),
    }
}

/// The names of tables, and of columns, functions and schemas.
fn known_names(asker: &Asker) -> Result<Names> {
    const TABLES: &str = "SELECT table_name AS name FROM information_schema.tables";
    const NAMES: &str = "SELECT schema_name AS name FROM information_schema.schemata \
                         UNION SELECT column_name FROM information_schema.columns \
                         UNION SELECT name FROM system.functions";
    let ask = |sql: &str| match &asker.quic {
        Some(quic) => quic.strings(sql),
        None => Ok(look::ask(asker.client(), sql)?.texts(0).map(str::to_owned).collect()),
    };
    Ok(Names::new(ask(TABLES)?, ask(NAMES)?))
}

fn history_file() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let folder = state.or_else(|| std::env::home_dir().map(|home| home.join(".local/state")))?.join("gamay");
    std::fs::create_dir_all(&folder).ok()?;
    Some(folder.join("sql_history"))
}

/// Completes the word at the cursor: keywords, and what the node has.
struct Names {
    tables: Vec<String>,
    /// The tables among them.
    words: Vec<String>,
}

impl Names {
    fn new(mut tables: Vec<String>, mut words: Vec<String>) -> Names {
        words.extend(tables.iter().cloned());
        words.extend(KEYWORDS.iter().map(|word| (*word).to_owned()));
        for names in [&mut tables, &mut words] {
            names.sort();
            names.dedup();
        }
        Names { tables, words }
    }

    /// What the word behind `before` can become.
    fn matching(&self, before: &str, word: &str) -> Vec<String> {
        const BEFORE_TABLES: [&str; 8] = ["FROM", "JOIN", "DESCRIBE", "\\D", "\\D+", "\\DT", "\\DT+", "\\DS"];
        let last = before.split_whitespace().last().unwrap_or_default().to_uppercase();
        let is_table = BEFORE_TABLES.contains(&last.as_str());
        if word.is_empty() && !is_table {
            return Vec::new();
        }
        let same_start = |candidate: &&String| {
            candidate.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
                && candidate.len() > word.len()
        };
        let names = if is_table { &self.tables } else { &self.words };
        names.iter().filter(same_start).cloned().collect()
    }
}

fn word_start(line: &str, position: usize) -> usize {
    let before = &line[..position];
    before
        .rfind(|c: char| !c.is_alphanumeric() && c != '_' && c != '$')
        .map_or(0, |at| at + before[at..].chars().next().map_or(1, char::len_utf8))
}

impl Completer for Names {
    type Candidate = String;

    fn complete(&self, line: &str, position: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let start = word_start(line, position);
        Ok((start, self.matching(&line[..start], &line[start..position])))
    }
}

impl Hinter for Names {
    type Hint = String;
}
impl Highlighter for Names {}
impl Validator for Names {
    /// Enter goes on in the same text until there is a whole query.
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        let text = context.input().trim();
        let whole =
            text.is_empty() || text.ends_with(';') || !matches!(command(text), Command::Query(sql) if sql == text);
        Ok(if whole { ValidationResult::Valid(None) } else { ValidationResult::Incomplete })
    }
}
impl Helper for Names {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_word_at_the_cursor_is_completed() {
        let names = Names::new(vec!["carriers".into()], vec!["carrier".into()]);
        assert_eq!(names.matching("", "sel"), ["SELECT"]);
        assert_eq!(names.matching("SELECT ", "CAR"), ["carrier", "carriers"]);
        assert_eq!(names.matching("SELECT *\nfrom ", "car"), ["carriers"]);
        assert_eq!(names.matching("\\d ", ""), ["carriers"]);
        assert!(names.matching("SELECT ", "").is_empty() && names.matching("", "carriers").is_empty());
        assert_eq!(word_start("select é,car", "select é,car".len()), "select é,".len());
        assert_eq!(word_start("sel", 3), 0);
    }

    #[test]
    fn lines_that_begin_with_a_backslash_are_questions_too() {
        let query = |sql: &str| Command::Query(sql.to_owned());
        assert_eq!(command("\\d"), query("SHOW TABLES"));
        assert_eq!(command("\\d  flights;"), query("DESCRIBE flights"));
        assert_eq!(command("\\df Date%"), query("SHOW FUNCTIONS LIKE 'date%'"));
        assert_eq!(command("\\d+ flights"), query("DESCRIBE flights"));
        assert_eq!((command("exit;"), command("\\?")), (Command::Leave, Command::Help));
        assert_eq!(command("\\nothing 3"), Command::Unknown("\\nothing 3".to_owned()));
        assert_eq!(command("SELECT 1;"), query("SELECT 1;"));
    }

    #[test]
    fn settings_say_what_they_are_now() {
        let mut view = View::new(&Output::Print(Format::Table(Look::default())));
        let mut set = |line: &str| match command(line) {
            Command::Set(setting) => view.set(setting),
            other => format!("{other:?}"),
        };
        assert_eq!(set("\\timing"), "times are not shown");
        assert_eq!(set("\\timing on"), "times are shown");
        assert_eq!(set("\\rows 7"), "7 rows of an answer are shown");
        assert_eq!(set("\\rows 0"), "all rows are shown");
        assert_eq!(set("\\x"), "each column has a line of its own");
        assert_eq!(set("\\x off"), "each column has a line of its own only where a row is too wide");
        assert_eq!(set("\\o a.csv"), "the next answer goes to a.csv");
        assert_eq!(view.next(), Output::File("a.csv".into()));
        assert_eq!(view.next(), Output::Print(Format::Table(Look::default())));
    }
}
