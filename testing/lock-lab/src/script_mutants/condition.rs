//! Finds the conditions of a script: what `if`, `WHERE`, `and` and the like test, and all other comparisons.

use std::ops::Range;

use super::syntax::{self, Language, Node};

/// Where the conditions are, in the order of the text. One may contain another, as `EXISTS (...)` does.
pub(super) fn find(text: &str, language: Language) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    search(&syntax::tree(text, language), language, Clause::Value, &mut found);
    found
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    /// Each operand is a condition.
    Test,
    Value,
    /// Here `=` compares nothing.
    Assignment,
    /// A `CREATE` statement, in which `IF` and `ON` test nothing.
    Definition,
}

/// Splits `nodes` into operands, and searches each of them.
fn search(nodes: &[Node<'_>], language: Language, mut clause: Clause, found: &mut Vec<Range<usize>>) {
    let (mut start, mut before) = (0, "");
    for end in 0..=nodes.len() {
        let (operand, after) = (&nodes[start..end], nodes.get(end).map_or(";", |node| node.word));
        let Some(next) = clause_after(operand, after, language, clause) else { continue };
        let is_condition = is_condition(before, operand, after, clause);
        match operand {
            [group] | [Node { word: "not" | "NOT", .. }, group] if is_condition && group.word == "(" => {
                search(&group.inner, language, Clause::Test, found);
            }
            [first, ..] if clause != Clause::Definition => {
                found.extend(is_condition.then(|| first.span.start..nodes[end - 1].span.end));
                for node in operand {
                    search(&node.inner, language, Clause::Value, found);
                }
            }
            _ => {}
        }
        (start, before, clause) = (end + 1, after, next);
    }
}

/// Returns `None` if `word` belongs to the operand before it.
fn clause_after(operand: &[Node<'_>], word: &str, language: Language, clause: Clause) -> Option<Clause> {
    let has = |word| operand.iter().any(|node| node.word == word);
    match (language, word) {
        (_, ";") => Some(Clause::Value),
        _ if clause == Clause::Definition => None,
        (_, "AND") if has("BETWEEN") && !has("AND") => None,
        (_, "FROM") if has("IS") && has("DISTINCT") && !has("FROM") => None,
        (_, ",") if clause == Clause::Test => Some(Clause::Value),
        (_, "," | "and" | "or" | "AND" | "OR") => Some(clause),
        (Language::Lua, "if" | "elseif" | "while" | "until")
        | (Language::Sql, "IF" | "ELSIF" | "WHILE" | "WHEN" | "WHERE" | "HAVING" | "ON") => Some(Clause::Test),
        (Language::Lua, "\n" | "=" | "then" | "do" | "else" | "end" | "return")
        | (
            Language::Sql,
            ":=" | "THEN" | "ELSE" | "LOOP" | "RETURN" | "SELECT" | "AS" | "INTO" | "FROM" | "LEFT" | "JOIN" | "GROUP"
            | "WINDOW" | "UNION" | "ORDER" | "LIMIT" | "FOR" | "CONFLICT" | "RETURNING",
        ) => Some(Clause::Value),
        (Language::Sql, "SET" | "USING") => Some(Clause::Assignment),
        (Language::Sql, "CREATE") => Some(Clause::Definition),
        _ => None,
    }
}

fn is_condition(before: &str, operand: &[Node<'_>], after: &str, clause: Clause) -> bool {
    const BOOLEAN: [&str; 12] = ["=", "==", "~=", "<>", "<", "<=", ">", ">=", "not", "IS", "LIKE", "EXISTS"];
    match (clause, before, after) {
        _ if matches!(operand, [Node { word: "true" | "false", .. }]) => false,
        (Clause::Assignment | Clause::Definition, ..) => false,
        (Clause::Test, ..) | (_, "AND" | "OR", _) | (_, _, "AND" | "OR" | "and") => true,
        // In Lua's `a and b or c`, only `a` is a condition.
        (_, _, "or") if before != "and" => true,
        _ => operand.iter().any(|node| BOOLEAN.contains(&node.word)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conditions(text: &str, language: Language) -> String {
        Vec::from_iter(find(text, language).into_iter().map(|span| &text[span])).join("; ")
    }

    #[test]
    fn in_lua_a_value_is_no_condition() {
        for (text, expected) in [
            ("if a and not (b or f(c, 'or')) then x = 1 end -- if d then", "a; b; f(c, 'or')"),
            ("if a or\n b\n or c then end", "a; b; c"),
            ("local x = a == 1\nreturn {b and 1 or 0, f(c or 0)}", "a == 1; b; c"),
        ] {
            assert_eq!(conditions(text, Language::Lua), expected);
        }
    }

    #[test]
    fn in_sql_an_assignment_or_a_definition_is_no_condition() {
        for (text, expected) in [
            ("UPDATE t SET a = 1, b = CASE WHEN c THEN 1 END WHERE $1 RETURNING d = 0 AS e", "c; $1; d = 0"),
            ("IF EXISTS (SELECT WHERE until > 1) THEN END IF;", "EXISTS (SELECT WHERE until > 1); until > 1"),
            ("x := a BETWEEN 1 AND 2 AND b IS DISTINCT FROM c;", "a BETWEEN 1 AND 2; b IS DISTINCT FROM c"),
            ("CREATE INDEX IF NOT EXISTS i ON t (a) WITH (b = 1); JOIN t ON true ON CONFLICT DO NOTHING", ""),
        ] {
            assert_eq!(conditions(text, Language::Sql), expected);
        }
    }
}
