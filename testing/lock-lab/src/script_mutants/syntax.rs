//! Reads as much of Lua and SQL as our scripts use: words, strings, comments and brackets.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Language {
    Lua,
    /// With its keywords in capitals.
    Sql,
}

/// A token, or a pair of brackets with its contents. `CASE` and `END` are brackets, too.
pub(super) struct Node<'a> {
    /// The token, or the opening bracket.
    pub(super) word: &'a str,
    pub(super) span: Range<usize>,
    pub(super) inner: Vec<Self>,
}

/// All of the text, including comments and white space.
pub(super) fn tokens(text: &str) -> Vec<Node<'_>> {
    let is_word = |letter: char| letter.is_alphanumeric() || "_$".contains(letter);
    let is_operator = |letter: char| "<>=~:".contains(letter);
    let (mut tokens, mut at) = (Vec::new(), 0);
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let length = match first {
            '-' if rest.starts_with("--") => rest.find('\n'),
            '\'' | '"' => rest[1..].find(first).map(|length| length + 2),
            _ if is_word(first) => rest.find(|letter| !is_word(letter)),
            _ if is_operator(first) => rest.find(|letter| !is_operator(letter)),
            _ => Some(first.len_utf8()),
        };
        let word = &rest[..length.unwrap_or(rest.len())];
        tokens.push(Node { word, span: at..at + word.len(), inner: Vec::new() });
        at += word.len();
    }
    tokens
}

/// The code. In Lua it includes the line breaks that may end a statement.
pub(super) fn tree(text: &str, language: Language) -> Vec<Node<'_>> {
    let is_connective = |word: Option<&str>| matches!(word, Some("and" | "or"));
    let is_code = |token: &Node<'_>| match token.word {
        "\n" => {
            language == Language::Lua
                && !is_connective(text[..token.span.start].split_whitespace().next_back())
                && !is_connective(text[token.span.end..].split_whitespace().next())
        }
        word => word != " " && !word.starts_with("--"),
    };
    let mut whole = Node { word: "", span: 0..text.len(), inner: Vec::new() };
    fill(&mut whole, "", &mut tokens(text).into_iter().filter(is_code));
    whole.inner
}

fn fill<'a>(group: &mut Node<'a>, closing: &str, tokens: &mut dyn Iterator<Item = Node<'a>>) {
    while let Some(mut node) = tokens.next() {
        match node.word {
            "(" => fill(&mut node, ")", tokens),
            "[" => fill(&mut node, "]", tokens),
            "{" => fill(&mut node, "}", tokens),
            "CASE" => fill(&mut node, "END", tokens),
            word if word == closing => {
                group.span.end = node.span.end;
                return;
            }
            _ => {}
        }
        group.inner.push(node);
    }
}
