//! OpenSSH's server on a loopback port, with the user `ha`. Each connection gets an `sshd -i` in namespaces of its own, so the tests need
//! neither root nor an account on this machine.

use std::fs;
use std::net::{Shutdown, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

pub(crate) const PASSWORD: &str = "token";
/// `openssl passwd -6 -salt switch token`
const HASH: &str =
    "$6$switch$zW0OIRYA19GJRo9UXWFIG.l6V2EON/evWxLsASxupdH7uDBtfWAYUtjmcdMJZnni2ZYD2M20u73heyhTgvkhI.";
const START: &str = "mount --bind passwd /etc/passwd && \
    exec unshare --map-user=1000 --map-group=1000 /usr/sbin/sshd -i -f \"$PWD/sshd_config\" -E \"$PWD/sshd.log\"";

/// Creates the key `name`, and returns its public part.
pub(crate) fn make_key(directory: &Path, name: &str) -> String {
    let mut keygen = std::process::Command::new("ssh-keygen");
    assert!(
        keygen
            .args(["-q", "-t", "ed25519", "-N", "", "-f"])
            .arg(directory.join(name))
            .status()
            .unwrap()
            .success()
    );
    fs::read_to_string(directory.join(format!("{name}.pub"))).unwrap()
}

/// Writes the configuration and the key `host`. The key `client` is admitted once it exists.
pub(crate) fn configure(directory: &Path, subsystem: &str) {
    make_key(directory, "host");
    let home = directory.display();
    let users = format!("ha:{HASH}:1000:1000::{home}:/bin/sh\n");
    fs::write(directory.join("passwd"), users).unwrap();
    fs::write(directory.join("subsystem"), subsystem).unwrap();
    let config = format!(
        "HostKey {home}/host\nAuthorizedKeysFile {home}/client.pub\nStrictModes no\nUsePAM no\nKbdInteractiveAuthentication no\n\
         KexAlgorithms ecdh-sha2-nistp256\nSubsystem netconf exec /bin/bash {home}/subsystem\n"
    );
    fs::write(directory.join("sshd_config"), config).unwrap();
}

/// Ends a connection, and so its sshd, when it is dropped.
struct Connection(TcpStream);

impl Drop for Connection {
    fn drop(&mut self) {
        // Fails only if the client has reset it.
        self.0.shutdown(Shutdown::Both).unwrap_or_default();
    }
}

/// Serves until it is dropped.
pub(crate) async fn serve(listener: TcpListener, directory: &Path) {
    let mut connections = JoinSet::new();
    loop {
        let connection = Connection(listener.accept().await.unwrap().0.into_std().unwrap());
        connection.0.set_nonblocking(false).unwrap();
        connection.0.set_nodelay(true).unwrap();
        let socket = || Stdio::from(OwnedFd::from(connection.0.try_clone().unwrap()));
        let mut sshd = Command::new("unshare");
        sshd.args(["--map-root-user", "--mount", "sh", "-c", START]).current_dir(directory);
        let mut sshd = sshd.stdin(socket()).stdout(socket()).spawn().unwrap();
        connections.spawn(async move {
            sshd.wait().await.unwrap();
            drop(connection);
        });
    }
}
