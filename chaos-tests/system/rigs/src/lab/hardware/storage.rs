//! The lab's storage host: tgt, and the real `ha-storage` beside it.
//!
//! Why it exists: a volume that a real initiator writes to, and that can be taken from it.
//! What it never does: keep the volumes' contents anywhere but in its directory.

use crate::lab::{Layout, MACHINES, at, ledger};
use demo::harness::error::{HarnessError, system};
use demo::harness::process::{Process, ProcessEnvironment, ProcessSpawner, answer};
use demo::harness::wait::{WaitStatus, until};
use policies::causes;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const START_MAX: Duration = Duration::from_secs(20);

/// tgtd and `ha-storage`.
pub(crate) struct Storage {
    dir: PathBuf,
    pub(crate) tgtd: Process,
    pub(crate) daemon: Process,
    /// Who signed the daemon's certificate: itself.
    pub(crate) ca: String,
    pub(crate) token: String,
}

impl Storage {
    /// A volume for each instance, nobody's.
    pub(crate) async fn start(
        starter: &ProcessSpawner,
        dir: &Path,
        ha_storage: &Path,
        layout: Layout,
    ) -> Result<Storage, HarnessError> {
        let (key, certificate) = (dir.join("key.pem"), dir.join("cert.pem"));
        make_certificate(&key, &certificate).await?;
        let token = secret();
        for number in 1..=layout.instances {
            let file = volume_file(dir, number);
            let made = fs::File::create(&file).and_then(|made| made.set_len(layout.volume_bytes));
            made.map_err(system(format!("make {}", file.display())))?;
        }
        for number in 1..=MACHINES {
            write_secret(&dir.join(format!("chap-{number}")), &chap_secret(number))?;
        }
        write_secret(&dir.join("token"), &token)?;
        let config = dir.join("ha-storage.toml");
        fs::create_dir_all(dir.join("made")).map_err(system("make the directory for new volumes"))?;
        write_secret(&config, &configuration(dir, layout))?;

        let socket = dir.join("tgt");
        let environment = vec![("TGT_IPC_SOCKET".to_owned(), socket.to_string_lossy().into_owned())];
        let around = ProcessEnvironment { environment, ..ProcessEnvironment::default() };
        let portal = format!("portal={}:3260", at::STORAGE);
        let log = dir.join("tgtd.log");
        let tgtd = starter.start("tgtd", Path::new("tgtd"), ["-f", "--iscsi", &portal], &around, log).await?;
        let args = ["--config".as_ref(), config.as_os_str()];
        let log = dir.join("ha-storage.log");
        let daemon =
            starter.start("ha-storage", ha_storage, args, &ProcessEnvironment::default(), log).await?;
        let ca =
            fs::read_to_string(&certificate).map_err(system(format!("read {}", certificate.display())))?;
        let log = daemon.log().to_owned();
        let mut storage = Storage { dir: dir.to_owned(), tgtd, daemon, ca, token };
        until("ha-storage to answer", START_MAX, &log, async || {
            storage.check()?;
            Ok(match storage.ask(1, &[]).await {
                Ok(_) => WaitStatus::There(()),
                Err(why) => WaitStatus::NotYet(causes(&why)),
            })
        })
        .await?;
        Ok(storage)
    }

    /// Gives a volume to the machine on which its instance runs at first: once, by hand, as the manual says.
    pub(crate) async fn give(&self, instance: u8, machine: u8) -> Result<(), HarnessError> {
        let request =
            serde_json::json!({ "change": "attach", "initiator": at::initiator(machine), "token": 0 });
        self.ask(instance, &["-X", "PUT", "-d", &request.to_string()]).await.map(drop)
    }

    async fn ask(&self, instance: u8, more: &[&str]) -> Result<String, HarnessError> {
        let url = format!("https://{}:{}/v1/volumes/vol-{instance}", at::STORAGE, at::HA_STORAGE);
        let bearer = format!("Authorization: Bearer {}", self.token);
        let authority = self.dir.join("cert.pem");
        let words =
            ["--silent", "--show-error", "--fail-with-body", "--cacert", &authority.to_string_lossy()]
                .map(str::to_owned);
        let rest = ["-H", &bearer].into_iter().chain(more.iter().copied()).chain([url.as_str()]);
        let words = words.iter().map(String::as_str).chain(rest);
        answer(Path::new("curl"), words, &[]).await
    }

    /// The file that is a volume.
    pub(crate) fn file(&self, instance: u8) -> PathBuf {
        volume_file(&self.dir, instance)
    }

    /// What stands in the ledger's part of a volume.
    pub(crate) fn read(&self, instance: u8) -> Result<Vec<u8>, HarnessError> {
        let (file, mut bytes) = (self.file(instance), vec![]);
        let read = fs::File::open(&file).and_then(|it| it.take(ledger::VOLUME_BYTES).read_to_end(&mut bytes));
        read.map(|_| bytes).map_err(system(format!("read {}", file.display())))
    }

    /// The copy of a local disk, which is the only volume that the members have asked for.
    pub(crate) fn copy_file(&self) -> Result<PathBuf, HarnessError> {
        let files = fs::read_dir(self.dir.join("made")).map_err(system("list the new volumes"))?;
        // A copy that is given up stays, and the next has a higher number.
        let number =
            |file: &PathBuf| file.to_str()?.strip_suffix(".img")?.rsplit('-').next()?.parse::<u64>().ok();
        let copy =
            files.flatten().map(|file| file.path()).filter(|file| number(file).is_some()).max_by_key(number);
        copy.ok_or_else(|| HarnessError::Unexpected("no volume was made".to_owned()))
    }

    /// Makes the copy refuse writes, or take them again.
    pub(crate) async fn protect_copy(&self, is_protected: bool) -> Result<(), HarnessError> {
        let socket = self.dir.join("tgt").to_string_lossy().into_owned();
        let tgtadm = async |words: String| {
            answer(Path::new("tgtadm"), words.split(' '), &[("TGT_IPC_SOCKET", &socket)]).await
        };
        let targets = tgtadm("--mode target --op show".to_owned()).await?;
        let mut targets = targets.lines().filter_map(|line| line.strip_prefix("Target ")?.split_once(": "));
        let (id, _) = targets
            .find(|(_, name)| name.contains("-disk-"))
            .ok_or_else(|| HarnessError::Unexpected("tgt has no copy of a disk".to_owned()))?;
        let flag = u8::from(is_protected);
        tgtadm(format!("--mode logicalunit --op update --tid {id} --lun 1 --params readonly={flag}"))
            .await
            .map(drop)
    }

    pub(crate) fn check(&mut self) -> Result<(), HarnessError> {
        self.tgtd.check()?;
        self.daemon.check()
    }

    pub(crate) fn into_processes(self) -> impl Iterator<Item = Process> {
        [self.daemon, self.tgtd].into_iter()
    }
}

fn volume_file(dir: &Path, instance: u8) -> PathBuf {
    dir.join(format!("vol-{instance}.img"))
}

/// What a machine proves with that it is the initiator that it says.
pub(crate) fn chap_secret(machine: u8) -> String {
    format!("secret-of-node-{machine}")
}

fn secret() -> String {
    demo::rack::hex(&rand::random::<[u8; 16]>())
}

fn configuration(dir: &Path, layout: Layout) -> String {
    let at = dir.display();
    let mut text = format!(
        "listen = \"{}:{}\"\ncertificate = \"{at}/cert.pem\"\nkey = \"{at}/key.pem\"\n\
         token_file = \"{at}/token\"\nstate = \"{at}/state\"\nsocket = \"{at}/tgt\"\n",
        at::STORAGE,
        at::HA_STORAGE
    );
    if layout.local_disks.is_some() {
        text += &format!(
            "snapshot_program = \"{}/../lab/debian/snapshots\"\nsnapshot_in_use = true\nsnapshot_restores = true\n\
             [new_volumes]\ndirectory = \"{at}/made\"\ntarget_prefix = \"iqn.2026-01.lab\"\nportal = \"{}:3260\"\n",
            env!("CARGO_MANIFEST_DIR"),
            at::STORAGE
        );
    }
    for number in 1..=layout.instances {
        let (target, backing) = (at::target(number), volume_file(dir, number));
        text += &format!(
            "[[volume]]\nname = \"vol-{number}\"\ntarget = \"{target}\"\nbacking = \"{}\"\n",
            backing.display()
        );
    }
    for number in 1..=MACHINES {
        text += &format!(
            "[[initiator]]\nname = \"{}\"\nchap_user = \"node-{number}\"\nchap_secret_file = \"{at}/chap-{number}\"\n",
            at::initiator(number)
        );
    }
    text
}

async fn make_certificate(key: &Path, certificate: &Path) -> Result<(), HarnessError> {
    let (key, certificate) = (key.to_string_lossy(), certificate.to_string_lossy());
    let name = format!("subjectAltName=IP:{}", at::STORAGE);
    let words =
        ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-384", "-nodes", "-days", "7"];
    // Otherwise it is an authority's, which nobody takes for a server's.
    let own = ["-subj", "/CN=the lab's storage", "-addext", "basicConstraints=critical,CA:FALSE"];
    let rest = ["-addext", &name, "-keyout", &key, "-out", &certificate];
    answer(Path::new("openssl"), words.into_iter().chain(own).chain(rest), &[]).await.map(drop)
}

pub(crate) fn write_secret(path: &Path, text: &str) -> Result<(), HarnessError> {
    let opened = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    opened
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(system(format!("write {}", path.display())))
}
