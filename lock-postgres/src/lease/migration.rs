//! The SQL that creates the tables and functions.
//!
//! The database stores each function's text, including its comments. After any change to that text, the migration
//! replaces the function, which only its owner may do. So the SQL files that become functions must not be reworded.

use super::statements::{ACQUIRE_FUNCTION, RELEASE_FUNCTION, Statements};
use crate::wire::names::Names;
use crate::wire::statement::LOCK_TIMEOUT;
use crate::wire::value::{Value, literal};

const RELATIONS: &str = "'hasp_lease', 'hasp_lease_released', 'hasp_waiter'";

/// Returns the migration. It may be run again, also by several clients at once, and changes only what is missing or
/// differs. It is one block, so that a tool that commits each statement, or continues after an error, cannot separate
/// the choice of the schema from the rest.
pub(crate) fn sql(statements: &Statements, names: &Names, has_pooler: bool, is_path_in_variable: bool) -> String {
    // Behind a pooler, another client may have left its setting in the session.
    let own_sources = [(!is_path_in_variable).then_some("client"), (!has_pooler).then_some("session")];
    let own_sources = own_sources.into_iter().flatten().collect::<Vec<_>>().join(",");
    let functions = include_str!("../sql/functions.sql").replace("{functions}", &functions(statements));
    format!(
        "SELECT set_config('lock_timeout', '0', true), set_config('statement_timeout', '0', true);
DO {quote}
DECLARE
    named_schema name := {named_schema};
    own_sources text[] := '{{{own_sources}}}';
    former_path text := current_setting('search_path');
BEGIN
-- Two clients that create the same table at once would fail. No lock of `Advisory` has this number.
PERFORM pg_advisory_xact_lock(hashtextextended('hasp', 1));

{schema}
-- CREATE TABLE IF NOT EXISTS needs the right to create one, even if it exists.
IF (
    SELECT count(*) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE nspname = current_schema() AND relname IN ({relations})
) < 3 THEN
{tables}END IF;

{functions}
PERFORM set_config('search_path', former_path, true);
END
{quote};
",
        quote = dollar_quote("migration", names),
        named_schema = Value::Optional(names.schema()).typed_literal(),
        schema = names.apply(include_str!("../sql/schema.sql")),
        relations = names.apply(RELATIONS),
        tables = names.apply(&include_str!("../sql/table.sql").replace("$do$", &dollar_quote("do", names))),
        // The functions are the same, whether or not this client has named the schema.
        functions = names.without_schema().apply(&functions),
    )
}

/// Returns a query for the names of what the migration would create or replace.
pub(crate) fn outdated(statements: &Statements, names: &Names) -> String {
    let query = include_str!("../sql/outdated.sql").replace("{relations}", RELATIONS);
    let query = names.without_schema().apply(&query.replace("{functions}", &functions(statements)));
    // Last, because the name of the schema may contain anything.
    query.replace("{table}", &literal(&names.apply("hasp_lease")))
}

/// Returns a dollar quote that the schema's name does not contain. Otherwise the name could end the quoted block.
fn dollar_quote(tag: &str, names: &Names) -> String {
    let mut quote = format!("${tag}$");
    while names.schema().is_some_and(|schema| schema.contains(&quote)) {
        quote.insert(quote.len() - 1, '_');
    }
    quote
}

/// The rows that describe all functions.
fn functions(statements: &Statements) -> String {
    let Statements { acquire, renew, release, leave, inspect, list, sweep, oldest, .. } = statements;
    let parameters = "text, text, bigint, text, boolean, bigint";
    let reply = "answer text, token bigint, remaining bigint, ticket bigint, is_first boolean";
    let inspection = "claim text, label text, token bigint, remaining bigint, waiters bigint";
    let inspect = format!("SELECT claim, label, token, remaining, waiters FROM ({}) AS found", inspect.template);
    let acquire = acquire_of_0_1_1(&acquire.template);
    let release = release_of_0_1_1(&release.template);
    let renew_claims = without(&renew.template, &[", $5 tokens", ", $5", ", token", " AND l.token = wanted.token"]);
    let release_claim = without(&release, &[", $3 its token, or 0 for any", " AND $3 IN (0, token)"]);
    let functions = [
        function(
            "hasp_fence",
            "(text, text, bigint, bigint, bigint) RETURNS boolean",
            include_str!("../sql/fence.sql"),
        ),
        query(ACQUIRE_FUNCTION, parameters, reply, &acquire),
        query(RELEASE_FUNCTION, "text, text, bigint", "was_held boolean, woken bigint", &release),
        // For clients up to version 0.1.1.
        query("hasp_renew", "text[], text[], bigint[], boolean[]", "claim text, answer text", &renew_claims),
        query("hasp_release", "text, text", "was_held boolean, woken bigint", &release_claim),
        query("hasp_leave", "text, text", "woken bigint", &leave_of_0_1_1(&leave.template)),
        query("hasp_list", "text", "name text", &list.template),
        query("hasp_oldest", "", "pid int, client text, age text, megabytes bigint", &oldest.template),
        // For clients of version 0.1.0.
        query("hasp_acquire", parameters, reply, &acquire),
        query("hasp_inspect", "text", inspection, &inspect),
        query("hasp_sweep", "", "swept bigint", &sweep.template.replace("$1", "86400")),
    ];
    let functions: Vec<_> = functions.into_iter().chain(share_functions(reply)).collect();
    functions.join(",\n")
}

/// The acquire statement of version 0.1.1, so that the stored function does not change. The differences concern only
/// the queue, which the function's callers do not enter, because they are behind a pooler.
fn acquire_of_0_1_1(sql: &str) -> String {
    let sql = splice(sql, "ahead AS", "free AS", "");
    let sql = splice(&sql, "    AND (NOT EXISTS (SELECT FROM ahead)", "FOR UPDATE", "");
    let sql = splice(&sql, "least(greatest($3", "\n", "interval '20 seconds'");
    let sql = splice(&sql, "\n        THEN coalesce(", " ELSE", " THEN 'locked'");
    splice(&sql, "FROM least(", " - clock_timestamp()", "FROM l.expires_at")
}

/// The release statement of version 0.1.1. It removes the woken waiter from the queue, even a reader or permit.
fn release_of_0_1_1(sql: &str) -> String {
    splice(&splice(sql, "kept AS", "gone AS", ""), "\n        AND next.claim <", " RETURNING", "")
}

/// Like [`release_of_0_1_1`].
fn leave_of_0_1_1(sql: &str) -> String {
    without(&splice(sql, "kept AS", "woken AS", ""), &[" AND next.claim < '~'"])
}

/// Replaces the text that begins with `start`, and ends before `end`.
fn splice(sql: &str, start: &str, end: &str, replacement: &str) -> String {
    let (before, rest) = sql.split_once(start).expect("the statement has the start of this part");
    let (_, after) = rest.split_once(end).expect("the statement has the end of this part");
    [before, replacement, end, after].concat()
}

fn without(sql: &str, parts: &[&str]) -> String {
    parts.iter().fold(sql.to_owned(), |sql, part| sql.replace(part, ""))
}

/// The functions for shared locks and permits. They rely on the client to set `synchronous_commit` and the timeouts.
fn share_functions(reply: &str) -> [String; 7] {
    let request = |name: &str, parameters: &str, result: &str, body: &str| {
        function(name, &format!("(callers_table regclass, {parameters}) RETURNS {result}"), body)
    };
    // These functions need no `search_path` of their own, because the request functions that call them have set it.
    let step = |name, signature, body| row(name, signature, SearchPath::OfCaller, body);
    [
        request(
            "hasp_share_acquire",
            "key text, id text, ttl bigint, own_label text, waits boolean, known_ticket bigint, size bigint",
            &format!("TABLE ({reply}, group_claim text)"),
            include_str!("../sql/share/acquire.sql"),
        ),
        request(
            "hasp_share_renew",
            "keys text[], ids text[], ttls bigint[], are_last boolean[], tokens bigint[], patience bigint",
            "TABLE (claim text, answer text)",
            include_str!("../sql/share/renew.sql"),
        ),
        request(
            "hasp_share_release",
            "key text, ids text[], forced_token bigint",
            "TABLE (was_held boolean)",
            include_str!("../sql/share/release.sql"),
        ),
        request("hasp_share_leave", "key text, entry text", "void", include_str!("../sql/share/leave.sql")),
        step("hasp_share_begin", "(callers_table regclass) RETURNS void", include_str!("../sql/share/begin.sql")),
        step("hasp_share_settle", "(key text) RETURNS boolean", include_str!("../sql/share/settle.sql")),
        step("hasp_share_wake", "(key text) RETURNS void", include_str!("../sql/share/wake.sql")),
    ]
}

/// Wraps a statement in a function. PL/pgSQL caches the plan, whereas an SQL function would be planned for each call.
fn query(name: &str, parameters: &str, columns: &str, statement: &str) -> String {
    let body = format!(
        "#variable_conflict use_column
BEGIN
PERFORM set_config('synchronous_commit', 'on', true), set_config('lock_timeout', '{}', true);
RETURN QUERY
{}
;
END
",
        LOCK_TIMEOUT.as_millis(),
        statement.trim_end(),
    );
    function(name, &format!("({parameters}) RETURNS TABLE ({columns})"), &body)
}

fn function(name: &str, signature: &str, body: &str) -> String {
    // A function normally uses the tables of its own schema. But a schema with an older migration lacks these two, and
    // its client may find them in a later schema of its `search_path`. So they must use the caller's tables.
    let path =
        if [ACQUIRE_FUNCTION, RELEASE_FUNCTION].contains(&name) { SearchPath::OfCaller } else { SearchPath::Own };
    row(name, signature, path, body)
}

/// Where a function looks for the tables.
#[derive(Clone, Copy)]
enum SearchPath {
    /// In the function's own schema.
    Own,
    OfCaller,
}

/// A row of the list in `functions.sql`.
fn row(name: &str, signature: &str, path: SearchPath, body: &str) -> String {
    let keeps_path = matches!(path, SearchPath::Own);
    format!("('{name}', '{signature}', {keeps_path}, $function$\n{body}$function$)")
}
