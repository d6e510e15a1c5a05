//! What holds for every text, code or not.

use crate::source::lines_with;

pub(crate) fn registries(path: &str, text: &str) -> Vec<String> {
    // Written apart, so that this file does not name one.
    let hosts = [
        concat!("crates", ".io"),
        concat!("registry.npmjs", ".org"),
        concat!("pypi", ".org"),
        concat!("files.pythonhosted", ".org"),
        concat!("proxy.golang", ".org"),
        concat!("deb.debian", ".org"),
        concat!("rubygems", ".org"),
    ];
    hosts
        .iter()
        .filter(|host| text.contains(**host))
        .map(|host| format!("{path} names the registry {host}"))
        .collect()
}

/// Notes that a reader of this repository cannot open.
pub(crate) fn foreign_notes(path: &str, text: &str) -> Vec<String> {
    lines_with(
        path,
        text,
        &[concat!("facts", "/")],
        "is not in this repository: give the reason, or its source",
    )
}
