//! nginx with two virtual hosts, of which only `shop.example` works.

use super::{Server, V4, V6, assert_failed, assert_not_asked, assert_times_out, check, check_at, on_a_node};
use crate::real::isolation::{sh, wait_until};
use std::fs;
use std::path::Path;

/// Port 443 speaks TLS 1.3, and 8443 only TLS 1.2. Without the name in the handshake, 443 refuses it.
const CONFIG: &str = "
    daemon off; master_process off; pid pid; error_log log info; events {}
    http {
        access_log off; ssl_certificate certificate; ssl_certificate_key key; ssl_protocols TLSv1.3;
        server { listen 192.0.2.50:80; listen 127.0.0.1:80; return 503; }
        server { listen 192.0.2.50:443 ssl; ssl_reject_handshake on; }
        server { listen 192.0.2.50:8443 ssl; listen 127.0.0.1:81; listen 192.0.2.50:81; ssl_protocols TLSv1.2; return 204; }
        server {
            listen 192.0.2.50:80; listen 192.0.2.50:443 ssl; server_name shop.example; root .;
            location = / { return 200 ok; }
            location = /moved { return 302 /broken; }
            location = /broken { return 500; }
        }
    }";

fn with_nginx(test: impl FnOnce(&Server, &Path) + Send) {
    on_a_node(&["/usr/sbin/nginx", "openssl"], |folder| {
        fs::write(folder.join("config"), CONFIG).unwrap();
        sh(&format!(
            "cd {}; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout key -out certificate",
            folder.display()
        ));

        let server = Server::start(folder, "/usr/sbin/nginx -p $PWD -c config -e log");
        wait_until("nginx answers", || check("http = 'http://shop.example/'").is_ok());
        test(&server, folder);
    });
}

#[test]
fn nginx_is_asked_at_the_instances_address_for_the_urls_name() {
    with_nginx(|server, folder| {
        fs::write(folder.join("large"), vec![b'a'; 30_000]).unwrap();
        let log = || fs::read_to_string(folder.join("log")).unwrap();
        let before = log();

        for scheme in ["http", "https"] {
            let get = |path| format!("http = '{scheme}://shop.example{path}'");
            for path in ["/", "/?deep=1", "/moved", "/large"] {
                assert_eq!(check(&get(path)), Ok(()), "{scheme} {path}");
            }
            assert_failed(&check(&get("/broken")), "HTTP status 500");
            assert_eq!(check_at(&[V6, V4], &get("/")), Ok(()), "nothing listens on the first address");
        }
        assert_eq!(check("http = 'https://192.0.2.50:8443/'"), Ok(()));
        assert_eq!(log(), before);

        assert_failed(&check("http = 'http://other.example/'"), "HTTP status 503");
        assert_eq!(check("http = 'https://other.example/'"), Ok(()), "a refused handshake is an answer");
        assert_failed(&check("http = 'https://shop.example:80/'"), "TLS: ");

        server.while_frozen(|| {
            assert_times_out(&[V4], "http = 'http://shop.example/'");
            assert_times_out(&[V4], "http = 'https://shop.example/'");
        });
    });
}

#[test]
fn an_address_in_the_url_is_used_as_written_and_a_name_is_resolved_only_without_addresses() {
    with_nginx(|_, _| {
        for host in ["localhost", "127.0.0.1", V4] {
            assert_eq!(check_at(&[V6], &format!("http = 'http://{host}:81/'")), Ok(()), "{host}");
        }

        let by_name = "http = 'http://db.example:81/'";
        assert_eq!(check_at(&[], by_name), Ok(()));
        assert_failed(&check_at(&[V6], by_name), "no connection to 2001:db8::50");
        assert_not_asked(&check_at(&[], "http = 'http://shop.example/', timeout = '1s'"), "cannot resolve");
    });
}
