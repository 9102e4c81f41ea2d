//! Runs every command of the documentation as written, and uses every example.
//!
//! The test follows a reader from the README to the last page. The commands run on a separate machine within
//! the test (`machine.rs`), which can reach two real clusters.
//!
//! A new command needs no change here if it works at its place in the documentation. Otherwise, add it to
//! `pages.rs`, for example with values for its placeholders. A new example always needs an entry there.
//! Commands that take too long, such as `make test`, belong in `other_tests.rs`.

mod machine;
mod markdown;
mod other_tests;
mod pages;
mod setup;
mod walkthrough;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use markdown::Item;
use signpost_testkit::repository;

/// List of all pages below `docs/`, in the order of this test.
const INDEX: &str = "docs/README.md";

fn read(file: &str) -> String {
    fs::read_to_string(repository().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Returns the documents in reading order.
fn documents() -> Vec<String> {
    let mut documents = vec!["README.md".to_owned(), INDEX.to_owned()];
    documents.extend(linked_pages(&read(INDEX)));
    documents.push("benches/RESULTS.md".to_owned());
    documents
}

/// Returns the pages below `docs/` that the index links, in the order of their first links.
fn linked_pages(index: &str) -> Vec<String> {
    let mut pages: Vec<String> = Vec::new();
    for rest in index.split("](").skip(1) {
        let target = rest.split([')', '#']).next().unwrap_or_default();
        let page = format!("docs/{target}");
        let is_page = target.ends_with(".md") && !target.starts_with("../") && !target.contains("://");
        if is_page && !pages.contains(&page) {
            pages.push(page);
        }
    }
    pages
}

/// Returns all Markdown files in a directory and its subdirectories.
fn markdown_files(directory: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let paths = entries.map(|entry| entry.expect("a readable directory").path());
    paths
        .flat_map(|path| match path.is_dir() {
            true => markdown_files(&path),
            false => BTreeSet::from([path]),
        })
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

fn items() -> Vec<Item> {
    let parse = |file: String| markdown::parse(&file, &read(&file)).unwrap_or_else(|error| panic!("{error}"));
    // tests/deployment/production.rs follows this page, because its commands need running pods.
    documents().into_iter().filter(|file| file != "docs/production.md").flat_map(parse).collect()
}

#[test]
fn the_index_links_every_page() {
    let linked: BTreeSet<PathBuf> = documents().iter().map(|file| repository().join(file)).collect();
    let missing: Vec<PathBuf> = markdown_files(&repository().join("docs")).difference(&linked).cloned().collect();
    assert!(missing.is_empty(), "{INDEX} does not link these pages: {missing:?}");
}

#[test]
#[ignore = "needs make: run `make test`"]
fn other_tests_run_the_remaining_commands() {
    let items = items();
    let commands: Vec<&str> = items.iter().filter_map(Item::command).collect();
    assert!(commands.len() > 60, "only {} commands were found: {commands:?}", commands.len());
    let errors: Vec<String> = items
        .iter()
        .filter_map(|item| {
            let error = other_tests::verify(item.command()?)?.err()?;
            Some(format!("{}: `{}`: {error}", item.place(), item.key()))
        })
        .collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert_eq!(other_tests::unused_entries(&commands), [""; 0], "entries without a command in the documentation");
    // The replacement for cargo in `setup` depends on this.
    assert!(read("Cargo.toml").contains("\ndefault-run = \"signpost\"\n"), "`cargo run` must run signpost");
}

#[test]
#[ignore = "needs root, Debian packages and the test bed: run `make test`"]
fn every_command_works_as_written() {
    let runs_here = |item: &Item| item.command().is_none_or(|command| other_tests::verify(command).is_none());
    let items: Vec<Item> = items().into_iter().filter(runs_here).collect();
    let failures = walkthrough::run(&items);
    assert!(failures.is_empty(), "{} of {} failed:\n{}", failures.len(), items.len(), failures.join("\n\n"));
}

#[test]
#[ignore = "helper process of the other tests"]
fn helper_relay() {
    signpost_testkit::tunnel::run_relay();
}

#[test]
#[ignore = "helper process of the other tests"]
fn helper_backend() {
    signpost_testkit::helper_process::run_backend();
}
