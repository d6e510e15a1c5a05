//! Finds which module of a crate imports which other one. A method call needs no import, so it is not seen.

use crate::source::{code_of, is_part, is_test_file};
use std::collections::BTreeMap;

/// One import. Modules are named by their file, without the extension: `detect/watch`.
pub(crate) struct Edge<'a> {
    pub(crate) from: &'a str,
    pub(crate) to: &'a str,
    /// File, line and imported path, for the message.
    pub(crate) place: String,
}

/// The imports between the modules of one `src` folder, without tests. `files` have their paths from that folder.
pub(crate) fn edges<'a>(folder: &str, files: &[(&'a str, &str)]) -> Vec<Edge<'a>> {
    let files = files.iter().filter(|(path, _)| path.ends_with(".rs") && !is_test_file(path));
    let (root, files): (Vec<_>, Vec<_>) = files
        .filter(|(path, _)| !path.starts_with("bin/"))
        .map(|(path, text)| (*path, code_of(text).0))
        .partition(|(path, _)| ["lib.rs", "main.rs"].contains(path));
    let library = Crate {
        modules: files.iter().map(|(path, code)| (module(path), code.as_str())).collect(),
        exports: root.iter().flat_map(|(_, code)| code.split("use ").skip(1)).flat_map(tree).collect(),
    };
    let mut edges = vec![];
    for (path, code) in &files {
        let from = module(path);
        let starts = code.match_indices("crate::").chain(code.match_indices("super::")).map(|(at, _)| at);
        for at in starts.filter(|at| !code[..*at].ends_with(|c| is_part(c) || c == ':')) {
            let line = code[..at].matches('\n').count() + 1;
            for import in tree(&code[at..]) {
                let place = format!("{folder}/{path}:{line} imports {}", import.path);
                let origins = library.origins(&absolute(from, &import.path));
                edges.extend(origins.into_iter().map(|to| Edge { from, to, place: place.clone() }));
            }
        }
    }
    edges
}

pub(crate) fn module(path: &str) -> &str {
    path.trim_end_matches(".rs").trim_end_matches("/mod")
}

/// True if `module` is `folder` or lies below it.
pub(crate) fn is_within(module: &str, folder: &str) -> bool {
    module.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A path that begins with `crate` or `super`, as a path of folders from the root.
fn absolute(from: &str, path: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    for part in path.split("::") {
        match part {
            "crate" => parts.clear(),
            "super" => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

struct Crate<'a, 'code> {
    modules: BTreeMap<&'a str, &'code str>,
    /// What the root re-exports from its modules.
    exports: Vec<Import>,
}

impl<'a> Crate<'a, '_> {
    /// The innermost module on a path.
    fn containing(&self, path: &str) -> Option<&'a str> {
        self.modules.keys().rfind(|module| is_within(path, module)).copied()
    }

    /// The modules that an import comes from: the one on its path, or those from which the root re-exports it.
    fn origins(&self, path: &str) -> Vec<&'a str> {
        if let Some(module) = self.containing(path) {
            return vec![module];
        }
        let name = path.split('/').next().unwrap_or_default();
        let origin = |export: &Import| {
            let module = self.containing(&export.path.replace("::", "/"))?;
            let is_defined =
                || self.modules.iter().any(|(it, code)| is_within(it, module) && defines(code, name));
            (name == "*" || export.name == name || export.name == "*" && is_defined()).then_some(module)
        };
        self.exports.iter().filter_map(origin).collect()
    }
}

/// True if the code declares a public item of this name, or gives the name to a macro, which then does.
fn defines(code: &str, name: &str) -> bool {
    let keywords = ["", "pub", "crate", "const", "static", "fn", "struct", "enum", "type", "trait"];
    code.match_indices(name).any(|(at, _)| {
        let line = code[..at].trim_end().rsplit('\n').next().unwrap_or_default();
        let mut before = line.split(|c| !is_part(c));
        let declared = line.starts_with("pub") && before.all(|word| keywords.contains(&word));
        let given = line.strip_suffix("!(").is_some_and(|line| line.chars().all(is_part));
        (declared || given) && !code[at + name.len()..].starts_with(is_part)
    })
}

/// One leaf of a `use` tree: `a::{b as c, d::*}` has `a::b`, whose name is `c`, and `a::d::*`.
struct Import {
    path: String,
    name: String,
}

/// The leaves of the tree, or the path, with which a text begins.
fn tree(text: &str) -> Vec<Import> {
    let (mut found, mut leaf, mut branches) = (vec![], String::new(), vec![]);
    for c in text.chars() {
        // Behind a whole name a brace opens a block of code, and a blank may lead to an alias.
        let is_open = leaf.is_empty() || leaf.ends_with(':');
        match c {
            '{' if is_open => branches.push(leaf.clone()),
            _ if is_open && c.is_whitespace() => {}
            _ if is_part(c) || c == ':' || c == '*' || c.is_whitespace() => leaf.push(c),
            _ => {
                found.extend(import(&leaf));
                let ended = if c == '}' { branches.pop() } else { None };
                match branches.last() {
                    // Nothing stands between the end of a branch and the next comma.
                    Some(_) if ended.is_some() => leaf.clear(),
                    Some(branch) => leaf.clone_from(branch),
                    None => return found,
                }
            }
        }
    }
    found.extend(import(&leaf));
    found
}

fn import(leaf: &str) -> Option<Import> {
    let mut words = leaf.split_whitespace();
    let path = words.next().filter(|path| !path.ends_with(':'))?.to_owned();
    let alias = words.next().filter(|word| *word == "as").and_then(|_| words.next());
    let name = alias.or(path.rsplit("::").next())?.to_owned();
    Some(Import { path, name })
}
