//! A migration looks at all schemas, so each test has a prefix of its own.

use lock_postgres::LeaseOptions;

use crate::session::{Session, migration, statement};

#[tokio::test]
async fn a_second_set_of_tables_is_created_only_in_a_chosen_schema() {
    const USUAL: &str = r#""$user", public"#;
    let session = Session::empty("of_login").await;
    let options = LeaseOptions::new().with_prefix("sets");
    let plain = migration(options.clone()).await;
    let named = migration(options.clone().with_schema("two")).await;
    let pooled = migration(options.with_pooler(true)).await;
    for (sql, existing, path, expected) in [
        (&plain, "pg_temp", USUAL, "public"),
        (&plain, "pg_temp", "missing", "3F000"),
        (&plain, "public", USUAL, "public"),
        (&plain, "one", USUAL, "HL002"),
        (&plain, "one", r#""$user"; CREATE SCHEMA hasp"#, "HL002"),
        (&plain, "one", "two, one", "one"),
        (&plain, "one", "public", "public"),
        (&plain, "one", r#""$user", two"#, "two"),
        (&named, "one", USUAL, "two"),
        (&pooled, "one", "two", "HL002"),
        (&pooled, "one", "DEFAULT", "of_login"),
    ] {
        let setup = format!(
            "CREATE SCHEMA one; CREATE SCHEMA two; CREATE TABLE {existing}.sets_lease (released_at int, token int);
             SET check_function_bodies = off; SET search_path = {path}"
        );
        let sql = format!("{sql} SELECT schemaname FROM pg_tables WHERE tablename = 'sets_waiter'");
        let answer = session.answer_after(&setup, &sql).await;
        assert_eq!(answer.rsplit(", ").next(), Some(expected), "a table in {existing}, and the path {path}");
    }
}

#[tokio::test]
async fn a_migration_writes_only_what_is_missing_or_differs() {
    let (session, sql) = (Session::empty("repair").await, migration(LeaseOptions::new().with_prefix("fix")).await);
    session.run(&sql).await;
    let versions = "SELECT proname AS name, ctid::text AS place FROM pg_proc WHERE proname LIKE 'fix%'
        UNION SELECT relname, oid::text FROM pg_class WHERE relname IN ('fix_waiter', 'fix_lease_released')";
    for (damage, expected) in [
        ("", ""),
        ("DROP FUNCTION fix_release_v2", "fix_release_v2"),
        ("DROP TABLE fix_waiter", "fix_waiter"),
        ("DROP INDEX fix_lease_released", "fix_lease_released"),
        ("ALTER TABLE fix_lease SET SCHEMA public", "fix_lease_released"),
        ("ALTER FUNCTION fix_renew SET SCHEMA public", "fix_renew"),
        ("ALTER FUNCTION fix_renew RENAME TO other", "fix_renew"),
        ("ALTER FUNCTION fix_renew RESET search_path", "fix_renew"),
        ("UPDATE pg_proc SET prosrc = 'BEGIN END' WHERE proname = 'fix_renew'", "fix_renew"),
    ] {
        let setup = format!("{damage}; CREATE TABLE former AS {versions}; {sql}");
        let written = format!("SELECT name FROM ({versions} EXCEPT TABLE former) AS written");
        assert_eq!(session.answer_after(&setup, &written).await, expected, "{damage}");
    }
    for (function, expected) in [("fix_release_v2", "0 0"), ("fix_renew", "42501")] {
        let setup = format!("DROP FUNCTION {function}; CREATE ROLE plain; GRANT USAGE ON SCHEMA repair TO plain");
        assert_eq!(session.answer_after(&format!("{setup}; SET ROLE plain"), &sql).await, expected, "{function}");
    }
}

#[tokio::test]
async fn a_function_is_callable_only_in_its_schema_and_with_the_permission() {
    let session = Session::empty("callable").await;
    session.run("CREATE FUNCTION hasp_acquire_v2() RETURNS int LANGUAGE sql AS 'SELECT 1'").await;
    for (change, schema, expected) in [
        ("", "NULL", "t"),
        ("", "'public'", ""),
        ("ALTER FUNCTION hasp_acquire_v2 RENAME TO hasp_release_v2", "NULL", "f"),
        ("SET search_path = public", "NULL", ""),
        ("SET search_path = public", "'callable'", "t"),
        ("REVOKE ALL ON FUNCTION hasp_acquire_v2 FROM PUBLIC; CREATE ROLE app; SET ROLE app", "'callable'", ""),
    ] {
        let callable = statement(include_str!("../../src/sql/callable.sql"), &[schema]);
        assert_eq!(session.answer_after(change, &callable).await, expected, "{schema} after {change}");
    }
}

#[tokio::test]
async fn a_table_is_hidden_only_if_the_client_would_use_it() {
    let session = Session::empty("hidden").await;
    session.run("CREATE TABLE hidden_lease (); CREATE TABLE other ()").await;
    let (stranger, elsewhere) = ("CREATE ROLE hidden; SET ROLE hidden", "SET search_path = public");
    for (change, schema, has_pooler, expected) in [
        ("", "NULL", "false", ""),
        (stranger, "NULL", "false", "1"),
        (&format!(r#"{stranger}; SET search_path = public, "$user""#), "NULL", "false", "1"),
        (&format!("{stranger}; {elsewhere}"), "NULL", "false", ""),
        (elsewhere, "NULL", "true", "1"),
        (elsewhere, "'hidden'", "false", "1"),
        ("", "'public'", "true", ""),
        ("DROP TABLE hidden_lease", "'hidden'", "true", ""),
    ] {
        let hidden = statement(include_str!("../../src/sql/hidden.sql"), &[schema, has_pooler]);
        let answer = session.answer_after(change, &hidden.replace("hasp_lease", "hidden_lease")).await;
        assert_eq!(answer, expected, "{schema}, {has_pooler} after {change}");
    }
}
