//! Creates the directories of a cluster's members: the first with `init`, the others with `invite` and `join`.
//!
//! One command creates a cluster with its own CA, sealing key and certificates, so nobody has to copy keys manually. Nothing is
//! overwritten, and the CA's key never leaves its directory.

use crate::base::config::{Cluster, Config, ConfigError, Home, Member};
use crate::security::invitation_terms::InvitationTerms;
use crate::security::pki;
use crate::security::seal::SealError;
use crate::setup::invitation;
use ha_api::base::address::host_port;
use ha_api::base::document::{self, DocumentError};
use ha_api::base::files::{self, Access, FileError};
use ha_api::client::context::{Context, context_text};
use ha_api::security::certificate::{IssuedCert, PkiError};
use ha_api::security::secrets::{generate_key, hex};
use ha_api::types::NewInvitation;
use jiff::Timestamp;
use policies::{MemberId, Millis, Wall};
use rand::TryRng;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use zeroize::{Zeroize, Zeroizing};

#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("{} already exists; nothing was changed. Choose another --dir, or empty this one if its member is no longer needed", .0.display())]
    Exists(PathBuf),
    #[error("invalid settings for the new member")]
    Config(#[source] ConfigError),
    #[error("cannot set up the member's files")]
    File(#[source] FileError),
    #[error("cannot create the certificates")]
    Pki(#[source] PkiError),
    #[error("cannot create the sealing key")]
    Seal(#[source] SealError),
    #[error("invalid bundle or hactl.toml")]
    Document(#[source] DocumentError),
    #[error("{0}")]
    Refused(String),
    #[error("cannot generate a random cluster id")]
    Random(#[source] rand::rngs::SysError),
}

/// What `invite` writes and `join` reads. Secret: it contains the new member's key and the sealing key.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Bundle {
    format: u32,
    ca: String,
    cert: String,
    key: String,
    seal_key: String,
    cluster: Cluster,
    member: Member,
}

/// The bundle format that this program reads.
const BUNDLE_FORMAT: u32 = 1;
/// Prefix of a bundle line with a member's API endpoint. It is a TOML comment, because the first software release rejects unknown keys.
const ENDPOINT: &str = "# endpoint: ";

impl Drop for Bundle {
    fn drop(&mut self) {
        self.key.zeroize();
        self.seal_key.zeroize();
    }
}

/// A new member's addresses (`host:port`), as given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// For other members.
    pub member: String,
    /// For the HTTPS API.
    pub api: String,
    /// For heartbeats.
    pub heartbeat: String,
    /// The member's failure domain.
    pub domain: String,
}

impl Addresses {
    /// Builds `[member]` of the configuration. For an address that is a host name, the member listens on all interfaces.
    fn into_member(self, id: MemberId) -> Member {
        let everywhere = |addr: &str| {
            let (host, port) = host_port(addr)?;
            let named = host.parse::<std::net::IpAddr>().is_err();
            named.then(|| std::net::SocketAddr::new(std::net::Ipv6Addr::UNSPECIFIED.into(), port))
        };
        Member {
            id: id.0,
            domain: self.domain,
            member_listen: everywhere(&self.member),
            api_listen: everywhere(&self.api),
            heartbeat_listen: everywhere(&self.heartbeat),
            boot_listen: None,
            member_addr: self.member,
            api_addr: self.api,
            heartbeat_addr: self.heartbeat,
        }
    }
}

/// Makes a new cluster with its first member.
///
/// # Errors
/// [`InitError`]; [`InitError::Exists`] before anything is written.
pub fn init(
    home: &Home,
    id: MemberId,
    cluster: &str,
    addrs: Addresses,
    now: Timestamp,
) -> Result<Config, InitError> {
    refuse_existing(home)?;
    let mut cluster_id = [0; 16];
    rand::rngs::SysRng.try_fill_bytes(&mut cluster_id).map_err(InitError::Random)?;
    let cluster = Cluster { name: cluster.to_owned(), id: hex(&cluster_id) };
    let config = first_member(
        home,
        id,
        &cluster,
        addrs,
        &generate_key().map_err(|error| InitError::Seal(SealError::Random(error)))?,
        now,
    )?;
    write_all(&[(home.bootstrap_marker(), "", Access::Member)])?;
    Ok(config)
}

/// Writes a member's files, including a new CA. Creates no store.
pub(crate) fn first_member(
    home: &Home,
    id: MemberId,
    cluster: &Cluster,
    addrs: Addresses,
    seal_key: &str,
    now: Timestamp,
) -> Result<Config, InitError> {
    let member = addrs.into_member(id);
    let (text, config) = configuration(home, cluster, &member)?;
    let ca = pki::make_ca(&cluster.name, now).map_err(InitError::Pki)?;
    let cert = issue(&ca, &member, None, now)?;
    let admin = pki::make_operator(&ca, "admin", now).map_err(InitError::Pki)?;
    let context = Context::with_certificate("admin", vec![format!("https://{}", member.api_addr)]);
    files::create_dir(home.dir()).map_err(InitError::File)?;
    write_all(&[
        (home.ca_key(), ca.key.as_str(), Access::Member),
        (home.ca_cert(), &ca.cert, Access::Public),
        (home.admin_key(), &admin.key, Access::Member),
        (home.admin_cert(), &admin.cert, Access::Public),
        (home.hactl(), &context_text(&context).map_err(|error| not_toml(&error))?, Access::Public),
    ])?;
    write_member(home, &ca.cert, &cert, seal_key, &text, false)?;
    Ok(config)
}

/// Writes the bundle of [`InviteBundle::new`] to a file, with the default TTL. Does not record the invitation in the cluster.
///
/// # Errors
/// [`InitError`]; no bundle is written then.
pub fn invite(
    home: &Home,
    id: MemberId,
    addrs: Addresses,
    out: &Path,
    now: Timestamp,
) -> Result<(), InitError> {
    let invited = InviteBundle::new(home, id, addrs, now, invitation::TTL_DEFAULT)?;
    invited.deliver(home, |bundle| files::create(out, bundle, Access::Private))
}

/// A new member's bundle, before it is written anywhere.
pub struct InviteBundle {
    pub invitation: NewInvitation,
    bundle: Zeroizing<String>,
    /// The inviting member's `hactl` context, with the new member's API added.
    context: Context,
}

impl InviteBundle {
    /// Hands the bundle to `write`, and adds the member's API to the `hactl` context in this directory.
    pub fn deliver(
        self,
        home: &Home,
        write: impl FnOnce(&[u8]) -> Result<(), FileError>,
    ) -> Result<(), InitError> {
        write(self.bundle.as_bytes()).map_err(InitError::File)?;
        if read_context(home)? == self.context {
            return Ok(());
        }
        files::replace(
            &home.hactl(),
            context_text(&self.context).map_err(|error| not_toml(&error))?.as_bytes(),
            Access::Public,
        )
        .map_err(InitError::File)
    }

    /// Requires the CA's key in this directory.
    pub fn new(
        home: &Home,
        id: MemberId,
        addrs: Addresses,
        now: Timestamp,
        ttl: Millis,
    ) -> Result<InviteBundle, InitError> {
        let config = Config::load(home).map_err(InitError::Config)?;
        if config.me() == id {
            return Err(InitError::Refused(format!(
                "{} is this member's id, and ids are never used twice; choose another --id",
                id.0
            )));
        }
        let Some(ca) = pki::ca_in(home).map_err(InitError::File)? else {
            let reason = format!(
                "{} does not exist; run `invite` where `init` was run, or after `rotate-ca`, where that was",
                home.ca_key().display()
            );
            return Err(InitError::Refused(reason));
        };
        let member = addrs.into_member(id);
        configuration(home, &config.cluster, &member)?;
        let until = Wall(now.as_millisecond().unsigned_abs().saturating_add(ttl.0));
        let issued = issue(&ca, &member, Some(InvitationTerms { by: config.me(), until }), now)?;
        let invitation = NewInvitation { id, member_addr: member.member_addr.clone(), until };
        let endpoint = format!("https://{}", member.api_addr);
        let bundle = Bundle {
            format: BUNDLE_FORMAT,
            ca: ca.cert.clone(),
            cert: issued.cert.clone(),
            key: issued.key.to_string(),
            seal_key: files::read_text(&home.seal_key()).map_err(InitError::File)?,
            cluster: config.cluster,
            member,
        };
        let mut context = read_context(home)?;
        let mut text = Zeroizing::new(to_toml(&bundle)?);
        text.extend(
            context.endpoints.iter().filter(|it| **it != endpoint).map(|it| format!("{ENDPOINT}{it}\n")),
        );
        if !context.endpoints.contains(&endpoint) {
            context.endpoints.push(endpoint);
        }
        Ok(InviteBundle { invitation, bundle: text, context })
    }
}

fn read_context(home: &Home) -> Result<Context, InitError> {
    let text = files::read_text(&home.hactl()).map_err(InitError::File)?;
    document::read(&home.hactl().display().to_string(), &text).map_err(InitError::Document)
}

/// Creates a new member's directory from its bundle.
///
/// # Errors
/// [`InitError`]; [`InitError::Exists`] before anything is written.
pub fn join(home: &Home, bundle: &Path) -> Result<Config, InitError> {
    let text = Zeroizing::new(files::read_text(bundle).map_err(InitError::File)?);
    join_from(home, &bundle.display().to_string(), &text)
}

/// As [`join`], from the bundle's text. `hactl` on this member uses the member's own certificate.
pub fn join_from(home: &Home, source: &str, text: &str) -> Result<Config, InitError> {
    refuse_existing(home)?;
    let mut bundle: Bundle = document::read(source, text).map_err(InitError::Document)?;
    let others = text.lines().filter_map(|line| line.strip_prefix(ENDPOINT)).map(str::to_owned);
    // The new member's own endpoint comes last: until the member is added, it has no cluster state.
    let endpoints = others.chain([format!("https://{}", bundle.member.api_addr)]).collect();
    let context = Context::with_certificate("member", endpoints);
    if bundle.format != BUNDLE_FORMAT {
        let reason = format!(
            "the bundle has format {}, but this program reads format {BUNDLE_FORMAT}; install the same version on both machines",
            bundle.format
        );
        return Err(InitError::Refused(reason));
    }
    let (text, config) = configuration(home, &bundle.cluster, &bundle.member)?;
    let issued = IssuedCert {
        cert: std::mem::take(&mut bundle.cert),
        key: Zeroizing::new(std::mem::take(&mut bundle.key)),
    };
    files::create_dir(home.dir()).map_err(InitError::File)?;
    if !home.hactl().exists() {
        write_all(&[(
            home.hactl(),
            &context_text(&context).map_err(|error| not_toml(&error))?,
            Access::Public,
        )])?;
    }
    write_member(home, &bundle.ca, &issued, &bundle.seal_key, &text, true)?;
    Ok(config)
}

fn issue(
    ca: &IssuedCert,
    member: &Member,
    terms: Option<InvitationTerms>,
    now: Timestamp,
) -> Result<IssuedCert, InitError> {
    let addrs = [member.member_addr.as_str(), &member.api_addr];
    pki::make_invited(ca, MemberId(member.id), &addrs, terms, now).map_err(InitError::Pki)
}

pub(crate) fn refuse_existing(home: &Home) -> Result<(), InitError> {
    let ours =
        [home.config(), home.ca_cert(), home.ca_key(), home.member_key(), home.seal_key(), home.store()];
    for path in ours {
        if files::exists(&path).map_err(InitError::File)? {
            return Err(InitError::Exists(path));
        }
    }
    Ok(())
}

/// Writes the configuration last: a directory without it is incomplete and cannot be run.
fn write_member(
    home: &Home,
    ca: &str,
    issued: &IssuedCert,
    seal_key: &str,
    config: &str,
    with_ca: bool,
) -> Result<(), InitError> {
    if with_ca {
        write_all(&[(home.ca_cert(), ca, Access::Public)])?;
    }
    write_all(&[
        (home.member_key(), issued.key.as_str(), Access::Member),
        (home.member_cert(), &issued.cert, Access::Public),
        (home.seal_key(), seal_key, Access::Member),
        (home.config(), config, Access::Public),
    ])
}

fn write_all(files: &[(PathBuf, &str, Access)]) -> Result<(), InitError> {
    for (path, content, access) in files {
        files::create(path, content.as_bytes(), *access).map_err(InitError::File)?;
    }
    Ok(())
}

fn configuration(home: &Home, cluster: &Cluster, member: &Member) -> Result<(String, Config), InitError> {
    #[derive(Serialize)]
    struct Parts<'a> {
        cluster: &'a Cluster,
        member: &'a Member,
    }
    let tables = to_toml(&Parts { cluster, member })?;
    let text = format!(
        "# Configuration of one member. `ha-supervisord check` checks it; docs/reference/configuration.md explains each key.\n\
         # [raft], [history], [flight], [api] and [log] may follow; their defaults are good for a cluster in one site.\n\n{tables}"
    );
    let config = Config::parse(&home.config().display().to_string(), &text).map_err(InitError::Config)?;
    Ok((text, config))
}

fn to_toml(value: &impl Serialize) -> Result<String, InitError> {
    toml::to_string(value).map_err(|error| not_toml(&error))
}

fn not_toml(error: &toml::ser::Error) -> InitError {
    InitError::Refused(format!("cannot write TOML: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn addresses(base: u16) -> Addresses {
        Addresses {
            member: format!("127.0.0.1:{}", base + 1),
            api: format!("127.0.0.1:{}", base + 2),
            heartbeat: format!("127.0.0.1:{}", base + 3),
            domain: "default".into(),
        }
    }

    fn now() -> Timestamp {
        Timestamp::now()
    }

    #[test]
    fn a_new_cluster_has_private_keys_and_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::new(dir.path().join("m1"));
        let config = init(&home, MemberId(1), "demo", addresses(7000), now()).unwrap();
        assert_eq!(Config::load(&home).unwrap(), config);
        for path in [home.ca_key(), home.admin_key(), home.member_key(), home.seal_key()] {
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600, "{path:?}");
        }
        assert!(home.bootstrap_marker().exists());
        let before = std::fs::read(home.ca_key()).unwrap();
        let again = init(&home, MemberId(1), "demo", addresses(7000), now()).unwrap_err();
        assert!(matches!(again, InitError::Exists(_)), "{again}");
        assert_eq!(std::fs::read(home.ca_key()).unwrap(), before);
    }

    #[test]
    fn a_second_member_joins_by_its_bundle_without_the_cas_key() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (Home::new(dir.path().join("m1")), Home::new(dir.path().join("m2")));
        let bundle = dir.path().join("m2.bundle");
        let first = init(&one, MemberId(1), "demo", addresses(7000), now()).unwrap();
        invite(&one, MemberId(2), addresses(7100), &bundle, now()).unwrap();
        assert_eq!(std::fs::metadata(&bundle).unwrap().permissions().mode() & 0o777, 0o600);
        let second = join(&two, &bundle).unwrap();
        assert_eq!(second.cluster, first.cluster);
        assert_eq!(second.me(), MemberId(2));
        assert!(!two.ca_key().exists() && !two.bootstrap_marker().exists());
        let key = |home: &Home| std::fs::read_to_string(home.seal_key()).unwrap();
        assert_eq!(key(&one), key(&two));
        let context = std::fs::read_to_string(one.hactl()).unwrap();
        assert!(context.contains("https://127.0.0.1:7002") && context.contains("https://127.0.0.1:7102"));
        assert!(matches!(join(&two, &bundle), Err(InitError::Exists(_))));
        let elsewhere = invite(&two, MemberId(3), addresses(7200), &dir.path().join("m3.bundle"), now());
        assert!(elsewhere.unwrap_err().to_string().contains("where `init` was run"));
        let own = invite(&one, MemberId(1), addresses(7200), &dir.path().join("m3.bundle"), now());
        assert!(own.unwrap_err().to_string().contains("never used twice"));
    }

    #[test]
    fn bad_addresses_and_bundles_change_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::new(dir.path().join("m1"));
        let bad = Addresses { api: "here".into(), ..addresses(7000) };
        assert!(matches!(init(&home, MemberId(1), "demo", bad, now()), Err(InitError::Config(_))));
        let bundle = dir.path().join("bundle");
        std::fs::write(&bundle, "format = 1\n").unwrap();
        assert!(matches!(join(&home, &bundle), Err(InitError::Document(_))));
        assert!(!home.dir().exists());
    }

    #[test]
    fn a_named_member_listens_everywhere() {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::new(dir.path().join("m1"));
        let named = Addresses { member: "ha1.example:7101".into(), ..addresses(7000) };
        let config = init(&home, MemberId(1), "demo", named, now()).unwrap();
        assert_eq!(config.member.member_socket().unwrap().to_string(), "[::]:7101");
        assert_eq!(config.member.api_listen, None);
    }
}
