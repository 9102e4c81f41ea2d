//! Tables and notes, as text and as Markdown.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use signpost_testkit::bench::queries::{CLUSTERS, SERVICES};

use super::servers::Server;

/// Table whose first columns contain text and whose other columns contain numbers.
pub struct Table {
    columns: &'static [&'static str],
    text_columns: usize,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(columns: &'static [&'static str], text_columns: usize) -> Table {
        Table { columns, text_columns, rows: Vec::new() }
    }

    pub fn push(&mut self, row: Vec<String>) {
        assert_eq!(row.len(), self.columns.len(), "a row must have a cell for each column");
        self.rows.push(row);
    }

    pub fn text(&self) -> String {
        let header: Vec<String> = self.columns.iter().map(ToString::to_string).collect();
        let all = || std::iter::once(&header).chain(&self.rows);
        let width = |column: usize| all().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..self.columns.len()).map(width).collect();
        let mut text = String::new();
        for row in all() {
            for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
                let space = if column == 0 { "" } else { "  " };
                let done = if column < self.text_columns {
                    write!(text, "{space}{cell:width$}")
                } else {
                    write!(text, "{space}{cell:>width$}")
                };
                done.expect("writing to a String cannot fail");
            }
            text.truncate(text.trim_end().len());
            text.push('\n');
        }
        text
    }

    pub fn markdown(&self) -> String {
        let line = |cells: Vec<&str>| format!("| {} |\n", cells.join(" | "));
        let rule =
            (0..self.columns.len()).map(|column| if column < self.text_columns { "---" } else { "---:" }).collect();
        let mut text = line(self.columns.to_vec()) + &line(rule);
        for row in &self.rows {
            text += &line(row.iter().map(String::as_str).collect());
        }
        text
    }
}

/// Table with a title and notes.
pub struct Section {
    pub title: &'static str,
    pub table: Table,
    pub notes: Vec<String>,
    /// True if Signpost answered every query correctly.
    pub all_correct: bool,
}

impl Section {
    pub fn text(&self) -> String {
        let title = if self.title.is_empty() { String::new() } else { format!("{}:\n", self.title) };
        format!("{title}{}\n{}", self.table.text(), self.notes())
    }

    pub fn markdown(&self) -> String {
        let title = if self.title.is_empty() { String::new() } else { format!("{}:\n\n", self.title) };
        format!("{title}{}\n{}\n", self.table.markdown(), self.notes())
    }

    fn notes(&self) -> String {
        self.notes.iter().map(|note| format!("{note}\n")).collect()
    }
}

/// Returns a description of the machine and of the test data.
pub fn machine(cores: &[usize], load_core: usize) -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let cpus = read("/proc/cpuinfo");
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    let rustc = Command::new("rustc").arg("--version").output().ok();
    let rustc = rustc.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    format!(
        "Linux {}; {} × {}; {}; load average before: {}.\n\
         Servers on core {}, load generator on core {load_core}; {SERVICES} services × {CLUSTERS} clusters; loopback.\n",
        read("/proc/sys/kernel/osrelease").trim(),
        cpus.lines().filter(|line| line.starts_with("processor")).count(),
        model.unwrap_or("unknown processor"),
        rustc.unwrap_or_else(|| "rustc unknown".into()),
        load_average(),
        list(cores),
    )
}

pub fn list(cores: &[usize]) -> String {
    cores.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
}

pub fn load_average() -> String {
    fs::read_to_string("/proc/loadavg").unwrap_or_default().split(' ').next().unwrap_or_default().to_owned()
}

pub fn versions(servers: &[Server]) -> String {
    let each: Vec<String> = servers
        .iter()
        .map(|server| {
            let memory = server.resident().map_or_else(|_| "?".into(), |kib| (kib / 1024).to_string());
            format!("{} {} ({memory} MiB)", server.name, server.version)
        })
        .collect();
    format!("Servers with their resident memory before the load: {}.\n{}", each.join(", "), receive_buffers(servers))
}

/// Returns the sizes of the receive buffers. A server with a smaller buffer loses queries that others answer
/// late.
fn receive_buffers(servers: &[Server]) -> String {
    let mut each = servers.iter().map(|server| &server.receive_buffer);
    if let Some(Ok(bytes)) = each.next()
        && each.all(|other| other.as_ref() == Ok(bytes))
    {
        return format!("Receive buffers of all servers: {} KiB.\n", bytes / 1024);
    }
    let line = |server: &Server| match &server.receive_buffer {
        Ok(bytes) => format!("Receive buffer of {}: {} KiB.\n", server.name, bytes / 1024),
        Err(error) => {
            format!("Receive buffer of {}: default of the server; setting it failed: {error}.\n", server.name)
        }
    };
    servers.iter().map(line).collect()
}
