//! TLS servers that serve their clients, and ask more of the checker than it has.

use super::{Server, assert_failed, check, on_a_node};
use crate::real::isolation::{sh, wait_until};
use holder::CheckError;
use std::fs;
use std::path::Path;

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// `kind` is the argument of `-newkey`.
fn make_certificate(folder: &Path, kind: &str) {
    let folder = folder.display();
    sh(&format!(
        "cd {folder}; openssl req -x509 -newkey {kind} -nodes -subj /CN=shop -keyout key -out certificate"
    ));
}

fn wait_for_port() {
    wait_until("the server listens", || !sh("ss -Hltn 'sport = 443'").is_empty());
}

/// The path `/broken` has the status 500.
fn start_nginx(folder: &Path, settings: &str) -> Server {
    let config = format!(
        "daemon off; master_process off; pid pid; error_log log; events {{}}
         http {{
             access_log off; ssl_certificate certificate; ssl_certificate_key key; {settings}
             server {{ listen 443 ssl; location /broken {{ return 500; }} location /secret {{ return 403; }} }}
         }}"
    );
    fs::write(folder.join("config"), config).unwrap();

    let server = Server::start(folder, "/usr/sbin/nginx -p $PWD -c config -e log");
    wait_for_port();
    server
}

fn get(path: &str) -> Result<(), CheckError> {
    check(&format!("http = 'https://shop.example{path}'"))
}

#[test]
fn the_status_is_read_whatever_the_kind_of_the_certificate() {
    on_a_node(&["/usr/sbin/nginx", "openssl"], |folder| {
        for kind in ["ec -pkeyopt ec_paramgen_curve:P-521", "rsa-pss"] {
            make_certificate(folder, kind);
            let _server = start_nginx(folder, "ssl_protocols TLSv1.3;");
            assert_failed(&get("/broken"), "HTTP status 500");
        }
    });
}

#[test]
fn a_server_that_refuses_the_handshake_passes_until_it_hangs() {
    on_a_node(&["openssl"], |folder| {
        make_certificate(folder, P256);
        for demand in [
            "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA",
            "-tls1_3 -groups P-521",
            "-tls1 -cipher DEFAULT@SECLEVEL=0",
            "-alpn h2",
            "-tls1_2 -Verify 1",
            "-tls1_3 -Verify 1",
        ] {
            let command = format!("openssl s_server -accept 443 -www -cert certificate -key key {demand}");
            let server = Server::start(folder, &command);
            wait_for_port();

            assert_eq!(get("/"), Ok(()), "{demand}");
            server.while_frozen(|| {
                assert_failed(&check("http = 'https://shop.example/', timeout = '100ms'"), "no answer");
            });
        }
    });
}

#[test]
fn a_status_is_excused_only_if_it_refuses_a_client_without_a_certificate() {
    on_a_node(&["/usr/sbin/nginx", "openssl"], |folder| {
        make_certificate(folder, P256);
        let verifying = |mode| {
            start_nginx(folder, &format!("ssl_client_certificate certificate; ssl_verify_client {mode};"))
        };

        let server = verifying("on");
        assert_eq!(get("/"), Ok(()));
        drop(server);

        let server = verifying("optional");
        assert_failed(&get("/broken"), "HTTP status 500");
        drop(server);

        let _server = verifying("off");
        assert_failed(&get("/secret"), "HTTP status 403");
    });
}
