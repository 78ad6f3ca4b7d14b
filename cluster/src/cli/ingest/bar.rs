//! How far a load is.

use crate::cli::sql::grouped;
use cluster_ingest::{Phase, Progress};
use cluster_types::sync::lock;
use indicatif::{ProgressBar, ProgressStyle};
use std::collections::HashSet;
use std::sync::Mutex;

/// The progress bar on stderr; nothing where stderr is not a terminal.
#[derive(Debug)]
pub struct Bar(ProgressBar, Mutex<HashSet<String>>);

impl Bar {
    pub fn new(quiet: bool) -> Bar {
        let bar = if quiet { ProgressBar::hidden() } else { ProgressBar::new(1000) };
        let style =
            ProgressStyle::with_template("{msg:32} [{bar:30}] {percent:>3}% {elapsed}").expect("the template is valid");
        bar.set_style(style.progress_chars("=> "));
        Bar(bar, Mutex::default())
    }

    pub fn show(&self, progress: &Progress) {
        self.0.set_position((progress.share() * 1000.0) as u64);
        if progress.phase == Phase::Copy {
            self.0.set_message(format!("copy {} KiB", grouped(progress.bytes_read >> 10)));
            return;
        }
        let rows = grouped(if progress.phase == Phase::Build { progress.rows_built } else { progress.rows_read });
        let phase = match progress.phase {
            Phase::Copy | Phase::Infer => "look at",
            Phase::Read => "read",
            Phase::Build => "build",
        };
        self.0.set_message(format!("{phase} {rows} rows"));
    }

    pub fn message(&self, text: &str) {
        self.0.set_message(text.to_owned());
    }

    /// Prints lines above the bar.
    pub fn print(&self, text: &str) {
        if self.0.is_hidden() { eprintln!("{text}") } else { self.0.suspend(|| eprintln!("{text}")) }
    }

    /// Prints a note once, though inference and each build report it.
    pub(in crate::cli) fn note(&self, text: &str) {
        if lock(&self.1).insert(text.to_owned()) {
            self.print(text);
        }
    }

    pub fn finish(&self) {
        self.0.finish_and_clear();
    }
}
