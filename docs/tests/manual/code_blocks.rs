//! Checks that no Rust in a page escapes the tests: it is a doc test, or an excerpt of a file that is compiled.

use std::path::Path;

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

use crate::repository::{pages, read, root};

/// The language of an excerpt. Forges show it as Rust, and rustdoc does not take it for a test.
const EXCERPT: &str = "rs";
const LESSON: &str = "docs/backend.md";

#[test]
fn each_block_of_rust_is_a_doc_test() {
    let included = read("docs/lib.rs");
    let mut untested = Vec::new();
    // The pages in `src` are a part of their crate's docs.
    for page in pages().into_iter().filter(|page| !page.iter().any(|directory| directory == "src")) {
        let from_docs = page.strip_prefix("docs").map_or_else(|_| Path::new("..").join(&page), Path::to_owned);
        let is_included =
            included.contains(&format!("include_str!(\"{}\")", from_docs.display())) || is_front_page(&page);
        for Block { language, .. } in blocks(&page) {
            let is_tested = match language.as_str() {
                "rust" | "rust,no_run" => is_included,
                EXCERPT => page == Path::new(LESSON),
                other => !other.is_empty() && !other.starts_with("rust") && !other.contains("ignore"),
            };
            if !is_tested {
                untested.push(format!("{}: `{language}`", page.display()));
            }
        }
    }
    let advice = "write `rust` or `rust,no_run`, and add the page to docs/lib.rs";
    assert!(untested.is_empty(), "{advice}:\n{}", untested.join("\n"));
}

#[test]
fn the_readme_of_each_crate_is_its_front_page() {
    let is_readme = |page: &&Path| page.to_string_lossy().starts_with("lock-") && page.ends_with("README.md");
    let pages = pages();
    let (shown, missing): (Vec<_>, Vec<_>) =
        pages.iter().map(Path::new).filter(is_readme).partition(|page| is_front_page(page));
    assert!(!shown.is_empty() && missing.is_empty(), "rustdoc does not show {missing:?}");
}

#[test]
fn the_lesson_quotes_the_example() {
    let unindented = |code: &str| code.lines().map(str::trim_start).collect::<Vec<_>>().join("\n");
    let example = unindented(&read("examples/examples/own_backend.rs"));
    let mut excerpts = blocks(Path::new(LESSON));
    excerpts.retain(|block| [EXCERPT, "sql"].contains(&block.language.as_str()));
    assert!(!excerpts.is_empty(), "the lesson quotes nothing");
    for Block { code, .. } in excerpts {
        assert!(example.contains(&unindented(&code)), "the example does not contain:\n{code}");
    }
}

fn is_front_page(page: &Path) -> bool {
    let mut sources = ["src/lib.rs", "src/main.rs"].into_iter().map(|file| page.with_file_name(file));
    let source = sources.find(|file| page.ends_with("README.md") && root().join(file).exists());
    source.is_some_and(|file| read(file).contains("#![doc = include_str!(\"../README.md\")]"))
}

struct Block {
    /// The text after the opening fence.
    language: String,
    code: String,
}

fn blocks(page: &Path) -> Vec<Block> {
    let text = read(page);
    let mut events = Parser::new(&text);
    let mut blocks = Vec::new();
    while let Some(event) = events.next() {
        let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) = event else { continue };
        let lines = events.by_ref().map_while(|event| match event {
            Event::Text(lines) => Some(lines.into_string()),
            _ => None,
        });
        blocks.push(Block { language: language.into_string(), code: lines.collect() });
    }
    blocks
}
