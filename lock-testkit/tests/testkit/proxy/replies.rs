//! Held and lost replies.

use std::thread;

use lock_testkit::fault::Request;
use lock_testkit::support::block_until;

use super::fixture::{A_WHILE, Client, pair, stored, until_seen};

#[test]
fn a_held_reply_arrives_late_but_its_request_was_applied() {
    let (server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    let held = proxy.when(Request::command("INCR")).hold_reply();
    client.send("SET a 6");
    client.send("INCR a");
    client.send("SET b 1");
    until_seen(&held);
    assert_eq!(client.line().unwrap(), "+OK");
    client.assert_silent();
    assert_eq!(stored(&server, "a").unwrap(), "7");
    block_until("the server has applied the request", || stored(&server, "b").is_some());
    held.release();
    assert_eq!((client.line().unwrap(), client.line().unwrap()), (":7".into(), "+OK".into()));
}

#[test]
fn a_reply_is_not_seen_before_the_server_has_answered() {
    let (server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    assert_eq!(client.ask("SET a 1").unwrap(), "+OK");
    let held = proxy.when(Request::command("INCR")).hold_reply();
    server.stop().unwrap();
    client.send("INCR a");
    block_until("the proxy has forwarded the request", || proxy.count("INCR") == 1);
    thread::sleep(A_WHILE);
    assert_eq!(held.times_seen(), 0);
    server.cont().unwrap();
    until_seen(&held);
}

#[test]
fn a_lost_reply_also_loses_the_later_replies_and_cuts_the_connection() {
    let (server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    let lost = proxy.when(Request::command("INCR")).lose_reply();
    // The cut must not come before the last request is written.
    server.stop().unwrap();
    client.send("SET a 6");
    client.send("INCR a");
    client.send("ECHO behind");
    block_until("the proxy has all requests", || proxy.count("ECHO") == 1);
    server.cont().unwrap();
    assert_eq!(client.line().unwrap(), "+OK", "earlier replies are delivered");
    client.assert_cut();
    until_seen(&lost);
    assert_eq!(stored(&server, "a").unwrap(), "7");
    assert_eq!(Client::connect(proxy.addr()).ask("INCR a").unwrap(), ":8", "only one reply is lost");
}

#[test]
fn requests_inside_a_transaction_are_matched_to_their_replies() {
    let (_server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    let held = proxy.when(Request::command("EXEC")).hold_reply();
    for (command, reply) in [("MULTI", "+OK"), ("INCR a", "+QUEUED"), ("INCR a", "+QUEUED")] {
        assert_eq!(client.ask(command).unwrap(), reply);
    }
    client.send("EXEC");
    until_seen(&held);
    client.assert_silent();
    held.release();
    assert_eq!([client.line().unwrap(), client.line().unwrap(), client.line().unwrap()], ["*2", ":1", ":2"]);
}
