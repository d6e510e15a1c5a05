//! The context file of `hactl`: the addresses and credentials of one cluster, or of several named ones.
//!
//! This module never reads a key or a token, and changes nothing in the file but `current`.

use ha_api::base::{document, files};
use ha_api::client::context::Context;
use ha_api::client::{ClientError, dir_of};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContextFile {
    path: PathBuf,
    text: String,
    contexts: Contexts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Contexts {
    /// A single cluster, as written by `ha-supervisord init`.
    One(Box<Context>),
    /// Several named clusters, and the default one.
    Named { current: Option<toml::Spanned<String>>, named: BTreeMap<String, Context> },
}

/// The format of a file with several clusters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NamedDocument {
    current: Option<toml::Spanned<String>>,
    #[serde(default)]
    context: BTreeMap<String, Context>,
}

/// A context for display. It contains file paths, never file contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContextDetail {
    /// Its name; absent if the file describes one cluster.
    pub name: Option<String>,
    /// Whether this is the default context.
    pub current: bool,
    pub file: PathBuf,
    /// The members' addresses, with any password hidden.
    pub endpoints: Vec<String>,
    pub ca: PathBuf,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
}

impl ContextFile {
    /// Reads a file in either format.
    ///
    /// # Errors
    /// [`ClientError`] with the line of the first error.
    pub(crate) fn load(path: &Path) -> Result<ContextFile, ClientError> {
        if matches!(path.try_exists(), Ok(false)) {
            let message = format!(
                "no cluster configured: {} does not exist; set HACTL_CONFIG or --context",
                path.display()
            );
            return Err(ClientError::Context(message));
        }
        let text = files::read_text(path).map_err(ClientError::File)?;
        ContextFile::read(path, text)
    }

    fn read(path: &Path, text: String) -> Result<ContextFile, ClientError> {
        let file = path.display().to_string();
        let has_names = text
            .parse::<toml::Table>()
            .is_ok_and(|table| table.contains_key("context") || table.contains_key("current"));
        let contexts = match has_names {
            true => document::read(&file, &text)
                .map(|read: NamedDocument| Contexts::Named { current: read.current, named: read.context }),
            false => document::read(&file, &text).map(|one| Contexts::One(Box::new(one))),
        };
        let contexts = contexts.map_err(ClientError::Document)?;
        Ok(ContextFile { path: path.to_owned(), text, contexts })
    }

    /// Returns the named context, or the default one if `name` is `None`.
    ///
    /// # Errors
    /// [`ClientError::Context`], with a suggestion for a misspelled name.
    pub(crate) fn pick(&self, name: Option<&str>) -> Result<&Context, ClientError> {
        let file = self.path.display();
        let (current, named) = match (&self.contexts, name) {
            (Contexts::One(context), None) => return Ok(context),
            (Contexts::One(_), Some(name)) => {
                let message = format!(
                    "cannot select context {name:?}: {file} has no named contexts; omit the name, or add \
                     [context.NAME] tables"
                );
                return Err(ClientError::Context(message));
            }
            (Contexts::Named { named, .. }, Some(name)) => return self.named(named, name),
            (Contexts::Named { current, named }, None) => (current, named),
        };
        match (current, named.len()) {
            (Some(current), _) => self.named(named, current.get_ref()),
            (None, 1) => named.values().next().ok_or_else(|| self.none()),
            (None, 0) => Err(self.none()),
            (None, _) => {
                let names = names(named);
                let message = format!("{file} has no current context; choose one with --cluster: {names}");
                Err(ClientError::Context(message))
            }
        }
    }

    fn named<'a>(
        &self,
        named: &'a BTreeMap<String, Context>,
        name: &str,
    ) -> Result<&'a Context, ClientError> {
        named.get(name).ok_or_else(|| {
            let suggestion = match document::nearest(name, named.keys().map(String::as_str)) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("available: {}", names(named)),
            };
            ClientError::Context(format!(
                "{}: there is no context {name:?}; {suggestion}",
                self.path.display()
            ))
        })
    }

    fn none(&self) -> ClientError {
        ClientError::Context(format!("{} has no contexts; add a [context.NAME] table", self.path.display()))
    }

    pub(crate) fn list(&self) -> Vec<ContextDetail> {
        match &self.contexts {
            Contexts::One(context) => vec![self.detail(None, true, context)],
            Contexts::Named { current, named } => named
                .iter()
                .map(|(name, context)| {
                    let is_current = match current {
                        Some(current) => current.get_ref() == name,
                        None => named.len() == 1,
                    };
                    self.detail(Some(name), is_current, context)
                })
                .collect(),
        }
    }

    pub(crate) fn show(&self, name: Option<&str>) -> Result<ContextDetail, ClientError> {
        let picked = self.pick(name)?;
        let mut all = self.list().into_iter();
        let found = match name {
            Some(_) => all.find(|detail| detail.name.as_deref() == name),
            None => all.find(|detail| detail.current),
        };
        Ok(found.unwrap_or_else(|| self.detail(name, false, picked)))
    }

    fn detail(&self, name: Option<&str>, current: bool, context: &Context) -> ContextDetail {
        let dir = dir_of(&self.path);
        let at = |path: &Option<PathBuf>| path.as_ref().map(|path| dir.join(path));
        ContextDetail {
            name: name.map(str::to_owned),
            current,
            file: self.path.clone(),
            endpoints: context.endpoints.iter().map(|endpoint| without_password(endpoint)).collect(),
            ca: dir.join(&context.ca),
            cert: at(&context.cert),
            key: at(&context.key),
            token_file: at(&context.token_file),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Sets the default context. The rest of the file, including comments, is preserved.
    ///
    /// # Errors
    /// [`ClientError`]; the file is left unchanged.
    pub(crate) fn use_context(&self, name: &str) -> Result<(), ClientError> {
        self.pick(Some(name))?;
        let text = self.with_current(name)?;
        files::rewrite(&self.path, text.as_bytes()).map_err(ClientError::File)
    }

    fn with_current(&self, name: &str) -> Result<String, ClientError> {
        let value = toml::Value::String(name.to_owned()).to_string();
        let mut text = self.text.clone();
        match &self.contexts {
            Contexts::Named { current: Some(current), .. } => text.replace_range(current.span(), &value),
            // Top-level keys must come before the first table.
            Contexts::Named { current: None, .. } | Contexts::One(_) => {
                text.insert_str(0, &format!("current = {value}\n"));
            }
        }
        let changed = ContextFile::read(&self.path, text)?;
        match changed.pick(None)? == self.pick(Some(name))? {
            true => Ok(changed.text),
            false => Err(ClientError::Context(format!(
                "cannot update {}; set `current` in an editor",
                self.path.display()
            ))),
        }
    }
}

fn names(named: &BTreeMap<String, Context>) -> String {
    named.keys().cloned().collect::<Vec<_>>().join(", ")
}

/// Hides the password in a URL, should it contain one.
fn without_password(endpoint: &str) -> String {
    match Url::parse(endpoint) {
        Ok(mut url) if url.password().is_some() => match url.set_password(Some("hidden")) {
            Ok(()) => url.to_string(),
            Err(()) => "hidden".to_owned(),
        },
        Ok(_) => endpoint.to_owned(),
        // Do not show an invalid URL: it may be a misplaced secret.
        Err(_) => "not an address".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const TWO: &str = "# Mine.\ncurrent = 'prod' # careful\n\n[context.prod]\nendpoints = [\"https://10.0.0.1:7201\"]\n\
                       ca = \"prod/ca.crt\"\ncert = \"prod/me.crt\"\nkey = \"prod/me.key\"\n\n[context.lab]\n\
                       endpoints = [\"https://ha:geheim@lab:7201\"]\nca = \"/lab/ca.crt\"\ntoken_file = \"lab.token\"\n";

    fn read(text: &str) -> Result<ContextFile, String> {
        ContextFile::read(Path::new("/etc/ha/hactl.toml"), text.to_owned())
            .map_err(|error| policies::causes(&error))
    }

    fn picked(text: &str, name: Option<&str>) -> Result<String, String> {
        let file = read(text)?;
        let context = file.pick(name).map_err(|error| error.to_string())?;
        Ok(context.endpoints.join(" "))
    }

    #[test]
    fn the_current_context_is_meant_unless_another_is_named() {
        assert_eq!(picked(TWO, None).unwrap(), "https://10.0.0.1:7201");
        assert_eq!(picked(TWO, Some("prod")).unwrap(), "https://10.0.0.1:7201");
        assert_eq!(picked(TWO, Some("lab")).unwrap(), "https://ha:geheim@lab:7201");
    }

    #[test]
    fn an_unknown_name_names_the_one_that_was_meant() {
        let file = "/etc/ha/hactl.toml";
        let error_of = |text, name| picked(text, name).unwrap_err();
        assert_eq!(
            error_of(TWO, Some("prd")),
            format!("{file}: there is no context \"prd\"; did you mean `prod`?")
        );
        assert_eq!(
            error_of(TWO, Some("x")),
            format!("{file}: there is no context \"x\"; available: lab, prod")
        );
        let lost = TWO.replace("'prod'", "'prodd'");
        assert!(error_of(&lost, None).ends_with("did you mean `prod`?"));
        let silent = TWO.replace("current = 'prod' # careful\n", "");
        assert!(error_of(&silent, None).ends_with("choose one with --cluster: lab, prod"));
        assert!(error_of("current = \"a\"\n", None).ends_with("there is no context \"a\"; available: "));
        let typo = TWO.replace("token_file", "token_fiel");
        assert!(error_of(&typo, None).ends_with("did you mean `token_file`?"), "{}", error_of(&typo, None));
    }

    #[test]
    fn a_file_of_one_cluster_is_what_it_always_was() {
        let one = "endpoints = [\"https://10.0.0.1:7201\"]\nca = \"ca.crt\"\n";
        assert_eq!(picked(one, None).unwrap(), "https://10.0.0.1:7201");
        assert!(picked(one, Some("prod")).unwrap_err().contains("has no named contexts"));
        let only = format!("[context.only]\n{one}");
        assert_eq!(picked(&only, None).unwrap(), "https://10.0.0.1:7201", "there is no other");
        assert!(read(&only).unwrap().list()[0].current);
        let listed = read(one).unwrap().list();
        assert_eq!((listed[0].name.as_deref(), listed[0].ca.as_path()), (None, Path::new("/etc/ha/ca.crt")));
    }

    #[test]
    fn what_is_shown_holds_no_secret() {
        let shown = read(TWO).unwrap().show(Some("lab")).unwrap();
        assert_eq!(shown.endpoints, ["https://ha:hidden@lab:7201/"]);
        assert_eq!(shown.token_file.as_deref(), Some(Path::new("/etc/ha/lab.token")));
        assert!(!shown.current);
        let misplaced = TWO.replace("https://ha:geheim@lab:7201", "hat_geheim");
        assert_eq!(read(&misplaced).unwrap().show(Some("lab")).unwrap().endpoints, ["not an address"]);
    }

    #[test]
    fn the_choice_changes_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("hactl.toml"), dir.path().join("link.toml"));
        std::os::unix::fs::symlink(&path, &link).unwrap();
        for (before, after) in [
            (TWO.to_owned(), TWO.replace("'prod'", "\"lab\"")),
            (TWO.replace("current = 'prod' # careful\n", ""), {
                format!("current = \"lab\"\n{}", TWO.replace("current = 'prod' # careful\n", ""))
            }),
        ] {
            std::fs::write(&path, before).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
            ContextFile::load(&link).unwrap().use_context("lab").unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), after);
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
            assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
            let error = ContextFile::load(&path).unwrap().use_context("lba").unwrap_err();
            assert!(error.to_string().ends_with("did you mean `lab`?"));
            assert_eq!(std::fs::read_to_string(&path).unwrap(), after);
        }
    }
}
