//! A script, and the texts of its mutants. Each text is exactly as long as the script.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::ops::Range;
use std::path::Path;

use super::condition;
use super::syntax::{self, Language};
use crate::failure::Failure;

/// The beginnings of the comments that the client reads.
const MARKS: [&str; 2] = ["--[[", "-- For each lock:"];

/// How many words of a condition its name has.
const WORDS: usize = 8;

pub(super) struct Script {
    /// Below the `src` of its crate.
    pub(super) path: String,
    pub(super) text: String,
    language: Language,
}

/// One condition, forced to one value.
pub(super) struct Mutant {
    /// `PATH | CONDITION | VALUE`. If conditions of a script read alike, the later ones have a number.
    pub(super) name: String,
    pub(super) line: usize,
    span: Range<usize>,
    value: bool,
}

impl Script {
    pub(super) fn all_in(source: &Path) -> Result<Vec<Self>, Failure> {
        let (mut scripts, mut folders) = (Vec::new(), vec![source.to_owned()]);
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder)? {
                let path = entry?.path();
                let language = match path.extension().and_then(OsStr::to_str) {
                    Some("lua") => Language::Lua,
                    Some("sql") => Language::Sql,
                    _ => {
                        folders.extend(path.is_dir().then_some(path));
                        continue;
                    }
                };
                let text = fs::read_to_string(&path)?;
                scripts.push(Self { path: path.strip_prefix(source)?.display().to_string(), text, language });
            }
        }
        scripts.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(scripts)
    }

    pub(super) fn mutants(&self) -> Vec<Mutant> {
        let (mut mutants, mut seen) = (Vec::new(), HashMap::new());
        for span in condition::find(&self.text, self.language) {
            let words = Vec::from_iter(self.text[span.clone()].split_whitespace().take(WORDS)).join(" ");
            let number = *seen.entry(words.clone()).and_modify(|number| *number += 1).or_insert(1);
            let condition = if number == 1 { words } else { format!("{words} #{number}") };
            let line = self.text[..span.start].split('\n').count();
            for value in [true, false] {
                let name = format!("{} | {condition} | {value}", self.path);
                mutants.push(Mutant { name, line, span: span.clone(), value });
            }
        }
        mutants
    }

    /// The condition stays in the text, so a command in it still runs, and a statement keeps its parameters.
    pub(super) fn with(&self, mutant: &Mutant) -> Result<String, Failure> {
        self.enclose(std::slice::from_ref(&mutant.span), if mutant.value { " or true)" } else { " and false)" })
    }

    /// A text that means the same, with each condition in brackets. If the tests pass with it, then each condition is
    /// an expression, so each mutant parses. Nor does a test fail only because the text has changed.
    pub(super) fn control(&self) -> Result<String, Failure> {
        self.enclose(&condition::find(&self.text, self.language), ")")
    }

    /// The comments make room for the brackets.
    fn enclose(&self, spans: &[Range<usize>], closing: &str) -> Result<String, Failure> {
        let mut text = String::new();
        for token in syntax::tokens(&self.text) {
            text.extend(spans.iter().filter(|span| span.start == token.span.start).map(|_| "("));
            if !token.word.starts_with("--") || MARKS.iter().any(|mark| token.word.starts_with(mark)) {
                text.push_str(token.word);
            }
            text.extend(spans.iter().filter(|span| span.end == token.span.end).map(|_| closing));
        }
        let room = self.text.len().checked_sub(text.len());
        let room = room.ok_or_else(|| format!("{} has no room for a mutant; give it a longer comment", self.path))?;
        Ok(" ".repeat(room) + &text)
    }
}

impl Mutant {
    /// Whether `line` has the name of this mutant and a reason.
    pub(super) fn is_explained_by(&self, line: &str) -> bool {
        line.trim_end().strip_prefix(&self.name).is_some_and(|rest| rest.starts_with(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lua(text: &str) -> Script {
        Script { path: "a.lua".to_owned(), text: text.to_owned(), language: Language::Lua }
    }

    #[test]
    fn a_mutant_takes_its_room_from_the_comments_that_are_no_marks() {
        let script = lua("-- A comment.\n--[[once]]\nif a or b then end");
        assert_eq!(script.with(&script.mutants()[3]).unwrap(), " \n--[[once]]\nif a or (b and false) then end");
        assert_eq!(script.control().unwrap().trim_start(), "--[[once]]\nif (a) or (b) then end");
        lua("if a then end").control().unwrap_err();
    }

    #[test]
    fn a_line_explains_one_mutant_and_needs_a_reason() {
        let mutants = lua("if a then end\nif a then end").mutants();
        let lines = |line| Vec::from_iter(mutants.iter().filter(|it| it.is_explained_by(line)).map(|it| it.line));
        assert_eq!([lines("a.lua | a | true | Why."), lines("a.lua | a #2 | true | Why.")], [[1], [2]]);
        assert!(lines("a.lua | a | true | ").is_empty());
    }
}
