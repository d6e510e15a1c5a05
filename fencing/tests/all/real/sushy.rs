//! The Redfish driver against a BMC that we did not write: `sushy-emulator` (sushy-tools).

use crate::contract::{CountingPermit, GUID};
use crate::redfish_bmc::{PASSWORD, USER};
use crate::{PATIENCE, within};
use fencing::redfish::{Redfish, Settings};
use fencing::{DriverError, PowerDriver};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use test_support::own_address;
use tokio::time::Instant;
use vocabulary::{BootDevice, Confirmation, Identity, Outcome, Refusal};

/// `sushy-emulator` with two systems, over TLS with a certificate of its own.
struct Sushy {
    process: Child,
    directory: TempDir,
    address: SocketAddr,
}

impl Sushy {
    fn start() -> Sushy {
        let directory = TempDir::new().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        let address = own_address();
        let config = format!(
            "SUSHY_EMULATOR_LISTEN_IP = '{}'\nSUSHY_EMULATOR_LISTEN_PORT = {}\n\
             SUSHY_EMULATOR_STATE_DIR = '{at}'\nSUSHY_EMULATOR_SSL_CERT = '{at}/cert.pem'\n\
             SUSHY_EMULATOR_SSL_KEY = '{at}/key.pem'\nSUSHY_EMULATOR_FAKE_DRIVER = True\n\
             SUSHY_EMULATOR_FAKE_SYSTEMS = [\n  {{'uuid': '{uuid}', 'name': 'n1', 'power_state': 'On', 'nics': []}},\n  \
             {{'uuid': '00000000-0000-0000-0000-000000000002', 'name': 'n2', 'power_state': 'On', 'nics': []}}]\n",
            address.ip(),
            address.port(),
            at = directory.path().display(),
            uuid = SUSHY_UUID,
        );
        std::fs::write(path("sushy.conf"), config).unwrap();
        let words =
            ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "7", "-subj", "/CN=bmc", "-keyout"];
        let openssl = Command::new("openssl")
            .args(words)
            .args([path("key.pem"), "-out".to_owned(), path("cert.pem")])
            .stderr(Stdio::null())
            .status();
        assert!(openssl.unwrap().success());
        let log = std::fs::File::create(path("log")).unwrap();
        let program = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/sushy/bin/sushy-emulator");
        let process = Command::new(program)
            .args(["--config", &path("sushy.conf")])
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("{program}: {error}; `make tools` installs it"));
        Sushy { process, directory, address }
    }

    /// As `openssl x509 -fingerprint -sha256` prints it.
    fn fingerprint(&self) -> String {
        let words = ["x509", "-noout", "-fingerprint", "-sha256", "-in"];
        let said = Command::new("openssl").args(words).arg(self.directory.path().join("cert.pem")).output();
        let said = String::from_utf8(said.unwrap().stdout).unwrap();
        said.trim().rsplit('=').next().unwrap().to_owned()
    }

    fn driver(&self, fingerprint: &str, system: Option<&str>) -> Redfish {
        let url = format!("https://{}", self.address);
        let settings = Settings::new(&url, USER, PASSWORD, None, Some(fingerprint)).unwrap();
        let settings = settings.with_system(system.map(str::to_owned));
        Redfish::new(settings.with_boot_device(Some(BootDevice::Pxe))).unwrap()
    }
}

impl Drop for Sushy {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

const SUSHY_UUID: &str = "00000000-0000-0000-0000-0000000000a1";

#[tokio::test]
async fn sushy_emulator_is_fenced_and_switched_on() {
    let sushy = Sushy::start();
    let driver = sushy.driver(&sushy.fingerprint(), Some(SUSHY_UUID));
    let end = within(PATIENCE);
    while let Err(error) = driver.look(end).await {
        assert!(matches!(error, DriverError::Unreachable { .. }), "{error}");
        assert!(Instant::now() < end, "{error}; it said: {}", {
            std::fs::read_to_string(sushy.directory.path().join("log")).unwrap()
        });
    }
    let expected = Identity { guid: Some(SUSHY_UUID.replace('-', "")), ..Identity::default() };
    let lease = CountingPermit::endless();
    let fenced = fencing::fence(&driver, &expected, &lease, within(PATIENCE)).await;
    assert!(matches!(fenced, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{fenced:?}");
    let again = fencing::fence(&driver, &expected, &lease, within(PATIENCE)).await;
    assert!(matches!(again, Outcome::Done(Confirmation::OffTwice { already: true, .. })), "{again:?}");
    let on = fencing::power_on(&driver, &expected, &lease, within(PATIENCE)).await;
    assert!(matches!(on, Outcome::Done(Confirmation::On)), "{on:?}");
    let wrong_identity = fencing::fence(
        &driver,
        &Identity { guid: Some(GUID.to_owned()), ..Identity::default() },
        &lease,
        end,
    )
    .await;
    assert!(matches!(wrong_identity, Outcome::Refused(Refusal::WrongIdentity { .. })), "{wrong_identity:?}");

    assert_eq!(crate::check::check(&driver).await.findings, []);
    let renewed = crate::check::check(&sushy.driver(&"ab".repeat(32), Some(SUSHY_UUID))).await;
    assert_eq!(renewed.blocker(), Some(vocabulary::FenceFault::Certificate));

    let which = sushy.driver(&sushy.fingerprint(), None).look(within(PATIENCE)).await.unwrap_err();
    assert!(which.to_string().contains("found; set `system` to one of: "), "{which}");
    let pinned = sushy.driver(&"ab".repeat(32), Some(SUSHY_UUID)).look(within(PATIENCE)).await.unwrap_err();
    assert!(pinned.to_string().contains("its certificate has a different fingerprint"), "{pinned}");
}
