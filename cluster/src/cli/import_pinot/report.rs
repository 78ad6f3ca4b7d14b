//! What an import has done, or would do.

use crate::cli::sql::grouped;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
pub(super) struct Entry {
    pub name: String,
    pub kind: &'static str,
    /// `works`, `differs`, `unsupported` or `failed`.
    pub status: &'static str,
    /// `create`, `update`, `unchanged` or `skip`.
    pub action: &'static str,
    pub findings: Vec<String>,
    pub notes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<Copied>,
}

impl Entry {
    pub fn new(name: String, kind: &'static str) -> Entry {
        Entry { name, kind, status: "works", action: "skip", findings: Vec::new(), notes: Vec::new(), data: Vec::new() }
    }

    pub fn find(&mut self, status: &'static str, finding: String) {
        self.status = status;
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    pub fn print(&self) {
        println!("{:<12}{:<10}{} {}", self.status, self.action, self.kind, self.name);
        let data: Vec<_> = self.data.iter().map(Copied::summary).collect();
        for line in data.iter().chain(&self.findings).chain(&self.notes) {
            println!("{:<24}{}", "", line.replace(char::is_control, " "));
        }
    }
}

/// The segments of an OFFLINE or a REALTIME table.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Copied {
    pub table: String,
    pub copied: usize,
    /// Of the copied segments.
    pub rows: u64,
    pub unchanged: usize,
    pub deleted: usize,
    /// By partition, if this run starts the consumers.
    pub start_offsets: BTreeMap<u32, u64>,
    pub already_started: bool,
}

impl Copied {
    fn summary(&self) -> String {
        let Copied { table, copied, unchanged, deleted, .. } = self;
        if self.already_started {
            return format!("{table}: has started, and gets its new rows from the stream");
        }
        let rows = grouped(self.rows);
        let mut line =
            format!("{table}: segments: {copied} copied ({rows} rows), {unchanged} unchanged, {deleted} deleted");
        if !self.start_offsets.is_empty() {
            let offsets: Vec<_> = self.start_offsets.iter().map(|(id, offset)| format!("{id}:{offset}")).collect();
            line += &format!("; consumes from partition:offset {}", offsets.join(" "));
        }
        line
    }
}
