//! Checks that each relative link in the documentation leads to a file and a heading that exist, that each picture is
//! shown somewhere, and that the README leads to each page.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Component, Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::repository::{self, files, read, root};

#[test]
fn each_link_leads_somewhere() {
    let pages = pages();
    let mut broken = Vec::new();
    let mut linked = BTreeSet::new();
    for (path, page) in &pages {
        for link in page.links.iter().filter(|link| !link.contains("://") && !link.starts_with("mailto:")) {
            let (file, anchor) = link.split_once('#').map_or((link.as_str(), None), |(file, at)| (file, Some(at)));
            let target = match file {
                "" => path.clone(),
                // A page in `src` is a part of its crate's docs, whose front page is the README.
                "crate" if path.iter().any(|part| part == "src") => {
                    path.iter().take(1).collect::<PathBuf>().join("README.md")
                }
                _ => resolve(path, file),
            };
            let found = match anchor {
                None => root().join(&target).exists(),
                Some(anchor) => pages.get(&target).is_some_and(|page| page.anchors.contains(anchor)),
            };
            if !found {
                broken.push(format!("{}: {link}", path.display()));
            }
            linked.insert(target);
        }
    }
    assert!(broken.is_empty(), "these links lead nowhere:\n{}", broken.join("\n"));

    let unused: Vec<_> = files(Path::new("docs/images")).into_iter().filter(|file| !linked.contains(file)).collect();
    assert!(unused.is_empty(), "no page shows these pictures; delete them: {unused:?}");
}

#[test]
fn the_readme_links_to_each_page() {
    let links = Page::read(Path::new("README.md")).links;
    let is_linked = |page: &PathBuf| links.iter().any(|link| Path::new(link.split('#').next().unwrap()) == page);
    let missing: Vec<_> =
        repository::pages().into_iter().filter(|page| page.starts_with("docs") && !is_linked(page)).collect();
    assert!(missing.is_empty(), "add these pages to the README: {missing:?}");
}

#[test]
fn each_page_that_the_code_names_exists() {
    let is_code =
        |file: &PathBuf| ["rs", "sh", "txt", "yml"].iter().any(|kind| file.extension() == Some(kind.as_ref()));
    let mut missing = Vec::new();
    for file in files(Path::new("")).into_iter().filter(is_code) {
        let text = read(&file);
        let words = text.split(|c: char| !c.is_alphanumeric() && !"/-_.".contains(c));
        for word in words.map(|word| word.trim_end_matches('.')) {
            if word.starts_with("docs/") && word.ends_with(".md") && !root().join(word).exists() {
                missing.push(format!("{}: {word}", file.display()));
            }
        }
    }
    assert!(missing.is_empty(), "these pages do not exist:\n{}", missing.join("\n"));
}

/// The anchors as a forge makes them from the headings, and the links.
struct Page {
    anchors: BTreeSet<String>,
    links: Vec<String>,
}

impl Page {
    fn read(path: &Path) -> Self {
        let text = read(path);
        let (mut anchors, mut links, mut heading) = (BTreeSet::new(), Vec::new(), None);
        let mut seen: HashMap<String, u32> = HashMap::new();
        for event in Parser::new_ext(&text, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::Text(text) | Event::Code(text) => {
                    if let Some(heading) = &mut heading {
                        heading.push_str(&text);
                    }
                }
                Event::End(TagEnd::Heading(_)) => {
                    let anchor = anchor(&heading.take().unwrap_or_default());
                    let times = seen.entry(anchor.clone()).or_default();
                    anchors.insert(if *times == 0 { anchor } else { format!("{anchor}-{times}") });
                    *times += 1;
                }
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => links.push(dest_url.into()),
                _ => {}
            }
        }
        Self { anchors, links }
    }
}

fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// The path of `link` in the page `from`, relative to the root of the repository.
fn resolve(from: &Path, link: &str) -> PathBuf {
    let mut path = PathBuf::new();
    for part in from.with_file_name(link).components() {
        match part {
            Component::ParentDir => drop(path.pop()),
            part => path.push(part),
        }
    }
    path
}

fn pages() -> BTreeMap<PathBuf, Page> {
    repository::pages().into_iter().map(|path| (path.clone(), Page::read(&path))).collect()
}
