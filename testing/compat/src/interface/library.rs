//! The public items of a crate, from the JSON that `docs/rustdoc` writes.

use std::fs;
use std::path::Path;

use public_api::Builder;
use rustdoc_types::{Attribute, Crate, FORMAT_VERSION, Id, Item, ItemEnum, StructKind, VariantKind};
use serde_json::Value;

use crate::output::Result;

/// Ends the line of an item that does not exist without the features of its crate.
const NEEDS_FEATURE: &str = " // needs a feature";

/// Stands between a type and its auto traits.
const AUTO_TRAITS: &str = " is auto ";

/// A release of Rust that writes [`FORMAT_VERSION`].
const RUST: &str = "1.100";

/// Programs for a stable compiler cannot name these traits.
const UNSTABLE: [&str; 3] = ["Freeze", "UnsafeUnpin", "StructuralPartialEq"];

pub(crate) fn lines(docs: &Path, name: &str) -> Result<Vec<String>> {
    let always = items(&docs.join(format!("{name}.no-features.json")), name)?;
    let all = items(&docs.join(format!("{name}.json")), name)?;
    Ok(all.into_iter().map(|line| if always.contains(&line) { line } else { line + NEEDS_FEATURE }).collect())
}

fn items(json: &Path, name: &str) -> Result<Vec<String>> {
    let docs = read(json)?;
    let mut lines: Vec<String> = Vec::new();
    for public in Builder::from_rustdoc_json(json).omit_blanket_impls(true).build()?.items() {
        // public-api has an older version of rustdoc-types, which ignores the newer fields.
        let item = &docs.index[&Id(public.id().0)];
        let parent = public.parent_id().map(|id| &docs.index[&Id(id.0)].inner);
        let line = without_foreign_modules(&public.to_string(), name);
        match (&item.inner, parent) {
            (ItemEnum::Function(_), Some(ItemEnum::Impl(block))) if block.trait_.is_some() => {}
            (ItemEnum::Impl(block), _) => match block.trait_.as_ref().map(|path| path.path.as_str()) {
                Some(name) if block.is_negative || UNSTABLE.contains(&name) => {}
                Some(name) if block.is_synthetic => add_auto_trait(&mut lines, &line, name),
                _ => lines.push(line),
            },
            _ => lines.push(line + &closed_parts(&docs, item).unwrap_or_default()),
        }
    }
    Ok(lines)
}

fn read(json: &Path) -> Result<Crate> {
    let text = fs::read_to_string(json).map_err(|error| format!("cannot read {}: {error}", json.display()))?;
    let docs: Value = serde_json::from_str(&text)?;
    let format = &docs["format_version"];
    if *format != FORMAT_VERSION {
        let message = format!(
            "This rustdoc writes JSON of format {format}, and this program reads format {FORMAT_VERSION}. Run: \
             rustup run {RUST} ./x check\nFor a newer compiler, update public-api and rustdoc-types in Cargo.toml."
        );
        return Err(message.into());
    }
    Ok(serde_json::from_value(docs)?)
}

/// Shortens `core::time::Duration` to `core::Duration`. Rustdoc names the module that defines an item of another crate.
/// That module is often private, and may change.
fn without_foreign_modules(line: &str, own: &str) -> String {
    let words = line.split_inclusive(|char: char| !(char.is_alphanumeric() || "_:".contains(char)));
    words
        .map(|word| match word.split_once("::").zip(word.rsplit_once("::")) {
            Some(((first, _), (_, last))) if first != own => format!("{first}::{last}"),
            _ => word.to_owned(),
        })
        .collect()
}

/// Collects the auto traits of a type in one line.
fn add_auto_trait(lines: &mut Vec<String>, line: &str, name: &str) {
    let subject = line.split_once(" for ").map_or(line, |(_, subject)| subject).to_owned() + AUTO_TRAITS;
    match lines.last_mut().filter(|last| last.starts_with(&subject)) {
        Some(last) => *last += &format!(" + {name}"),
        None => lines.push(subject + name),
    }
}

/// The parts of an item if a program may name all of them: in a literal, a pattern or an implementation. They stand in
/// the line of the item, so that a new one changes that line.
fn closed_parts(docs: &Crate, item: &Item) -> Option<String> {
    let is_required = |id: &Id| match &docs.index[id].inner {
        ItemEnum::Function(function) => !function.has_body,
        ItemEnum::AssocConst { value, .. } => value.is_none(),
        _ => true,
    };
    let (note, parts) = match &item.inner {
        _ if item.attrs.contains(&Attribute::NonExhaustive) => return None,
        ItemEnum::Struct(of) => match &of.kind {
            StructKind::Plain { fields, has_stripped_fields: false } => ("", fields.clone()),
            StructKind::Unit => return Some(";".to_owned()),
            _ => return None,
        },
        ItemEnum::Variant(of) => match &of.kind {
            VariantKind::Struct { fields, has_stripped_fields: false } => ("", fields.clone()),
            _ => return None,
        },
        ItemEnum::Enum(of) if !of.has_stripped_variants => ("", of.variants.clone()),
        ItemEnum::Trait(of) => {
            let note = if of.is_dyn_compatible { " is dyn compatible, and requires" } else { " requires" };
            (note, of.items.iter().copied().filter(is_required).collect())
        }
        _ => return None,
    };
    let mut names: Vec<_> = parts.iter().filter_map(|id| docs.index[id].name.as_deref()).collect();
    names.sort_unstable();
    Some(format!("{note} {{ {} }}", names.join(", ")))
}
