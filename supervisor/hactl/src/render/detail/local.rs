//! What `hactl` keeps on the user's machine: a context, and a debug bundle.

use super::view::DetailView;
use crate::local::archive::BundleContents;
use crate::local::context::ContextDetail;
use crate::render::{Screen, Tone};

/// `hactl context show`. Shows file paths, never file contents.
pub(crate) fn context(detail: &ContextDetail, screen: &Screen) -> String {
    let mut view = DetailView::new();
    let name = detail.name.clone().unwrap_or_else(|| "(unnamed)".to_owned());
    view.line("Context", screen.tint(Tone::Strong, &name));
    view.line("File", detail.file.display().to_string());
    view.line("Current", if detail.current { "yes" } else { "no" });
    view.lines("Endpoints", detail.endpoints.clone());
    view.line("CA", detail.ca.display().to_string());
    for (name, path) in [("Certificate", &detail.cert), ("Key", &detail.key), ("Token", &detail.token_file)] {
        view.lines(name, path.iter().map(|path| path.display().to_string()));
    }
    screen.fit(&view.text)
}

/// `hactl debug bundle`: the included and the missing parts.
pub(crate) fn bundle(contents: &BundleContents) -> String {
    let file = contents.file.display();
    let mut text = format!("{file}: {} parts, {}\n", contents.parts.len(), size(contents.bytes));
    text.extend(contents.parts.iter().map(|part| format!("  {:>8}  {}\n", size(part.bytes), part.name)));
    for missing in &contents.missing {
        text.push_str(&format!("  missing: {}: {}\n", missing.name, missing.why));
    }
    text.push_str("Secrets are hidden; names and addresses are not. Nothing was sent anywhere.\n");
    text
}

/// Formats a byte count in binary units.
fn size(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes} B"),
        1024..1_048_576 => format!("{} KiB", bytes / 1024),
        _ => format!("{} MiB", bytes / 1_048_576),
    }
}
