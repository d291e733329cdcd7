//! Faults of whole connections: black holes, cut and refused connections, and a server or a proxy that is down.

use lock_testkit::RedisServer;
use lock_testkit::fault::Request;

use super::fixture::{Client, pair, stored, until_refused, until_seen};

#[test]
fn a_black_hole_forwards_nothing_until_it_heals() {
    let (server, proxy) = pair();
    let (mut client, mut gone) = (Client::connect(proxy.addr()), Client::connect(proxy.addr()));
    assert_eq!(client.ask("INCR a").unwrap() + &gone.ask("INCR a").unwrap(), ":1:2");
    proxy.black_hole();
    client.send("INCR a");
    let mut new = Client::connect(proxy.addr());
    new.send("INCR b");
    drop(gone);
    client.assert_silent();
    new.assert_silent();
    assert_eq!((stored(&server, "a").unwrap(), stored(&server, "b")), ("2".into(), None));
    let clients: String = server.command(&["CLIENT", "LIST"]).unwrap();
    assert_eq!(
        clients.matches(" addr=127.0.0.1").count(),
        2,
        "the server does not see that a client has disconnected: {clients}"
    );
    proxy.heal();
    assert_eq!((client.line().unwrap(), new.line().unwrap()), (":3".into(), ":1".into()));
}

#[test]
fn connections_can_be_silenced_while_new_ones_work() {
    let (server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    assert_eq!(client.ask("INCR a").unwrap(), ":1");
    proxy.silence_connections();
    client.send("INCR a");
    assert_eq!(Client::connect(proxy.addr()).ask("INCR b").unwrap(), ":1");
    proxy.black_hole();
    proxy.heal();
    client.assert_silent();
    assert_eq!(stored(&server, "a").unwrap(), "1");
    proxy.cut_connections();
    client.assert_cut();
}

#[test]
fn connections_can_be_cut_and_refused() {
    let (_server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    assert_eq!(client.ask("INCR a").unwrap(), ":1");
    proxy.refuse_connections();
    until_refused(proxy.addr());
    assert_eq!(client.ask("INCR a").unwrap(), ":2", "existing connections continue");
    proxy.cut_connections();
    client.assert_cut();
    proxy.accept_connections().unwrap();
    proxy.accept_connections().unwrap();
    assert_eq!(Client::connect(proxy.addr()).ask("INCR a").unwrap(), ":3");
}

#[test]
fn a_server_that_is_down_closes_connections_until_it_is_restarted() {
    let (server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    assert_eq!(client.ask("INCR a").unwrap(), ":1");
    server.kill().unwrap();
    client.assert_cut();
    Client::connect(proxy.addr()).assert_cut();
    server.restart().unwrap();
    assert_eq!(Client::connect(proxy.addr()).ask("INCR a").unwrap(), ":1");
}

#[test]
fn existing_connections_stay_when_the_address_moves_to_another_server() {
    let ((old, proxy), new) = (pair(), RedisServer::start().unwrap());
    let mut client = Client::connect(proxy.addr());
    assert_eq!(client.ask("INCR a").unwrap(), ":1");
    proxy.set_server(new.addr());
    assert_eq!(proxy.server(), new.addr());
    assert_eq!(Client::connect(proxy.addr()).ask("INCR b").unwrap(), ":1");
    assert_eq!(client.ask("INCR a").unwrap(), ":2");
    assert_eq!((stored(&old, "b"), stored(&new, "a")), (None, None));
}

#[test]
fn a_dropped_proxy_closes_everything() {
    let (_server, proxy) = pair();
    let addr = proxy.addr();
    let held = proxy.when(Request::any()).hold_request();
    let mut client = Client::connect(addr);
    client.send("INCR a");
    until_seen(&held);
    drop(proxy);
    client.assert_cut();
    until_refused(addr);
}
