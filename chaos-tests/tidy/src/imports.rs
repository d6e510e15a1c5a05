//! Finds which module of a crate imports which other one. A method call needs no import, so it is not seen.

use crate::source::{before_tests, is, is_test_file, tokens, visit_levels};
use proc_macro2::{Delimiter, TokenTree};
use std::collections::{BTreeMap, BTreeSet};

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
        .map(|(path, text)| (*path, tokens(before_tests(text))))
        .partition(|(path, _)| ["lib.rs", "main.rs"].contains(path));
    let library = Crate {
        modules: files.iter().map(|(path, code)| (module(path), public_names(code))).collect(),
        exports: root.iter().flat_map(|(_, code)| exports(code)).collect(),
    };

    let mut edges = vec![];
    for (path, code) in &files {
        let from = module(path);
        for (line, import) in own_imports(code) {
            let place = format!("{folder}/{path}:{line} imports {}", import.path);
            let origins = library.origins(&absolute(from, &import.path));
            edges.extend(origins.into_iter().map(|to| Edge { from, to, place: place.clone() }));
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

struct Crate<'a> {
    /// With the public names that each declares.
    modules: BTreeMap<&'a str, BTreeSet<String>>,
    /// What the root re-exports from its modules.
    exports: Vec<Import>,
}

impl<'a> Crate<'a> {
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
                || self.modules.iter().any(|(it, names)| is_within(it, module) && names.contains(name));
            (name == "*" || export.name == name || export.name == "*" && is_defined()).then_some(module)
        };
        self.exports.iter().filter_map(origin).collect()
    }
}

/// The names that a file declares as public, or gives to a macro, which then does.
fn public_names(code: &[TokenTree]) -> BTreeSet<String> {
    const KEYWORDS: [&str; 7] = ["const", "static", "fn", "struct", "enum", "type", "trait"];
    let is_keyword = |token: &TokenTree| KEYWORDS.iter().any(|keyword| is(token, keyword));
    let is_name = |token: &&TokenTree| matches!(token, TokenTree::Ident(_)) && !is_keyword(token);

    let mut names = BTreeSet::new();
    for at in 1..code.len() {
        match (&code[at - 1], &code[at]) {
            (before, _) if is(before, "pub") => {
                names.extend(code[at..].iter().find(is_name).map(ToString::to_string));
            }
            (before, TokenTree::Group(arguments)) if is(before, "!") => {
                let arguments = Vec::from_iter(arguments.stream());
                names.extend(arguments.iter().find(is_name).map(ToString::to_string));
            }
            (_, _) => {}
        }
    }
    names
}

/// One leaf of a `use` tree: `a::{b as c, d::*}` has `a::b`, whose name is `c`, and `a::d::*`.
struct Import {
    path: String,
    name: String,
}

fn exports(root: &[TokenTree]) -> Vec<Import> {
    let uses = (0..root.len()).filter(|at| is(&root[*at], "use"));
    uses.flat_map(|at| leaves("", &root[at + 1..])).collect()
}

/// The paths that begin with `crate` or `super`, with their lines. They are found among tokens, so that those in macro calls count too.
fn own_imports(code: &[TokenTree]) -> Vec<(usize, Import)> {
    let mut found = vec![];
    visit_levels(code, &mut |tokens| {
        for (at, token) in tokens.iter().enumerate() {
            let is_root = is(token, "crate") || is(token, "super");
            let is_inside_path = at >= 2 && after_separator(&tokens[at - 2..]).is_some();
            if is_root && !is_inside_path && after_separator(&tokens[at + 1..]).is_some() {
                let line = token.span().start().line;
                found.extend(leaves("", &tokens[at..]).into_iter().map(|import| (line, import)));
            }
        }
    });
    found
}

/// What follows if the tokens begin with `::`.
fn after_separator(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    let [first, second, rest @ ..] = tokens else { return None };
    (is(first, ":") && is(second, ":")).then_some(rest)
}

/// The leaves of the tree, or the path, with which the tokens begin.
fn leaves(prefix: &str, tokens: &[TokenTree]) -> Vec<Import> {
    let Some((first, rest)) = tokens.split_first() else { return vec![] };
    if let TokenTree::Group(branches) = first
        && branches.delimiter() == Delimiter::Brace
    {
        let branches = Vec::from_iter(branches.stream());
        return branches.split(|token| is(token, ",")).flat_map(|branch| leaves(prefix, branch)).collect();
    }

    let path = format!("{prefix}{first}");
    match (after_separator(rest), rest) {
        (Some(below @ [next, ..]), _) if !is(next, "<") => leaves(&format!("{path}::"), below),
        (_, [keyword, alias, ..]) if is(keyword, "as") => vec![Import { path, name: alias.to_string() }],
        (_, _) => vec![Import { path, name: first.to_string() }],
    }
}
