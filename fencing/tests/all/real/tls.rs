//! The Redfish driver against the certificates and ciphers of old firmware, made and served by OpenSSL.

use crate::contract::DeviceBehavior;
use crate::redfish_bmc::{Bmc, PASSWORD, USER, serve};
use crate::{PATIENCE, within};
use fencing::redfish::{Redfish, Settings};
use fencing::{DriverError, PowerCommand, PowerDriver};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use sha2::{Digest, Sha256};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use vocabulary::{FenceFault, LogIndex, Permit, Power, Refusal};

const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// One document serves as root, collection and system. It has no length, and the connection ends without close_notify.
const SERVER: &str = r#"
import http.server, ssl, sys
class Bmc(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b'HTTP/1.0 200 OK\r\n\r\n{"Members":[{"@odata.id":"/redfish/1"}],"PowerState":"On"}')
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.maximum_version = ssl.TLSVersion[sys.argv[1]]
tls.set_ciphers(sys.argv[2] + ':@SECLEVEL=0')
tls.load_cert_chain('cert', 'key')
server = http.server.HTTPServer(('127.0.0.1', 0), Bmc)
server.socket = tls.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
"#;

/// A key and its self-signed X.509 version 1 certificate.
struct SelfSignedCert(TempDir);

impl SelfSignedCert {
    fn new(key: &str) -> SelfSignedCert {
        let pair = SelfSignedCert(TempDir::new().unwrap());
        // From OpenSSL 3.2 on version 1 has to be asked for.
        let request = format!("openssl req -newkey {key} -nodes -subj /CN=bmc -keyout key");
        let script = format!(
            "{request} -x509v1 -config /dev/null -out cert || {{ {request} -out csr && openssl x509 -req -in csr -signkey key -out cert; }}"
        );
        let made = Command::new("sh").args(["-c", &script]).current_dir(&pair.0).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        assert_eq!(x509_parser::parse_x509_certificate(&pair.certificate()).unwrap().1.version().0, 0);
        pair
    }

    fn certificate(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.0.path().join("cert")).unwrap()
    }

    fn pinned(&self, port: u16) -> Redfish {
        let pin =
            String::from_iter(Sha256::digest(self.certificate()).iter().map(|byte| format!("{byte:02x}")));
        Redfish::new(
            Settings::new(&format!("https://127.0.0.1:{port}"), USER, PASSWORD, None, Some(&pin)).unwrap(),
        )
        .unwrap()
    }

    async fn look_through_openssl(&self, version: &str, ciphers: &str) -> Result<Power, DriverError> {
        let mut python = tokio::process::Command::new("python3");
        python.args(["-c", SERVER, version, ciphers]).current_dir(&self.0).stdout(Stdio::piped());
        let mut server = python.kill_on_drop(true).spawn().unwrap();
        let port = BufReader::new(server.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
        Ok(self.pinned(port.parse().unwrap()).look(within(PATIENCE)).await?.power)
    }

    /// A BMC that shows this certificate and signs with the key of `signer`. Each handshake ends the lease.
    async fn shown_by(
        &self,
        signer: &SelfSignedCert,
        version: &'static SupportedProtocolVersion,
    ) -> (Redfish, Arc<EndingLease>) {
        let provider = transport::tls::provider();
        let key = PrivateKeyDer::from_pem_file(signer.0.path().join("key")).unwrap();
        let key =
            CertifiedKey::new(vec![self.certificate()], provider.key_provider.load_private_key(key).unwrap());
        let config =
            ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
        let config = config.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        let (acceptor, bmc) =
            (TlsAcceptor::from(Arc::new(config)), serve(Bmc::new(DeviceBehavior::Obeys)).await);
        let (listener, lease) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(EndingLease::default()));
        let given = (self.pinned(listener.local_addr().unwrap().port()), Arc::clone(&lease));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                lease.0.store(true, Ordering::SeqCst);
                let Ok(mut outer) = acceptor.accept(stream).await else { continue };
                let mut inner = TcpStream::connect(bmc).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut outer, &mut inner).await });
            }
        });
        given
    }
}

/// A lease that has ended once this is true.
#[derive(Default)]
struct EndingLease(AtomicBool);

impl Permit for EndingLease {
    fn check(&self) -> Result<(), Refusal> {
        if self.0.load(Ordering::SeqCst) { Err(Refusal::LeaseEnded) } else { Ok(()) }
    }

    fn token(&self) -> LogIndex {
        LogIndex(7)
    }
}

#[tokio::test]
async fn a_pinned_certificate_may_be_of_version_1_and_have_a_short_key() {
    for key in ["rsa:1024", "rsa:2048", EC] {
        let pair = SelfSignedCert::new(key);
        for version in ["TLSv1_2", "TLSv1_3"] {
            let read = pair.look_through_openssl(version, "DEFAULT").await;
            assert!(matches!(read, Ok(Power::On)), "{key} {version}: {read:?}");
        }
    }
}

#[tokio::test]
async fn a_bmc_with_rsa_key_exchange_only_is_refused_with_advice() {
    let refused = SelfSignedCert::new("rsa:1024").look_through_openssl("TLSv1_2", "kRSA").await.unwrap_err();
    let DriverError::Handshake(FenceFault::Tls, why) = refused else { panic!("{refused:?}") };
    assert!(why.contains("only RSA key exchange"), "{why}");
}

#[tokio::test]
async fn the_pinned_certificate_without_its_key_is_refused() {
    for (key, other, version) in [(EC, EC, &TLS12), (EC, EC, &TLS13), ("rsa:1024", "rsa:2048", &TLS12)] {
        let (driver, _) = SelfSignedCert::new(key).shown_by(&SelfSignedCert::new(other), version).await;
        let refused = driver.look(within(PATIENCE)).await.unwrap_err();
        assert!(refused.to_string().contains("BadSignature"), "{key} {version:?}: {refused}");
    }
}

#[tokio::test]
async fn a_lease_that_ends_during_the_handshake_stops_the_command() {
    let pair = SelfSignedCert::new(EC);
    let (driver, lease) = pair.shown_by(&pair, &TLS13).await;
    driver.look(within(PATIENCE)).await.unwrap();
    lease.0.store(false, Ordering::SeqCst);
    let acted = driver.act(PowerCommand::Off, &*lease, within(PATIENCE)).await;
    assert!(matches!(acted, Err(DriverError::NotPermitted(Refusal::LeaseEnded))), "{acted:?}");
    assert_eq!(driver.look(within(PATIENCE)).await.unwrap().power, Power::On);
}
