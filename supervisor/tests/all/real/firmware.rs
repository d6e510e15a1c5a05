//! What a node is told when it starts, by iPXE in a real (QEMU's) firmware.

use crate::boot::{apply, documents};
use crate::daemon::*;
use axum::Router;
use axum::routing::get;
use std::process::Stdio;
use std::time::Duration;
use test_support::qemu;
use tokio::io::{AsyncBufReadExt, BufReader};

/// A machine whose firmware is SeaBIOS with iPXE; ended when it is dropped. Its user network leads to our loopback.
struct Machine {
    _child: tokio::process::Child,
    console: tokio::io::Lines<BufReader<tokio::process::ChildStdout>>,
    heard: Vec<String>,
}

impl Machine {
    fn start(mac: &str, daemon: &Daemon) -> Machine {
        let boot_url = format!("http://10.0.2.2:{}/boot/start/pxe", daemon.boot.port());
        let cards = vec![qemu::Card::booting_from(&boot_url, mac)];
        let words = qemu::Machine { serial_on_stdio: true, ..qemu::Machine::new(256, cards) }.command_line();

        let mut command = tokio::process::Command::new(&words[0]);
        command.args(&words[1..]);
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn();
        let mut child =
            child.expect("start QEMU: it is in Debian's package qemu-system-x86, which `make test` installs");
        let console = BufReader::new(child.stdout.take().unwrap()).lines();
        Machine { _child: child, console, heard: vec![] }
    }

    /// Waits until its console shows the text.
    async fn shows(&mut self, text: &str) {
        let listening = async {
            while let Some(line) = self.console.next_line().await.unwrap() {
                let found = line.contains(text);
                self.heard.push(line);
                if found {
                    return;
                }
            }
            panic!("it ended");
        };
        // Firmware takes seconds; here it is emulated, beside other tests.
        if tokio::time::timeout(Duration::from_secs(180), listening).await.is_err() {
            panic!("{text:?} did not come; its console: {:#?}", self.heard);
        }
    }
}

/// The smallest kernel that a loader takes (Multiboot 0.6.96 §3.1, loaded and entered at 1 MiB): it writes its command line
/// to the first serial port and halts.
fn kernel() -> Vec<u8> {
    const MAGIC: u32 = 0x1bad_b002;
    const LOAD: u32 = 0x10_0000;
    const HEADER: u32 = 32;
    const ADDRESSES_VALID: u32 = 1 << 16;
    let checksum = MAGIC.wrapping_add(ADDRESSES_VALID).wrapping_neg();
    let header = [MAGIC, ADDRESSES_VALID, checksum, LOAD, LOAD, 0, 0, LOAD + HEADER];
    #[rustfmt::skip]
    let code = [
        0x8b, 0x73, 0x10,       //       mov esi, [ebx + 16]    ; its command line (§3.3)
        0xac,                   // next: lodsb
        0x84, 0xc0, 0x74, 0x14, //       test al, al; jz end
        0x88, 0xc4,             //       mov ah, al
        0x66, 0xba, 0xfd, 0x03, //       mov dx, 0x3fd
        0xec, 0xa8, 0x20,       // wait: in al, dx; test al, 0x20 ; may be written
        0x74, 0xfb,             //       jz wait
        0x88, 0xe0,             //       mov al, ah
        0x66, 0xba, 0xf8, 0x03, //       mov dx, 0x3f8
        0xee, 0xeb, 0xe7,       //       out dx, al; jmp next
        0xb0, 0x0a, 0xee,       // end:  mov al, 10; out dx, al
        0xf4, 0xeb, 0xfd,       // halt: hlt; jmp halt
    ];
    header.into_iter().flat_map(u32::to_le_bytes).chain(code).collect()
}

async fn serve_kernel() -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let router = Router::new().route("/kernel", get(async || kernel()));
    tokio::spawn(async move { axum::serve(listener, router).await });
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_firmware_boots_the_instance_and_a_spare_is_told_to_halt() {
    let (_dir, daemon) = one_member().await;
    let port = serve_kernel().await;
    let image = format!(
        "[provider.images.own.linux]\nkernel = \"http://10.0.2.2:{port}/kernel\"\n\
         args = \"it runs {{instance}} in {{epoch}} on {{node}}\"\n"
    );
    // Nobody listens at the first.
    let urls = format!("\"http://10.0.2.2:1\", \"http://10.0.2.2:{}\"", daemon.boot.port());
    apply(&daemon, documents(&urls, &image)).await;
    let mut node = Machine::start("52:54:00:00:00:01", &daemon);
    node.shows("boots web in epoch 1 from own").await;
    node.shows("/kernel it runs web in 1 on n1").await;
    let mut spare = Machine::start("52:54:00:00:00:02", &daemon);
    spare.shows("must not run: s1 is spare").await;
    // This iPXE cannot switch off: it is told again, for as long as it is on.
    spare.shows("must not run: s1 is spare").await;
    daemon.end().await;
}

/// A sector that the BIOS starts: it writes a line to the first serial port and halts.
fn boot_sector(line: &str) -> Vec<u8> {
    #[rustfmt::skip]
    let code = [
        0xfa,                   //       cli ; SeaBIOS's timer would flush its own last characters into the line
        0x31, 0xc0, 0x8e, 0xd8, //       xor ax, ax; mov ds, ax
        0xbe, 0x22, 0x7c,       //       mov si, 0x7c22 ; the line, after the code
        0xac,                   // next: lodsb
        0x84, 0xc0, 0x74, 0x12, //       test al, al; jz halt
        0x88, 0xc4,             //       mov ah, al
        0xba, 0xfd, 0x03,       //       mov dx, 0x3fd
        0xec, 0xa8, 0x20,       // wait: in al, dx; test al, 0x20 ; may be written
        0x74, 0xfb,             //       jz wait
        0x88, 0xe0,             //       mov al, ah
        0xba, 0xf8, 0x03,       //       mov dx, 0x3f8
        0xee, 0xeb, 0xe9,       //       out dx, al; jmp next
        0xf4, 0xeb, 0xfd,       // halt: hlt; jmp halt
    ];
    let mut sector = [&code[..], line.as_bytes(), b"\r\n\0"].concat();
    sector.resize(510, 0);
    sector.extend([0x55, 0xaa]);
    sector
}

/// tgt with one volume, to which one initiator has a right.
struct Storage {
    directory: tempfile::TempDir,
    _tgtd: tokio::process::Child,
    port: u16,
}

impl Storage {
    async fn start(target: &str, initiator: &str, sector: &[u8]) -> Storage {
        let directory = tempfile::tempdir().unwrap();
        // tgtd takes no listener of ours; that the port is still free a moment later is likely, and it says so if not.
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let mut tgtd = tokio::process::Command::new("tgtd");
        tgtd.args(["-f", "--iscsi", &format!("portal=127.0.0.1:{port}")]);
        tgtd.env("TGT_IPC_SOCKET", directory.path().join("tgt")).stderr(Stdio::null()).kill_on_drop(true);
        let tgtd =
            tgtd.spawn().expect("start tgtd: it is in Debian's package tgt, which `make test` installs");
        let storage = Storage { directory, _tgtd: tgtd, port };
        until("tgtd answers", || storage.tgtadm("--mode sys --op show")).await;
        let disk = storage.directory.path().join("disk");
        std::fs::write(&disk, sector).unwrap();
        // A BIOS counts cylinders of 255 * 63 sectors, and needs one.
        std::fs::File::options().write(true).open(&disk).unwrap().set_len(16 << 20).unwrap();
        let lun = format!("--mode logicalunit --op new --tid 1 --lun 1 -b {}", disk.display());
        let bind = format!("--mode target --op bind --tid 1 --initiator-name {initiator}");
        for words in [&format!("--mode target --op new --tid 1 -T {target}"), &lun, &bind] {
            assert!(storage.tgtadm(words), "{words}");
        }
        storage
    }

    fn tgtadm(&self, words: &str) -> bool {
        let mut tgtadm = std::process::Command::new("tgtadm");
        tgtadm.args(["--lld", "iscsi"]).args(words.split(' '));
        tgtadm.env("TGT_IPC_SOCKET", self.directory.path().join("tgt"));
        tgtadm.output().unwrap().status.success()
    }
}

/// The node says who it is as storage knows it: without the right name tgt lets nobody in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_firmware_boots_from_a_volume_as_the_nodes_initiator() {
    let (_dir, daemon) = one_member().await;
    let sector = boot_sector("it runs from its volume");
    let storage = Storage::start("iqn.2026-11.test:web-root", "iqn.n1", &sector).await;
    let uri = format!("iscsi:10.0.2.2::{}:1:iqn.2026-11.test:{{instance}}-root", storage.port);
    // The first member hangs: it takes the connection and never answers.
    let hung = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = [hung.local_addr().unwrap().port(), daemon.boot.port()];
    let urls = ports.map(|port| format!("\"http://10.0.2.2:{port}\"")).join(", ");
    apply(&daemon, documents(&urls, &format!("[provider.images.own.san]\nuri = \"{uri}\"\n"))).await;
    let mut node = Machine::start("52:54:00:00:00:01", &daemon);
    node.shows("it runs from its volume").await;
    daemon.end().await;
}
