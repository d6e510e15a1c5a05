//! Servers that are slow in ways that a real one cannot be made to be.

use super::{assert_failed, assert_not_asked, assert_times_out, check_at};
use crate::real::isolation::wait_until;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, sleep};
use std::time::Duration;

/// The greetings differ in the lowest capability flag.
const MYSQL_GREETING: &[u8] = b"\x14\0\0\0\x0a8.4\0\x07\0\0\0scramble\0\xff\xff";
const MARIADB_GREETING: &[u8] = b"\x14\0\0\0\x0a11.\0\x07\0\0\0scramble\0\xfe\xff";

fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Serves one connection, and returns the port.
fn serve(answer: impl FnOnce(TcpStream) + Send + 'static) -> u16 {
    let (listener, port) = listen();
    thread::spawn(move || answer(listener.accept().unwrap().0));
    port
}

/// Sends `start`, and keeps the connection open until the client leaves.
fn stall_after(start: &'static [u8]) -> u16 {
    serve(move |mut client| {
        client.write_all(start).unwrap();
        client.read_to_end(&mut vec![]).ok();
    })
}

/// Sends `start`, and then one more byte after each pause, until the client leaves.
fn trickle(start: &'static [u8]) -> u16 {
    serve(move |mut client| {
        let delay = Duration::from_millis(20);
        let mut piece = start;
        while client.write_all(piece).is_ok() {
            sleep(delay);
            piece = b"a";
        }
    })
}

#[test]
fn an_answer_after_five_seconds_passes() {
    let port = serve(|mut client| {
        let delay = Duration::from_secs(5);
        sleep(delay);
        client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
        client.read_to_end(&mut vec![]).unwrap();
    });

    assert_eq!(check_at(&[], &format!("http = 'http://127.0.0.1:{port}/'")), Ok(()));
}

#[test]
fn an_answer_that_trickles_in_does_not_extend_the_timeout() {
    assert_times_out(&[], &format!("redis = {}", trickle(b"-ERR ")));
    assert_times_out(&[], &format!("mariadb = {}", trickle(b"\0\x10\0\0")));
    assert_times_out(&[], &format!("postgresql = {}", trickle(b"N\0\0\x10\0")));
    assert_times_out(&[], &format!("http = 'http://localhost:{}/'", trickle(b"HTTP/1.1 200 OK\r\nA: ")));
    assert_times_out(&[], &format!("http = 'https://localhost:{}/'", trickle(b"\x16\x03\x03\x10\0")));

    let expect = format!("tcp = {}, expect = 'b', timeout = '2s'", trickle(b"a"));
    assert_failed(&check_at(&[], &expect), "the answer lacks that text");
}

#[test]
fn an_endless_body_or_greeting_does_not_hold_the_result_back() {
    let http = format!("http = 'http://localhost:{}/'", stall_after(b"HTTP/1.1 200 OK\r\n\r\n"));
    let expect = format!("tcp = {}, expect = '220 '", stall_after(b"220 "));

    for keys in [http, expect] {
        assert_eq!(check_at(&[], &format!("{keys}, timeout = '1h'")), Ok(()));
    }
}

#[test]
fn a_mariadb_that_greets_and_then_hangs_fails() {
    assert_times_out(&[], &format!("mariadb = {}", stall_after(MARIADB_GREETING)));
}

/// MySQL does this with its plugin `connection_control`.
#[test]
fn a_mysql_that_delays_a_login_gets_no_second_one_meanwhile() {
    let (listener, port) = listen();
    let check = || check_at(&[], &format!("mysql = {port}, timeout = '2s'"));

    let delayed = thread::scope(|scope| {
        let server = scope.spawn(|| {
            let (mut client, _) = listener.accept().unwrap();
            client.write_all(MYSQL_GREETING).unwrap();
            client
        });
        assert_not_asked(&check(), "create the user 'ha-check'@'localhost'");
        server.join().unwrap()
    });

    listener.set_nonblocking(true).unwrap();
    assert_not_asked(&check(), "MySQL delays its logins");
    assert!(listener.accept().is_err());

    drop((delayed, listener));
    wait_until("the check connects again", || format!("{:?}", check()).contains("no connection"));
}
