//! `gamay sql`: one query, or a prompt.

use super::answer::print::{Format, Look};
use super::answer::table::Layout;
use super::answer::{self, Sink, Summary};
use super::client::{self, Client, encode};
use super::local_files::LocalFiles;
use super::prompt;
use super::reading::ReadArgs;
use super::sql_quic::QuicBroker;
use anyhow::{Context, Result, bail};
use cluster_statement::lexer::tokens;
use serde_json::{Value, json};
use std::io::{self, BufWriter, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::runtime::Runtime;
use unicode_width::UnicodeWidthStr;

/// Run a SQL query, or open an interactive prompt if none is given
///
/// A file path can be used as a table, without a node: `gamay sql "SELECT * FROM 'trips.parquet' LIMIT 5"`.
#[derive(Debug, clap::Args)]
pub struct SqlArgs {
    /// The query; `-` reads it from standard input
    query: Option<String>,
    /// Print the broker's full response as JSON
    #[arg(long, conflicts_with = "csv")]
    json: bool,
    /// Print rows as CSV with a header
    #[arg(long)]
    csv: bool,
    /// Write CSV for a spreadsheet: a byte order mark, and an apostrophe before text that starts with =, +, - or @
    #[arg(long, conflicts_with_all = ["json", "records"])]
    spreadsheet: bool,
    /// Print one line per column; automatic for short results that are wider than the terminal
    #[arg(long, short = 'x', conflicts_with_all = ["json", "csv"])]
    records: bool,
    /// Write the rows to a file instead: .csv, .json (an array of objects), .jsonl or .parquet
    #[arg(long, short, value_name = "FILE", conflicts_with_all = ["json", "csv", "records"])]
    output: Option<PathBuf>,
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Use the QUIC protocol; the port of --broker must be the broker's --quic-port. Needs GAMAY_CA_FILE
    #[arg(long)]
    quic: bool,
    /// A query option, for example timeoutMs=60000 or enableNullHandling=false; may be repeated
    #[arg(long = "option", value_name = "NAME=VALUE")]
    options: Vec<String>,
    #[command(flatten)]
    reading: ReadArgs,
}

/// Where an answer goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Print(Format),
    File(PathBuf),
}

impl Output {
    fn sink(&self, spreadsheet: bool) -> Result<Box<dyn Sink>> {
        let out = || BufWriter::with_capacity(1 << 16, io::stdout());
        match self {
            Output::Print(Format::Csv) => Ok(answer::print::csv(out(), spreadsheet)),
            Output::Print(format) => Ok(format.printer(out())),
            Output::File(path) => answer::file::create_for(path, spreadsheet).map(answer::dates::restore),
        }
    }
}

impl SqlArgs {
    fn to(&self) -> Output {
        match (&self.output, self.json, self.csv || self.spreadsheet) {
            (Some(path), ..) => Output::File(path.clone()),
            (_, true, _) => Output::Print(Format::Json),
            (_, _, true) => Output::Print(Format::Csv),
            _ if self.records => Output::Print(Format::Table(Look { layout: Layout::Records, rows: None })),
            _ => Output::Print(Format::Table(Look::of_screen())),
        }
    }
}

pub fn run(args: SqlArgs) -> Result<()> {
    for option in &args.options {
        if !option.contains('=') {
            bail!("option `{option}` is not of the form NAME=VALUE");
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .context("start the runtime that watches for Ctrl-C")?;
    let asker = |broker: &str| {
        let quic = args.quic.then(|| QuicBroker::new(broker, runtime.handle().clone())).transpose()?;
        let client = Client::broker(quic.as_ref().map_or(broker, QuicBroker::first_address))?;
        Ok::<_, anyhow::Error>(Asker {
            client,
            options: args.options.clone(),
            quic: quic.map(Arc::new),
            spreadsheet: args.spreadsheet,
        })
    };
    let text = match args.query.as_deref() {
        None if io::stdin().is_terminal() => return prompt::run(&asker(&args.broker)?, &runtime, &args.to()),
        None | Some("-") => io::read_to_string(io::stdin()).context("read the query from standard input")?,
        Some(query) => query.to_owned(),
    };
    let queries = match statements(&text) {
        queries if queries.len() > 1 && args.output.is_none() => queries,
        _ => vec![text],
    };
    let asker = asker(&args.broker)?;
    let answers = queries.iter().map(|query| answer(&runtime, &asker, query, &args.reading, &args.to()));
    // The first that fails ends them.
    let answers = answers.collect::<Result<Vec<_>>>()?;
    let [answer] = answers.as_slice() else { return Ok(()) };
    if args.to() != Output::Print(Format::Json) && io::stderr().is_terminal() && io::stdout().is_terminal() {
        eprintln!("{}", answer.counts());
    }
    Ok(())
}

/// Asks the node, or one of the command's own where the query reads files.
pub fn answer(runtime: &Runtime, asker: &Asker, query: &str, reading: &ReadArgs, to: &Output) -> Result<Answered> {
    let Some(files) = LocalFiles::load(query, reading)? else {
        return runtime.block_on(asker.ask_or_cancel(query, to));
    };
    let own = Asker { client: Client::broker(&files.broker())?, quic: None, ..asker.clone() };
    let answer = runtime.block_on(own.ask_or_cancel(&files.sql, to));
    files.stop()?;
    answer
}

/// The queries of a text, each with the SETs before it.
pub fn statements(text: &str) -> Vec<String> {
    let tokens = tokens(text).unwrap_or_default();
    let (mut found, mut start) = (Vec::new(), 0);
    let mut first_word = true;
    let mut sets = false;
    for token in &tokens {
        if token.is_mark(b';') {
            if !sets {
                found.push(text[start..token.start].trim().to_owned());
                start = token.end;
            }
            first_word = true;
        } else if first_word {
            sets = token.is_word(text, "SET");
            first_word = false;
        }
    }
    let rest = text[start..].trim();
    if found.is_empty() {
        return vec![text.to_owned()];
    }
    found.extend((!rest.is_empty()).then(|| rest.to_owned()));
    found.retain(|query| !query.is_empty());
    found
}

/// Prints the whole answer of a broker as JSON.
pub fn print_answer(broker: &str, query: &str) -> Result<()> {
    let asker = Asker::new(Client::broker(broker)?, Vec::new());
    asker.ask(query, "", &Output::Print(Format::Json), &AtomicBool::new(false)).map(drop)
}

/// Sends queries to a broker.
#[derive(Debug, Clone)]
pub struct Asker {
    client: Client,
    options: Vec<String>,
    /// Replaces `client` if present.
    pub(super) quic: Option<Arc<QuicBroker>>,
    spreadsheet: bool,
}

impl Asker {
    pub fn new(client: Client, options: Vec<String>) -> Asker {
        Asker { client, options, quic: None, spreadsheet: false }
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Asks and gives the rows out, and cancels the query when the user presses Ctrl-C meanwhile.
    pub async fn ask_or_cancel(&self, sql: &str, to: &Output) -> Result<Answered> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_nanos();
        let id = format!("cli-{}-{}-{}", std::process::id(), now, COUNT.fetch_add(1, Ordering::Relaxed));
        let stopped = Arc::new(AtomicBool::new(false));
        let (asker, text, client_id, to, stop) =
            (self.clone(), sql.to_owned(), id.clone(), to.clone(), stopped.clone());
        let mut asked = tokio::task::spawn_blocking(move || asker.ask(&text, &client_id, &to, &stop));
        tokio::select! {
            answer = &mut asked => return answer.context("the query's thread ended")?,
            signal = tokio::signal::ctrl_c() => signal.context("watch for Ctrl-C")?,
        }
        stopped.store(true, Ordering::Relaxed);
        if self.quic.is_none() {
            let client = self.client.clone();
            let path = format!("/query/{}?client=true", encode(&id));
            tokio::task::spawn_blocking(move || client.delete(&path))
                .await
                .context("the cancelling thread ended")??;
        }
        asked.await.context("the query's thread ended")?
    }

    /// Asks and gives the rows out while they come. An answer with exceptions is an error.
    pub fn ask(&self, sql: &str, client_id: &str, to: &Output, stopped: &AtomicBool) -> Result<Answered> {
        let started = Instant::now();
        let mut options = vec!["useMultistageEngine=true".to_owned(), format!("clientQueryId={client_id}")];
        options.extend(matches!(to, Output::File(_)).then(|| answer::dates::OPTION.to_owned()));
        options.extend(self.options.iter().cloned());
        let mut sink;
        let summary = if let Some(quic) = &self.quic {
            sink = to.sink(self.spreadsheet)?;
            quic.query(sql, &options, &mut *sink, stopped)?
        } else {
            let body = json!({"sql": sql, "queryOptions": options.join(";")});
            let answer = self.client.post_streamed("/query/sql", &body)?;
            sink = to.sink(self.spreadsheet)?;
            answer::read(answer, &mut *sink, stopped)
                .with_context(|| format!("read what {} answers", self.client.base()))?
        };
        let took = started.elapsed();
        let Some(errors) = summary.errors() else { bail!("what answers at {} is not a broker", self.client.base()) };
        if !errors.is_empty() {
            // What is printed already is ended well; a file does not get its name.
            if let Output::Print(_) = to {
                sink.end()?;
            }
            let pointed = errors.iter().map(|error| with_place(sql, error)).collect::<Vec<_>>();
            bail!("{}", pointed.join("\n"));
        }
        sink.end()?;
        Ok(Answered { summary, took })
    }
}

/// An error, and below it the line of the query that it is about with a mark at the place.
fn with_place(sql: &str, error: &str) -> String {
    const WIDTH: usize = 100;
    let place = || {
        let (line, column) = error.rsplit_once(" at line ")?.1.split_once(", column ")?;
        let digits: String = column.chars().take_while(char::is_ascii_digit).collect();
        Some((line.parse::<usize>().ok()?, digits.parse::<usize>().ok()?))
    };
    let Some((line, column)) = place() else { return error.to_owned() };
    let Some(text) = line.checked_sub(1).and_then(|line| sql.lines().nth(line)) else { return error.to_owned() };
    // Of a long line only what is around the place.
    let first = if text.chars().count() <= WIDTH { 0 } else { column.saturating_sub(WIDTH / 2) };
    let shown: String = text.chars().skip(first).take(WIDTH).map(|c| if c == '\t' { ' ' } else { c }).collect();
    let before: String = shown.chars().take(column.saturating_sub(first + 1)).collect();
    format!("{error}\n  {shown}\n  {}^", " ".repeat(before.width()))
}

/// An answer that has been printed, and the time that it took to come.
#[derive(Debug)]
pub struct Answered {
    summary: Summary,
    took: Duration,
}

impl Answered {
    /// `5 rows, 12.3 ms (336,776 of 336,776 rows passed the filter)`.
    pub fn counts(&self) -> String {
        let number = |key: &str| self.summary.fields.get(key).and_then(Value::as_u64).unwrap_or(0);
        format!(
            "{}, {:.1} ms ({} of {} rows passed the filter)",
            counted(self.summary.rows, "row"),
            self.took.as_secs_f64() * 1e3,
            grouped(number("numDocsScanned")),
            grouped(number("totalDocs"))
        )
    }
}

/// `1 segment`, `2,000 segments`
pub fn counted(count: u64, what: &str) -> String {
    format!("{} {what}{}", grouped(count), if count == 1 { "" } else { "s" })
}

/// A number with commas between its thousands.
pub fn grouped(value: u64) -> String {
    let digits = value.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_of_several_queries() {
        assert_eq!(statements("select 1"), ["select 1"]);
        assert_eq!(statements("select ';'; set a = 1; select 2;\n"), ["select ';'", "set a = 1; select 2"]);
        assert_eq!(statements("set a = 1; select 2"), ["set a = 1; select 2"]);
        assert_eq!(statements("select 'open"), ["select 'open"]);
    }

    #[test]
    fn an_error_shows_its_place() {
        let error = "unknown column é at line 2, column 3";
        assert_eq!(with_place("SELECT\n  é FROM t", error), format!("{error}\n    é FROM t\n    ^"));
        assert_eq!(with_place("SELECT 1", "it is late"), "it is late");
        assert_eq!(with_place("SELECT 1", error), error);
        let long = with_place(&format!("SELECT {}", "x".repeat(5000)), "no at line 1, column 3000");
        assert!(long.lines().all(|line| line.len() <= 102) && long.ends_with('^'), "{long}");
    }

    #[test]
    fn thousands_are_grouped() {
        assert_eq!([0, 999, 1000, 336_776, 1_234_567].map(grouped), ["0", "999", "1,000", "336,776", "1,234,567"]);
    }
}
