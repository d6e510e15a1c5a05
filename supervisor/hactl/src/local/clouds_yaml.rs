//! Reads cloud credentials from `clouds.yaml`, the configuration file of the OpenStack clients.
//!
//! Users of `openstack --os-cloud NAME` can pass the same option to `hactl` and need no second account. An unsupported key that affects the
//! identity is an error, and certificate verification cannot be turned off. Errors never show the file's contents or parser messages, which
//! may quote the file.
//!
//! Keys and their meaning: openstacksdk, "Configuring OpenStack SDK Applications", and keystoneauth1's plugins.

use ha_api::base::document;
use ha_api::base::files::{self, FileError};
use ha_api::client::TenantLogin;
use openstack::{Credentials, Domain, Reference, Settings, TokenScope};
use policies::CloudInterface;
use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Maximum file size in bytes. A file with a hundred clouds is about 50 KB.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The domain used if none is given: Keystone's initial domain, as in the `openstack` command.
const DOMAIN: &str = "default";
/// Paths of the system CA bundle (Debian, Fedora, SUSE, Alpine).
const CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Debug, thiserror::Error)]
pub(crate) enum CloudsError {
    #[error("no clouds.yaml found; looked for {}", .0.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", "))]
    NoFile(Vec<PathBuf>),
    #[error("cannot read the cloud credentials")]
    File(#[source] FileError),
    /// The file is not YAML or has the wrong structure. Details are omitted because they would reveal its contents.
    #[error("{}: line {line}: not a valid clouds.yaml", .file.display())]
    Yaml { file: PathBuf, line: u64 },
    #[error("{}: there is no cloud {name:?}{meant}", .file.display())]
    NoCloud { file: PathBuf, name: String, meant: String },
    #[error("{}: cloud {cloud}: key {key}: {why}", .file.display())]
    Key { file: PathBuf, cloud: String, key: String, why: String },
}

pub(crate) struct CloudsLocator {
    /// Candidates for `clouds.yaml`; the first readable one is used.
    files: Vec<PathBuf>,
    /// Candidates for `secure.yaml`; the first readable one is used.
    secure_files: Vec<PathBuf>,
    home: Option<PathBuf>,
    /// `OS_PASSWORD`.
    password: Option<Secret>,
}

impl CloudsLocator {
    /// The search path of openstacksdk (`CONFIG_SEARCH_PATH` in openstack/config/loader.py).
    pub(crate) fn of(environment: impl Fn(&str) -> Option<std::ffi::OsString>) -> CloudsLocator {
        let value = |name: &str| environment(name).filter(|value| !value.is_empty());
        let set = |name: &str| value(name).map(PathBuf::from);
        let config = |home: &str| set(home).map(|home| home.join(".config"));
        let user =
            [set("XDG_CONFIG_HOME"), config("SNAP_REAL_HOME")].map(|dir| dir.or_else(|| config("HOME")));
        let site = value("XDG_CONFIG_DIRS").unwrap_or_else(|| "/etc/xdg".into());
        let roots = user.into_iter().flatten().chain(std::env::split_paths(&site)).chain(["/etc".into()]);
        let mut directories = vec![PathBuf::new()];
        directories.extend(roots.map(|root| root.join("openstack")));
        directories.dedup();
        let candidates = |variable: &str, stem: &str| {
            let names =
                |dir: &PathBuf| ["yaml", "yml", "json"].map(|suffix| dir.join(format!("{stem}.{suffix}")));
            set(variable).into_iter().chain(directories.iter().flat_map(names)).collect::<Vec<_>>()
        };
        let mut secure_files = candidates("OS_CLIENT_SECURE_FILE", "secure");
        // Unlike in openstacksdk, a secure.yaml next to an explicitly named clouds.yaml takes precedence over the search path.
        if let Some(named) = set("OS_CLIENT_CONFIG_FILE") {
            secure_files.insert(
                usize::from(set("OS_CLIENT_SECURE_FILE").is_some()),
                named.with_file_name("secure.yaml"),
            );
        }
        let password = value("OS_PASSWORD").and_then(|text| text.into_string().ok()).map(Secret::new);
        CloudsLocator {
            files: candidates("OS_CLIENT_CONFIG_FILE", "clouds"),
            secure_files,
            home: set("HOME"),
            password,
        }
    }

    /// Returns the login for this cloud. A missing password is taken from `OS_PASSWORD` or prompted for.
    ///
    /// # Errors
    /// [`CloudsError`], which never contains secrets.
    pub(crate) fn login(&self, cloud: &str) -> Result<TenantLogin, CloudsError> {
        // If none is readable, try the first that exists, so that the error gives the cause.
        let file = readable(&self.files).or_else(|| self.files.iter().find(|file| file.exists()));
        let file = file.ok_or_else(|| CloudsError::NoFile(self.files.clone()))?;
        let mut entries = read(file)?;
        if let Some(secure) = readable(&self.secure_files) {
            for (name, secrets) in read(secure)? {
                entries.entry(name).or_default().merge(secrets);
            }
        }
        let entry = entries.remove(cloud).ok_or_else(|| no_cloud(file, cloud, &entries))?;
        let password = || self.password.clone().map_or_else(|| prompt(cloud), Ok);
        let bad = |(key, reason): CloudKeyError| CloudsError::Key {
            file: file.clone(),
            cloud: cloud.to_owned(),
            key,
            why: reason,
        };
        let ResolvedCloud { keystone, cacert, identity } = entry.resolve(password).map_err(bad)?;
        let credentials = match identity {
            CloudIdentity::Login(credentials) => credentials,
            CloudIdentity::Token(token) => return Ok(TenantLogin::Token(token)),
        };
        let ca = self.ca_certificate(&keystone, cacert.as_deref())?;
        let (region, interface) = (None, CloudInterface::Public);
        Ok(TenantLogin::Keystone(Settings { keystone, ca, region, interface, credentials }))
    }

    /// Returns the CA for Keystone's certificate: `cacert` if set, otherwise the system CA bundle.
    fn ca_certificate(&self, keystone: &str, cacert: Option<&str>) -> Result<Option<String>, CloudsError> {
        let path = match (cacert, &self.home) {
            (Some(path), Some(home)) => {
                Some(path.strip_prefix("~/").map_or(path.into(), |rest| home.join(rest)))
            }
            (Some(path), None) => Some(path.into()),
            (None, _) if keystone.starts_with("https:") => {
                CA_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists())
            }
            (None, _) => None,
        };
        path.map(|path| files::read_text(&path).map_err(CloudsError::File)).transpose()
    }
}

fn readable(files: &[PathBuf]) -> Option<&PathBuf> {
    files.iter().find(|file| nix::unistd::access(file.as_path(), nix::unistd::AccessFlags::R_OK).is_ok())
}

/// Prompts for the password, which the clouds.yaml from Horizon does not contain.
fn prompt(cloud: &str) -> Result<Secret, CloudKeyError> {
    let missing = |reason: &str| {
        key_error("auth.password", format!("{reason}; put it in secure.yaml or set OS_PASSWORD"))
    };
    if !std::io::stdin().is_terminal() {
        return Err(missing("it is missing"));
    }
    let typed = rpassword::prompt_password(format!("Password for {cloud}: "));
    typed.map(Secret::new).map_err(|error| missing(&format!("cannot read it from the terminal: {error}")))
}

fn no_cloud(file: &Path, name: &str, entries: &BTreeMap<String, CloudEntry>) -> CloudsError {
    let names = || entries.keys().map(String::as_str);
    let suggestion = match document::nearest(name, names()) {
        Some(near) => format!("; did you mean `{near}`?"),
        None => format!("; available: {}", names().collect::<Vec<_>>().join(", ")),
    };
    CloudsError::NoCloud { file: file.to_owned(), name: name.to_owned(), meant: suggestion }
}

fn read(file: &Path) -> Result<BTreeMap<String, CloudEntry>, CloudsError> {
    let text = Zeroizing::new(files::read_text_of(file, FILE_BYTES_MAX).map_err(CloudsError::File)?);
    parse(&text).map_err(|line| CloudsError::Yaml { file: file.to_owned(), line })
}

/// # Errors
/// Returns the line number of the first error.
fn parse(text: &str) -> Result<BTreeMap<String, CloudEntry>, u64> {
    let read = serde_saphyr::from_str::<CloudsFile>(text);
    read.map(|document| document.clouds)
        .map_err(|error| error.location().map_or(1, |location| location.line()))
}

#[derive(Deserialize)]
struct CloudsFile {
    #[serde(default)]
    clouds: BTreeMap<String, CloudEntry>,
}

/// A value from the file. Any value may be a secret.
type Secret = Zeroizing<String>;

/// One cloud's entry: its credentials and TLS settings, and the names of all other keys.
#[derive(Default)]
struct CloudEntry {
    auth: BTreeMap<String, Secret>,
    settings: BTreeMap<String, Secret>,
    others: BTreeSet<String>,
}

/// The keys outside `auth` whose values are used.
const SETTINGS: [&str; 5] = ["auth_type", "cacert", "verify", "insecure", "identity_api_version"];

impl<'de> Deserialize<'de> for CloudEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CloudEntry, D::Error> {
        struct CloudEntryVisitor;
        impl<'de> Visitor<'de> for CloudEntryVisitor {
            type Value = CloudEntry;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a cloud")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<CloudEntry, M::Error> {
                let mut entry = CloudEntry::default();
                while let Some(key) = map.next_key::<String>()? {
                    let key = normalize_key(&key);
                    if key == "auth" {
                        let auth = map.next_value::<Option<BTreeMap<String, Option<String>>>>()?;
                        let set = auth.unwrap_or_default().into_iter();
                        entry.auth = set
                            .filter_map(|(key, value)| Some((normalize_key(&key), value?.into())))
                            .collect();
                    } else if SETTINGS.contains(&key.as_str()) {
                        let value = map.next_value::<Option<String>>()?;
                        entry.settings.extend(value.map(|value| (key, value.into())));
                    } else {
                        map.next_value::<IgnoredAny>()?;
                        entry.others.insert(key);
                    }
                }
                Ok(entry)
            }
        }
        deserializer.deserialize_map(CloudEntryVisitor)
    }
}

/// The OpenStack clients accept `auth-url` for `auth_url`.
fn normalize_key(key: &str) -> String {
    key.replace('-', "_")
}

struct ResolvedCloud {
    keystone: String,
    cacert: Option<String>,
    identity: CloudIdentity,
}

enum CloudIdentity {
    Login(Credentials),
    Token(Secret),
}

/// A key, and what is wrong with it.
type CloudKeyError = (String, String);

fn key_error(key: &str, reason: impl Into<String>) -> CloudKeyError {
    (key.to_owned(), reason.into())
}

impl CloudEntry {
    /// Values from `secure.yaml` take precedence.
    fn merge(&mut self, secure: CloudEntry) {
        self.auth.extend(secure.auth);
        self.settings.extend(secure.settings);
        self.others.extend(secure.others);
    }

    fn resolve(
        self,
        password: impl FnOnce() -> Result<Secret, CloudKeyError>,
    ) -> Result<ResolvedCloud, CloudKeyError> {
        let setting = |key: &str| self.settings.get(key).map(|value| value.to_ascii_lowercase());
        if setting("verify").is_some_and(|value| ["false", "no", "off", "n", "0"].contains(&value.as_str())) {
            return Err(key_error("verify", NOT_UNVERIFIED));
        }
        if setting("insecure").is_some_and(|value| ["true", "yes", "on", "y", "1"].contains(&value.as_str()))
        {
            return Err(key_error("insecure", NOT_UNVERIFIED));
        }
        if setting("identity_api_version").is_some_and(|version| !version.starts_with('3')) {
            return Err(key_error("identity_api_version", "only Keystone API version 3 is supported"));
        }
        self.others.iter().try_for_each(|key| check_extra_key(key))?;
        let kind = setting("auth_type");
        let kind = kind.as_deref().unwrap_or(match self.auth.contains_key("token") {
            true => "token",
            false => "password",
        });
        let mut auth = AuthKeys(self.auth);
        let keystone = auth.require("auth_url")?.to_string();
        let identity = match kind {
            "password" | "v3password" => {
                let user = auth.user()?;
                let scope = auth.project().ok_or_else(|| key_error("auth.project_name", NO_PROJECT))?;
                let password = auth.take("password").map_or_else(password, Ok)?;
                CloudIdentity::Login(Credentials::Password {
                    user,
                    password,
                    scope: TokenScope::Project(scope),
                })
            }
            "v3applicationcredential" => {
                let id = auth.require("application_credential_id")?.to_string();
                let secret = auth.require("application_credential_secret")?;
                CloudIdentity::Login(Credentials::Application { id, secret })
            }
            "token" | "v3token" => {
                let token = auth.require("token")?;
                match auth.project() {
                    Some(project) => CloudIdentity::Login(Credentials::Token {
                        token,
                        scope: TokenScope::Project(project),
                    }),
                    None => CloudIdentity::Token(token),
                }
            }
            _ => {
                return Err(key_error(
                    "auth_type",
                    "only password, v3applicationcredential and token are supported",
                ));
            }
        };
        auth.finish(kind)?;
        let cacert = self.settings.get("cacert").map(|path| path.to_string());
        Ok(ResolvedCloud { keystone, cacert, identity })
    }
}

const NOT_UNVERIFIED: &str = "TLS verification cannot be turned off, because the password and token could be intercepted; set `cacert` \
                              to the CA that signed the server's certificate";
const NO_PROJECT: &str = "it is missing; a tenant login needs a project";

/// Rejects keys outside `auth` that would change the identity or the login endpoint but are unsupported there. All other keys configure
/// services that `hactl` does not use.
fn check_extra_key(key: &str) -> Result<(), CloudKeyError> {
    let identity =
        ["application_credential_", "default_domain_", "domain_", "project_", "tenant_", "user_", "trust_"];
    if identity.iter().any(|prefix| key.starts_with(prefix))
        || ["auth_token", "auth_url", "passcode", "password", "system_scope", "token", "username"]
            .contains(&key)
    {
        return Err(key_error(key, "move it under `auth`"));
    }
    match key {
        "profile" | "cloud" => {
            Err(key_error(key, "vendor profiles are not supported; set `auth_url` and `cacert` directly"))
        }
        "auth_methods" => Err(key_error(key, "multi-factor login is not supported")),
        "cert" | "key" => Err(key_error(key, "client certificates for Keystone are not supported")),
        _ => Ok(()),
    }
}

/// Key prefixes (before `_id` or `_name`) that set the domain of both the user and the project.
const SHARED_DOMAINS: [&str; 2] = ["domain", "default_domain"];

/// The keys of `auth` that have not been consumed yet.
struct AuthKeys(BTreeMap<String, Secret>);

impl AuthKeys {
    fn take(&mut self, key: &str) -> Option<Secret> {
        self.0.remove(key)
    }

    fn require(&mut self, key: &str) -> Result<Secret, CloudKeyError> {
        self.take(key).ok_or_else(|| key_error(&format!("auth.{key}"), "it is missing"))
    }

    fn user(&mut self) -> Result<Reference, CloudKeyError> {
        let domain = self.domain("user_domain");
        match self.either("user_id", "username") {
            Some(IdOrName::Id(id)) => Ok(Reference::Id(id)),
            Some(IdOrName::Name(name)) => Ok(Reference::Name { name, domain }),
            None => Err(key_error("auth.username", "it is missing")),
        }
    }

    fn project(&mut self) -> Option<Reference> {
        let domain = self.domain("project_domain");
        // Consume the shared domain keys. This is safe, because the user's domain has already been read from them.
        for shared in SHARED_DOMAINS {
            self.either(&format!("{shared}_id"), &format!("{shared}_name"));
        }
        Some(match self.either("project_id", "project_name")? {
            IdOrName::Id(id) => Reference::Id(id),
            IdOrName::Name(name) => Reference::Name { name, domain },
        })
    }

    fn domain(&mut self, kind: &str) -> Domain {
        let own = self.either(&format!("{kind}_id"), &format!("{kind}_name"));
        let get = |key: String| self.0.get(&key).map(|value| value.to_string());
        let shared = |kind| {
            get(format!("{kind}_id"))
                .map(IdOrName::Id)
                .or_else(|| get(format!("{kind}_name")).map(IdOrName::Name))
        };
        match own.or_else(|| SHARED_DOMAINS.into_iter().find_map(shared)) {
            Some(IdOrName::Id(id)) => Domain::Id(id),
            Some(IdOrName::Name(name)) => Domain::Name(name),
            None => Domain::Id(DOMAIN.to_owned()),
        }
    }

    /// Consumes the keys `id` and `name`. If both are set, as Horizon writes them, the id wins (as in keystoneauth1/identity/v3/base.py).
    fn either(&mut self, id: &str, name: &str) -> Option<IdOrName> {
        let name = self.take(name).map(|name| IdOrName::Name(name.to_string()));
        self.take(id).map(|id| IdOrName::Id(id.to_string())).or(name)
    }

    /// Fails if any key was not consumed.
    fn finish(self, kind: &str) -> Result<(), CloudKeyError> {
        match self.0.into_keys().next() {
            Some(key) => Err(key_error(
                &format!("auth.{key}"),
                format!("not supported with auth_type {kind}; remove it"),
            )),
            None => Ok(()),
        }
    }
}

enum IdOrName {
    Id(String),
    Name(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ALL: &str = "
clouds:
  pass:
    region_name: RegionOne
    identity_api_version: 3
    compute_api_version: '2.1'
    networks: [{ name: x }]
    cacert: /etc/ssl/mine.pem
    auth: &base
      auth_url: https://cloud:5000/v3
      username: eve
      password: 0123
      project_name: shop
      user_domain_name: Users
  ids: { auth: { auth-url: http://c/v3, user_id: u1, password: yes, project_id: p1, user_domain_id: ~ } }
  domains: { auth: { auth_url: http://c, username: eve, password: x, project_name: p, default_domain_name: D } }
  app:
    auth_type: v3applicationcredential
    auth: { auth_url: http://c, application_credential_id: a1, application_credential_secret: geheim }
  token: { auth_type: token, auth: { auth_url: http://c, token: geheim } }
  scoped: { auth_type: v3token, auth: { auth_url: http://c, token: geheim, project_name: p, project_domain_id: d } }
  bare: { auth: { auth_url: http://c, username: eve, password: geheim } }
  open: { verify: false, auth: { auth_url: http://c } }
  lax: { insecure: True, auth: { auth_url: http://c } }
  old: { identity_api_version: 2.0, auth: { auth_url: http://c } }
  vendor: { profile: rackspace, auth: { username: eve } }
  above: { username: eve, auth: { auth_url: http://c } }
  sso: { auth_type: v3oidcpassword, auth: { auth_url: http://c } }
  trust: { auth: { auth_url: http://c, username: eve, password: geheim, project_name: p, trust_id: t } }
  both: { auth: { auth_url: http://c, username: eve, user_id: u, password: geheim, project_name: p, domain_name: D } }
  mixed: { auth_type: v3applicationcredential, auth: { auth_url: http://c, application_credential_id: a, application_credential_secret: geheim, project_id: p } }
";

    fn resolve_cloud(name: &str) -> Result<String, String> {
        let entry = parse(ALL).unwrap().remove(name).unwrap();
        let describe = |it: ResolvedCloud| match it.identity {
            CloudIdentity::Login(credentials) => format!("{} {credentials:?}", it.keystone),
            CloudIdentity::Token(token) => format!("shown {}", *token),
        };
        entry
            .resolve(|| Err(key_error("auth.password", "it is missing")))
            .map(describe)
            .map_err(|(key, reason)| format!("{key}: {reason}"))
    }

    #[test]
    fn every_way_to_enter_is_read() {
        for (name, expected) in [
            (
                "pass",
                "https://cloud:5000/v3 Password(Name { name: \"eve\", domain: Name(\"Users\") }, Project(Name { name: \"shop\", domain: Id(\"default\") }))",
            ),
            ("ids", "http://c/v3 Password(Id(\"u1\"), Project(Id(\"p1\")))"),
            (
                "domains",
                "http://c Password(Name { name: \"eve\", domain: Name(\"D\") }, Project(Name { name: \"p\", domain: Name(\"D\") }))",
            ),
            ("both", "http://c Password(Id(\"u\"), Project(Name { name: \"p\", domain: Name(\"D\") }))"),
            ("app", "http://c Application(a1)"),
            ("token", "shown geheim"),
            ("scoped", "http://c Token(Project(Name { name: \"p\", domain: Id(\"d\") }))"),
        ] {
            assert_eq!(resolve_cloud(name).as_deref(), Ok(expected), "{name}");
        }
    }

    #[test]
    fn what_looks_like_a_number_or_a_truth_is_the_text_that_was_written() {
        let mut read = parse(ALL).unwrap();
        for (name, password) in [("pass", "0123"), ("ids", "yes")] {
            assert_eq!(read.remove(name).unwrap().auth["password"].as_str(), password);
        }
    }

    #[test]
    fn what_would_change_who_one_is_and_is_not_understood_is_named() {
        for (name, key) in [
            ("bare", "auth.project_name: it is missing"),
            ("open", "verify: TLS verification cannot be turned off"),
            ("lax", "insecure: TLS verification cannot be turned off"),
            ("old", "identity_api_version: "),
            ("vendor", "profile: "),
            ("above", "username: move it under `auth`"),
            ("sso", "auth_type: only password, "),
            ("trust", "auth.trust_id: not supported"),
            ("mixed", "auth.project_id: not supported with auth_type v3applicationcredential"),
        ] {
            let message = resolve_cloud(name).unwrap_err();
            assert!(message.starts_with(key) && !message.contains("geheim"), "{name}: {message}");
        }
    }

    /// Returns a locator that searches only under `dir`, with every environment variable set.
    fn locator(dir: &Path) -> CloudsLocator {
        let mut places = CloudsLocator::of(|name| {
            let path = match name {
                "OS_PASSWORD" => return Some("from the environment".into()),
                "HOME" => "home",
                "XDG_CONFIG_HOME" => "xdg",
                "XDG_CONFIG_DIRS" => "site",
                "OS_CLIENT_CONFIG_FILE" => "named/mine",
                "OS_CLIENT_SECURE_FILE" => "vault/mine",
                _ => return None,
            };
            Some(dir.join(path).into())
        });
        assert_eq!(places.files[1], Path::new("clouds.yaml"));
        assert_eq!(places.files.last().unwrap(), Path::new("/etc/openstack/clouds.json"));
        places.files.retain(|file| file.starts_with(dir));
        places.secure_files.retain(|file| file.starts_with(dir));
        places
    }

    fn write(file: &Path, text: &str) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }

    #[test]
    fn files_are_found_in_the_order_of_openstacksdk() {
        let dir = tempfile::tempdir().unwrap();
        let places = locator(dir.path());
        let nowhere = places.login("c").unwrap_err().to_string();
        assert!(nowhere.starts_with("no clouds.yaml found; looked for "), "{nowhere}");
        // Each file overrides all earlier ones.
        for file in [
            "site/openstack/clouds.json",
            "home/.config/openstack/clouds.yml",
            "home/.config/openstack/clouds.yaml",
            "xdg/openstack/clouds.yaml",
            "named/mine",
            "site/openstack/secure.yml",
            "home/.config/openstack/secure.yaml",
            "named/secure.yaml",
            "vault/mine",
        ] {
            let text = serde_json::json!({ "clouds": { "c": { "auth": { "auth_url": "http://c", "token": file } } } });
            write(&dir.path().join(file), &text.to_string());
            assert!(
                matches!(places.login("c").unwrap(), TenantLogin::Token(token) if *token == file),
                "{file}"
            );
        }
        let unknown = places.login("d").unwrap_err().to_string();
        assert!(unknown.ends_with("there is no cloud \"d\"; did you mean `c`?"), "{unknown}");
    }

    /// The test file has the keys of Horizon's api_access/clouds.yaml.template.
    #[test]
    fn the_file_that_horizon_offers_works_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let auth = "auth_url: http://c, username: eve, project_id: p1, project_name: shop, user_domain_name: Default";
        let text =
            format!("clouds: {{ c: {{ auth: {{ {auth} }}, regions: [one, two], interface: public }} }}");
        write(&dir.path().join("named/mine"), &text);
        let password = || match locator(dir.path()).login("c").unwrap() {
            TenantLogin::Keystone(Settings {
                credentials: Credentials::Password { password, scope, .. },
                ..
            }) => {
                assert_eq!(format!("{scope:?}"), "Project(Id(\"p1\"))");
                password.to_string()
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(password(), "from the environment");
        write(&dir.path().join("vault/mine"), "clouds: { c: { auth: { password: filed } } }");
        assert_eq!(password(), "filed");
    }

    #[test]
    fn a_mistake_is_told_by_its_line_and_shows_nothing() {
        for text in
            ["clouds:\n  c:\n    auth: { password: geheim\n", "clouds:\n  c:\n    auth: [geheim]\n", "geheim"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("clouds.yaml");
        std::fs::write(&file, "clouds:\n  c:\n    auth: [geheim]\n").unwrap();
        let message = format!("{:?} {0}", read(&file).err().unwrap());
        assert!(message.contains("line 3") && !message.contains("geheim"), "{message}");
        std::fs::write(&file, " ".repeat(usize::try_from(FILE_BYTES_MAX).unwrap() + 1)).unwrap();
        assert!(matches!(read(&file), Err(CloudsError::File(FileError::TooLarge { .. }))));
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "\\PC{0,200}", deep in 0usize..3000) {
            let nested = format!("clouds: {}{}", "[".repeat(deep), "]".repeat(deep));
            let mapped = format!("clouds: {{ c: {{ auth: {{ a: {text} }}, {text} }} }}");
            let lines = format!("clouds:\n  c:\n    auth:\n      {text}\n");
            for text in [text, nested, mapped, lines] {
                if let Ok(entries) = parse(&text) {
                    entries.into_values().for_each(|entry| drop(entry.resolve(|| Err(key_error("auth.password", "it is missing")))));
                }
            }
        }
    }
}
