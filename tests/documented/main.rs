//! Runs the commands of the documentation as written, and uses its examples.
//!
//! The test follows a reader from the README to the last page. The commands run on a separate machine within
//! the test (`machine.rs`), which can reach two real clusters.
//!
//! A new command needs no change here if it works at its place in the documentation. Otherwise, add it to
//! `pages.rs`, for example with values for its placeholders. A new example always needs an entry there.
//!
//! The test skips commands with a mark, which is an HTML comment in the page:
//!
//! * `<!-- tested in FILE -->`: this test or script runs the command. The path starts at the repository.
//! * `<!-- not tested: REASON -->`: nothing runs the command.
//!
//! A mark stands on the line before a code block, and applies to all its commands. For a command within a sentence, the
//! mark follows the closing backquote without a space. `<!-- page tested in FILE -->` applies to the whole page.

mod machine;
mod markdown;
mod pages;
mod setup;
mod walkthrough;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use markdown::{Item, Mark};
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
    documents().into_iter().flat_map(parse).collect()
}

#[test]
fn the_index_links_every_page() {
    let linked: BTreeSet<PathBuf> = documents().iter().map(|file| repository().join(file)).collect();
    let missing: Vec<PathBuf> = markdown_files(&repository().join("docs")).difference(&linked).cloned().collect();
    assert!(missing.is_empty(), "{INDEX} does not link these pages: {missing:?}");
}

#[test]
fn each_mark_names_an_existing_test() {
    for item in items() {
        if let Some(Mark::TestedIn(file)) = &item.mark {
            assert!(repository().join(file).is_file(), "{}: {file} does not exist", item.place());
        }
    }
}

#[test]
fn every_command_works_as_written() {
    // The replacement for cargo in `setup` depends on this.
    assert!(read("Cargo.toml").contains("\ndefault-run = \"signpost\"\n"), "`cargo run` must run signpost");
    let items: Vec<Item> = items().into_iter().filter(|item| item.mark.is_none()).collect();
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
