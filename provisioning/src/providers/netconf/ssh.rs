//! OpenSSH's client, as a byte stream to a switch's `netconf` subsystem (RFC 6242).
//!
//! What it never does: read the member's ssh configuration, keys or known hosts, or put a secret in an argument, a variable or on a disk.

use super::failure::{Failure, excerpt};
use super::framing::Decoder;
use super::relay::{Relay, RelayEnd};
use nix::sys::memfd::{MFdFlags, memfd_create};
use std::fs::{File, Permissions};
use std::future::poll_fn;
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::task::Poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use transport::tcp::DeviceStream;
use vocabulary::{Permit, Refusal};
use zeroize::Zeroizing;

/// ssh's longest complaint, about a changed host key, has under 1,000 bytes.
const STDERR_MAX: usize = 8 * 1024;
const OPTIONS: [&str; 10] = [
    "StrictHostKeyChecking=yes",
    "HostKeyAlias=switch",
    "GlobalKnownHostsFile=/dev/null",
    "UpdateHostKeys=no",
    "CheckHostIP=no",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "NumberOfPasswordPrompts=1",
    "EscapeChar=none",
    "LogLevel=ERROR",
];

#[derive(Clone)]
pub(super) enum Credential {
    Key(Zeroizing<String>),
    Password(Zeroizing<String>),
}

pub(super) struct Login {
    pub(super) address: String,
    pub(super) host_key: String,
    pub(super) user: String,
    pub(super) credential: Credential,
}

/// Dropping it discards what the switch has not received, and kills ssh.
pub(super) struct Ssh {
    /// Absent once either side has closed its connection.
    relay: Option<Relay>,
    stdin: ChildStdin,
    stdout: ChildStdout,
    stderr: Option<ChildStderr>,
    /// What ssh and the relay have reported.
    errors: Zeroizing<Vec<u8>>,
    credential: Credential,
    _child: Child,
    _files: MemoryFiles,
}

impl Ssh {
    /// Connects and starts ssh. The login happens during the first exchange.
    pub(super) async fn start(login: &Login) -> Result<Ssh, Failure> {
        let switch = DeviceStream::connect(&login.address).await;
        let switch =
            switch.map_err(|it| Failure::Unreachable(format!("{it}; check the switch and `address`")))?;
        Ssh::spawn(login, switch).await.map_err(|error| {
            let reason = format!("cannot run ssh: {error}; install OpenSSH's client on every member");
            Failure::Refused(Refusal::NotConfigured(reason))
        })
    }

    async fn spawn(login: &Login, switch: DeviceStream) -> io::Result<Ssh> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let mut files = MemoryFiles::default();
        let mut child = command(login, listener.local_addr()?.port(), &mut files)?.spawn()?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(io::Error::other("cannot open its standard input and output"));
        };
        let relay = tokio::select! {
            accepted = listener.accept() => {
                let (ssh, _) = accepted?;
                ssh.set_nodelay(true)?;
                Some(Relay::new(ssh, switch))
            }
            // The first exchange reports why it has ended.
            status = child.wait() => status.map(|_| None)?,
        };
        let (stderr, credential) = (child.stderr.take(), login.credential.clone());
        let errors = Zeroizing::default();
        Ok(Ssh { relay, stdin, stdout, stderr, errors, credential, _child: child, _files: files })
    }

    /// Writes the request and reads one message.
    pub(super) async fn exchange(
        &mut self,
        mut request: &[u8],
        decoder: &mut Decoder,
        permit: Option<&dyn Permit>,
    ) -> Result<Vec<u8>, Failure> {
        let sent = |relay: &Option<Relay>| relay.as_ref().map(|it| it.sent);
        let sent_before = sent(&self.relay);
        let (mut output, mut errors, mut is_open) = (vec![0; 16 * 1024], vec![0; 1024], true);
        while is_open || self.stderr.is_some() {
            if request.is_empty()
                && let Some(message) = decoder.next().map_err(Failure::Garbled)?
            {
                return Ok(message);
            }
            let has_stderr = self.stderr.is_some();
            let relay = poll_fn(|cx| self.relay.as_mut().map_or(Poll::Pending, |it| it.poll(cx, permit)));
            let stderr = async { self.stderr.as_mut()?.read(&mut errors).await.ok().filter(|it| *it > 0) };
            tokio::select! {
                biased;
                end = relay => match end {
                    RelayEnd::NotPermitted(refusal) => {
                        let is_unsent = sent(&self.relay.take()) == sent_before;
                        return Err(if is_unsent { Failure::Refused(refusal) } else { Failure::NoAnswer(refusal.to_string()) });
                    }
                    // ssh passes on what it has received, and exits.
                    RelayEnd::Closed => self.relay = None,
                    RelayEnd::Failed(error) => {
                        self.relay = None;
                        self.note(format!("{error}\n").as_bytes());
                    }
                },
                written = self.stdin.write(request), if !request.is_empty() => {
                    // A write fails only if ssh has exited, and its error output says why.
                    request = written.ok().and_then(|bytes| request.get(bytes..)).unwrap_or_default();
                }
                read = self.stdout.read(&mut output), if is_open => match read {
                    Ok(bytes @ 1..) => decoder.push(output.get(..bytes).unwrap_or_default()).map_err(Failure::Garbled)?,
                    Ok(0) | Err(_) => (is_open, self.relay) = (false, None),
                },
                read = stderr, if has_stderr => match read {
                    Some(bytes) => self.note(errors.get(..bytes).unwrap_or_default()),
                    None => self.stderr = None,
                },
            }
        }
        Err(self.failure())
    }

    fn note(&mut self, error: &[u8]) {
        let room = STDERR_MAX.saturating_sub(self.errors.len());
        self.errors.extend(error.iter().take(room));
    }

    /// Why ssh has ended.
    fn failure(&self) -> Failure {
        let mut errors = String::from_utf8_lossy(&self.errors).into_owned();
        let not_admitted = |reason: &str| Failure::Refused(Refusal::NotAdmitted(reason.to_owned()));
        if errors.contains("Host key verification failed") {
            return not_admitted(
                "the switch's host key is not `host_key`; compare them on the switch's console",
            );
        }
        if errors.contains("Permission denied (") {
            return not_admitted(
                "the switch refused the login; check `user`, and the password or the key (no passphrase)",
            );
        }
        if let Credential::Password(password) = &self.credential {
            errors = errors.replace(password.as_str(), "(secret)");
        }
        Failure::NoAnswer(format!(
            "the SSH session ended ({}); check the switch's NETCONF service",
            excerpt(&errors)
        ))
    }
}

fn command(login: &Login, port: u16, files: &mut MemoryFiles) -> io::Result<Command> {
    let mut ssh = transport::program::command("ssh");
    let known_hosts = files.add(&["switch ", &login.host_key])?;
    let mut options = Vec::from(OPTIONS.map(str::to_owned));
    options.push(format!("UserKnownHostsFile={known_hosts}"));
    match &login.credential {
        Credential::Key(key) => {
            options.push(format!("IdentityFile={}", files.add(&[key.trim()])?));
            options.extend(["PreferredAuthentications=publickey", "BatchMode=yes"].map(str::to_owned));
        }
        Credential::Password(password) => {
            let password = files.add(&[password])?;
            ssh.env("SSH_ASKPASS", files.add(&["#!/bin/sh\nexec cat ", &password])?);
            ssh.env("SSH_ASKPASS_REQUIRE", "force");
            let methods = "PreferredAuthentications=password,keyboard-interactive";
            options.extend([methods, "IdentityFile=none"].map(str::to_owned));
        }
    }
    ssh.args(options.iter().flat_map(|option| ["-o", option]));
    ssh.args([
        "-F",
        "/dev/null",
        "-T",
        "-l",
        &login.user,
        "-p",
        &port.to_string(),
        "-s",
        "127.0.0.1",
        "netconf",
    ]);
    ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    ssh.process_group(0).kill_on_drop(true);
    Ok(ssh)
}

/// Files that exist only in this process's memory. ssh closes inherited descriptors, so it opens them through `/proc`.
#[derive(Default)]
struct MemoryFiles(Vec<File>);

impl MemoryFiles {
    /// Adds a file with these texts and a final newline, and returns its path.
    fn add(&mut self, texts: &[&str]) -> io::Result<String> {
        let mut file = File::from(memfd_create("ssh", MFdFlags::MFD_CLOEXEC)?);
        file.set_permissions(Permissions::from_mode(0o500))?;
        texts.iter().chain(&["\n"]).try_for_each(|text| file.write_all(text.as_bytes()))?;
        let path = format!("/proc/{}/fd/{}", std::fs::read_link("/proc/self")?.display(), file.as_raw_fd());
        self.0.push(file);
        Ok(path)
    }
}
