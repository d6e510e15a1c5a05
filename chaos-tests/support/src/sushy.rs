//! `sushy-emulator`, a Redfish BMC that we did not write, with two systems and a certificate of its own.

use crate::own_address;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The Python environment that `make tools` installs. It also has pyghmi.
pub const PYTHON_ENVIRONMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/sushy");
/// The id and the UUID of the first system.
pub const SUSHY_UUID: &str = "27946b59-9e44-4fa7-8e91-f3527a1ef094";

/// Ended on drop.
pub struct Sushy {
    process: Child,
    directory: PathBuf,
    pub address: SocketAddr,
}

impl Sushy {
    /// Returns before it listens. Its files go into `directory`.
    pub fn start(directory: &Path) -> Sushy {
        let (at, address) = (directory.display(), own_address());
        let (ip, port) = (address.ip(), address.port());
        let config = format!(
            "SUSHY_EMULATOR_LISTEN_IP = '{ip}'
SUSHY_EMULATOR_LISTEN_PORT = {port}
SUSHY_EMULATOR_STATE_DIR = '{at}'
SUSHY_EMULATOR_SSL_CERT = '{at}/cert.pem'
SUSHY_EMULATOR_SSL_KEY = '{at}/key.pem'
SUSHY_EMULATOR_FAKE_DRIVER = True
SUSHY_EMULATOR_FAKE_SYSTEMS = [
  {{'uuid': '{SUSHY_UUID}', 'name': 'orders-db-1', 'power_state': 'On', 'nics': []}},
  {{'uuid': '00000000-0000-0000-0000-000000000002', 'name': 'orders-db-2', 'power_state': 'On', 'nics': []}}]
"
        );
        std::fs::write(directory.join("sushy.conf"), config).unwrap();

        let request = "req -x509 -newkey rsa:2048 -nodes -days 7 -subj /CN=bmc -keyout key.pem -out cert.pem";
        let openssl = Command::new("openssl")
            .args(request.split(' '))
            .current_dir(directory)
            .stderr(Stdio::null())
            .status();
        assert!(openssl.unwrap().success());

        let log = std::fs::File::create(directory.join("log")).unwrap();
        let program = format!("{PYTHON_ENVIRONMENT}/bin/sushy-emulator");
        let process = Command::new(&program)
            .arg("--config")
            .arg(directory.join("sushy.conf"))
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("{program}: {error}; `make tools` installs it"));
        Sushy { process, directory: directory.to_owned(), address }
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    /// As `openssl x509 -fingerprint -sha256` prints it.
    pub fn fingerprint(&self) -> String {
        let words = ["x509", "-noout", "-fingerprint", "-sha256", "-in"];
        let said = Command::new("openssl").args(words).arg(self.directory.join("cert.pem")).output();
        let said = String::from_utf8(said.unwrap().stdout).unwrap();
        said.trim().rsplit('=').next().unwrap().to_owned()
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap()
    }
}

impl Drop for Sushy {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}
