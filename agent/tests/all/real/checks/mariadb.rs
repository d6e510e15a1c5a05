//! MariaDB with its default logging, and a low `max_connect_errors`.

use super::{Server, V4, V6, assert_failed, assert_times_out, check, check_at, on_a_node};
use crate::real::isolation::{sh, wait_until};
use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

const OPTIONS: &str =
    "--no-defaults --user=root --datadir=$PWD/data --innodb-log-file-size=4M --innodb-buffer-pool-size=8M";
const CHECK: &str = "mariadb = 3306";
/// Far more than `max_connect_errors`.
const MANY: usize = 30;

struct Mariadb<'a> {
    folder: &'a Path,
    server: Server,
}

impl<'a> Mariadb<'a> {
    fn start(folder: &'a Path, more: &str) -> Self {
        let files = "--socket=$PWD/socket --log-error=$PWD/log.err";
        let limits = "--max-connect-errors=5 --max-connections=10";
        let server = Server::start(folder, &format!("/usr/sbin/mariadbd {OPTIONS} {files} {limits} {more}"));

        let mariadb = Mariadb { folder, server };
        wait_until("MariaDB answers", || mariadb.query("SELECT 1").is_some());
        mariadb
    }

    fn query(&self, sql: &str) -> Option<String> {
        let mut client = Command::new("mariadb");
        client.current_dir(self.folder).args(["--no-defaults", "--socket=socket", "-N", "-e", sql]);
        let output = client.output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap().trim().to_owned())
    }

    fn wait_until_idle(&self) {
        let connections = "SELECT COUNT(*) FROM information_schema.processlist";
        wait_until("all connections have ended", || self.query(connections).as_deref() == Some("1"));
    }

    /// Without InnoDB's, which come at any time, as when the machine is short of memory.
    fn warnings(&self) -> usize {
        // The server logs a connection after it has answered it.
        self.wait_until_idle();

        let log = fs::read_to_string(self.folder.join("log.err")).unwrap();
        log.lines().filter(|it| it.contains("[Warning]") && !it.contains("[Warning] InnoDB:")).count()
    }

    fn warnings_from_many_checks(&self, address: &str, keys: &str) -> usize {
        let before = self.warnings();
        for _ in 0..MANY {
            assert_eq!(check_at(&[address], keys), Ok(()));
        }
        self.warnings() - before
    }

    /// The first checks may be logged, until one has found a login that is not.
    #[track_caller]
    fn assert_checks_become_quiet(&self) {
        let first = self.warnings_from_many_checks(V4, CHECK);
        assert!((1..10).contains(&first), "{first}");
        assert_eq!(self.warnings_from_many_checks(V4, CHECK), 0);
    }
}

/// What the server sends first to a client at the instance's address. It counts as an error of that host.
fn greeting() -> String {
    greeting_on(&TcpStream::connect((V4, 3306)).unwrap())
}

fn greeting_on(mut connection: &TcpStream) -> String {
    let mut buffer = [0; 200];
    let length = connection.read(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into()
}

/// One test, because installing the data directory takes longer than all the rest.
#[test]
fn mariadb_is_checked_without_a_log_line_or_a_blocked_host() {
    on_a_node(&["/usr/sbin/mariadbd", "mariadb", "socat", "nft"], |folder| {
        sh(&format!("cd {}; mariadb-install-db {OPTIONS} --skip-test-db", folder.display()));
        assert_failed(&check(CHECK), "no connection");

        let mariadb = Mariadb::start(folder, "");
        as_installed(&mariadb);
        mariadb.query("CREATE USER app@'192.0.2.%' IDENTIFIED BY 'secret'").unwrap();
        behind_a_proxy(&mariadb);
        when_frozen(&mariadb);
        when_full(&mariadb);
        when_loopback_cannot_reach_it(&mariadb);
        drop(mariadb);

        let mariadb = Mariadb::start(folder, "--skip-name-resolve");
        mariadb.assert_checks_become_quiet();
        drop(mariadb);

        // What the checks have learnt would now get the host blocked.
        let mariadb = Mariadb::start(folder, "");
        assert!(mariadb.warnings_from_many_checks(V4, CHECK) <= 1);
        assert!(greeting().contains("mysql_native_password"));
        mariadb.query("RENAME USER app@'192.0.2.%' TO app@'%'").unwrap();
        drop(mariadb);

        Mariadb::start(folder, "--skip-name-resolve").assert_checks_become_quiet();
    });
}

fn as_installed(mariadb: &Mariadb<'_>) {
    assert!(greeting().contains("Host 'db.example' is not allowed"));

    assert_eq!(mariadb.warnings_from_many_checks(V4, CHECK), 0);
    assert_eq!(mariadb.warnings_from_many_checks(V6, "mysql = 3306"), 0);
    assert_failed(&check("redis = 3306"), "the answer is not Redis's");
}

fn behind_a_proxy(mariadb: &Mariadb<'_>) {
    let _proxy = Server::start(mariadb.folder, &format!("socat TCP-LISTEN:3307,fork TCP:{V4}:3306"));
    wait_until("the proxy listens", || check("mariadb = 3307").is_ok());

    assert_eq!(mariadb.warnings_from_many_checks(V4, "mariadb = 3307"), MANY);
    assert!(greeting().contains("mysql_native_password"));
}

fn when_frozen(mariadb: &Mariadb<'_>) {
    mariadb.server.while_frozen(|| assert_times_out(&[V4], CHECK));
    assert_eq!(check(CHECK), Ok(()));
}

fn when_full(mariadb: &Mariadb<'_>) {
    mariadb.query("SET GLOBAL connect_timeout = 600").unwrap();
    let mut clients = vec![];
    wait_until("the server is full", || {
        let client = TcpStream::connect("127.0.0.1:3306").unwrap();
        let is_refused = greeting_on(&client).contains("Too many connections");
        clients.push(client);
        is_refused
    });

    assert_eq!(check(CHECK), Ok(()));
}

/// As with a port that is forwarded to a container.
fn when_loopback_cannot_reach_it(mariadb: &Mariadb<'_>) {
    // The rule would also drop the end of an earlier connection, which would then stay.
    mariadb.wait_until_idle();
    sh(
        "nft 'add table ip test; add chain ip test in { type filter hook input priority 0; }; add rule ip test in ip saddr 127.0.0.1 drop'",
    );
    assert_eq!(check(CHECK), Ok(()));

    wait_until("the host is blocked", || greeting().contains("is blocked"));
    assert_eq!(check(CHECK), Ok(()));
    sh("nft delete table ip test");
}
