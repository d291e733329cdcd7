use crate::session::Session;

const HELD: &str = "INSERT INTO hasp_lease VALUES ('a', 'w', 7, to_timestamp(200))";

#[tokio::test]
async fn a_fence_needs_the_name_the_claim_and_the_token() {
    let session = Session::migrated("fence_grant").await;
    for (grant, expected) in
        [("'a', 'w', 7", "t"), ("'b', 'w', 7", "HL001"), ("'a', 'x', 7", "HL001"), ("'a', 'w', 6", "HL001")]
    {
        let fence = format!("SELECT hasp_fence({grant}, 600000, 0)");
        assert_eq!(session.answer_after(HELD, &fence).await, expected, "{grant}");
    }
}

/// The settings are stand-ins, because only PostgreSQL 17 on Linux has all of them.
#[tokio::test]
async fn a_fence_only_shortens_the_timeouts_of_its_transaction() {
    let stand_ins = [
        ("'idle_in_transaction_session_timeout'", "'test.idle'"),
        ("'transaction_timeout'", "'test.whole'"),
        ("'client_connection_check_interval'", "'test.probe'"),
        ("version()", "current_setting('test.system')"),
    ];
    let session = Session::migrated_with("fence_limits", &stand_ins).await;
    session.run(&format!("{HELD}; SET test.idle = 0; SET test.probe = 0; SET test.system = linux")).await;
    for (setting, timeouts, expected) in [
        // Only this first case has no timeout for the whole transaction, as on an older server.
        ("idle = 0", "5000, 5000", "5000 - 1000"),
        ("whole = 0", "5000, 0", "5000 0 1000"),
        ("whole = 0", "5000, 5000", "4999 5000 1000"),
        ("whole = '9s'", "5000, 0", "5000 9s 1000"),
        ("whole = '9s'", "5000, 5000", "4999 5000 1000"),
        ("whole = '2s'", "5000, 5000", "1999 2s 1000"),
        ("idle = '2s'", "5000, 0", "2s 0 1000"),
        ("idle = '9s'", "5000, 0", "5000 0 1000"),
        ("probe = '9s'", "5000, 0", "5000 0 9s"),
        ("system = windows", "5000, 0", "5000 0 0"),
    ] {
        let fence = format!("SET test.{setting}; SELECT hasp_fence('a', 'w', 7, {timeouts})");
        let read = "SELECT current_setting('test.idle'), current_setting('test.whole', true),
            current_setting('test.probe')";
        assert_eq!(session.answer_after(&fence, read).await, expected, "{fence}");
        session.run("SET test.whole = 0").await;
    }
}
