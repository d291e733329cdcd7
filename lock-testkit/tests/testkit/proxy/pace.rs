//! Small segments, and delays.

use std::io::Read;
use std::thread;
use std::time::Duration;

use lock_core::Moment;
use lock_testkit::fault::{Direction, Segments};
use lock_testkit::support::{TEST_LIMIT, block_until};

use super::fixture::{Client, pair};

#[test]
fn segments_are_small_and_lose_nothing() {
    let (_server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    proxy.set_segments(Direction::ToClient, Some(Segments::of(7).with_pause(Duration::from_millis(1))));
    let text = "abcdefghijklmnopqrstuvwxyz".repeat(20);
    client.send(&format!("ECHO {text}"));
    let mut received = vec![0; text.len() + "$520\r\n\r\n".len()];
    client.0.read_exact(&mut received).unwrap();
    assert_eq!(received, format!("$520\r\n{text}\r\n").as_bytes());

    proxy.set_segments(Direction::ToServer, Some(Segments::of(1)));
    proxy.set_segments(Direction::ToClient, None);
    assert_eq!(client.ask("SET a 1").unwrap(), "+OK");

    // With such a pause, only the first segment arrives.
    proxy.set_segments(Direction::ToClient, Some(Segments::of(7).with_pause(Duration::from_secs(3_600))));
    client.send(&format!("ECHO {text}"));
    assert!((1..=7).contains(&client.0.read(&mut received).unwrap()));
    client.assert_silent();
}

#[test]
fn a_delay_adds_latency_and_keeps_the_throughput() {
    const DELAY: Duration = Duration::from_millis(150);
    let (_server, proxy) = pair();
    let mut client = Client::connect(proxy.addr());
    assert_eq!(client.ask("INCR a").unwrap(), ":1");
    for (directions, least) in
        [(&[Direction::ToServer][..], DELAY), (&[Direction::ToServer, Direction::ToClient], 2 * DELAY)]
    {
        for direction in directions {
            proxy.set_delay(*direction, DELAY);
        }
        let sent = Moment::now();
        client.ask("INCR a").unwrap();
        assert!(Moment::now().saturating_duration_since(sent) >= least);
    }
    // If the delays added up, these requests would take twice as long as the test may.
    for direction in [Direction::ToServer, Direction::ToClient] {
        proxy.set_delay(direction, TEST_LIMIT / 50);
    }
    for _ in 0..100 {
        client.send("INCR b");
        thread::sleep(Duration::from_millis(1));
    }
    block_until("the last reply arrives", || client.line().unwrap() == ":100");
    // The same if a delay stayed.
    for direction in [Direction::ToServer, Direction::ToClient] {
        proxy.set_delay(direction, Duration::ZERO);
    }
    block_until("the last reply arrives", || client.ask("INCR c").unwrap() == ":100");
}

#[test]
fn a_connect_delay_silences_only_the_start_of_a_new_connection() {
    const DELAY: Duration = Duration::from_millis(300);
    let (_server, proxy) = pair();
    proxy.set_connect_delay(DELAY);
    let start = Moment::now();
    let mut client = Client::connect(proxy.addr());
    assert_eq!(client.ask("INCR a").unwrap(), ":1");
    assert!(Moment::now().saturating_duration_since(start) >= DELAY);

    proxy.set_connect_delay(Duration::from_secs(3_600));
    assert_eq!(client.ask("INCR a").unwrap(), ":2");
}
