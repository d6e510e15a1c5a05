//! The images that the boot service serves to nodes.
//!
//! Why it exists: one image serves many instances, so its values have placeholders. What it never does: fetch an image or check that it
//! exists.

use crate::base::primitives::{Epoch, InstanceId, NodeId};
use leon::Template;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum length of a value in bytes, before placeholders are filled in. Kernels accept 2,048 bytes of arguments (x86,
/// `COMMAND_LINE_SIZE`).
const TEXT_BYTES_MAX: usize = 2048;
/// Maximum number of initial RAM disks per image.
const INITRD_MAX: usize = 8;
/// The allowed placeholders, which are written in braces.
const PLACEHOLDERS: [&str; 4] = ["instance", "epoch", "node", "initiator"];

/// A boot image. In every value, `{instance}`, `{epoch}`, `{node}` and `{initiator}` are replaced with those of the placement. A
/// literal brace is written `\{`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Image {
    /// A Linux kernel.
    Linux {
        /// URL of the kernel.
        kernel: String,
        /// URLs of its initial RAM disks.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        initrd: Vec<String>,
        /// Its command line.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        args: String,
    },
    /// A network disk.
    San {
        /// iPXE's SAN URI, e.g. `iscsi:10.78.0.1:::1:iqn.2026-01.example:{instance}`.
        uri: String,
    },
}

/// The values for an image's placeholders.
pub struct PlaceholderValues<'a> {
    /// `None` on a hot spare, where `{instance}` and `{epoch}` cannot be filled in.
    pub placed: Option<(&'a InstanceId, Epoch)>,
    pub node: &'a NodeId,
    /// If `None`, `{initiator}` cannot be filled in.
    pub initiator: Option<&'a str>,
}

impl Image {
    /// Validates the image independently of any placement.
    pub fn check(&self) -> Result<(), String> {
        if let Image::Linux { initrd, .. } = self
            && initrd.len() > INITRD_MAX
        {
            return Err(format!("more than {INITRD_MAX} initrd files"));
        }
        self.map_values(|text| {
            if text.len() > TEXT_BYTES_MAX {
                return Err(format!("a value is too long ({} bytes, limit {TEXT_BYTES_MAX})", text.len()));
            }
            match template(text)?.keys().find(|key| !PLACEHOLDERS.contains(key)) {
                Some(key) => Err(format!(
                    "unknown placeholder {{{key}}}; use one of {{{}}}",
                    PLACEHOLDERS.join("}, {")
                )),
                None => Ok(text.to_owned()),
            }
        })
        .map(drop)
    }

    /// Returns the image with its placeholders filled in for one placement.
    ///
    /// # Errors
    /// A message that names the value that cannot be filled in.
    pub fn fill(&self, filling: &PlaceholderValues) -> Result<Image, String> {
        let (instance, epoch) = filling.placed.unzip();
        let epoch = epoch.map(|epoch| epoch.0.to_string());
        let names = [
            ("instance", instance.map(InstanceId::as_str)),
            ("epoch", epoch.as_deref()),
            ("node", Some(filling.node.as_str())),
            ("initiator", filling.initiator),
        ];
        let values: Vec<(&str, &str)> =
            names.into_iter().filter_map(|(name, value)| value.map(|value| (name, value))).collect();
        self.map_values(|text| template(text)?.render(&values).map_err(|error| format!("{text:?}: {error}")))
    }

    /// Applies `change` to each value. Rejects control characters, which would end a line of a boot script.
    fn map_values(&self, change: impl Fn(&str) -> Result<String, String>) -> Result<Image, String> {
        let change = |text: &String| {
            let changed = change(text)?;
            match changed.chars().any(char::is_control) {
                true => Err(format!("{changed:?} has a control character")),
                false => Ok(changed),
            }
        };
        Ok(match self {
            Image::Linux { kernel, initrd, args } => Image::Linux {
                kernel: change(kernel)?,
                initrd: initrd.iter().map(change).collect::<Result<_, _>>()?,
                args: change(args)?,
            },
            Image::San { uri } => Image::San { uri: change(uri)? },
        })
    }
}

fn template(text: &str) -> Result<Template<'_>, String> {
    Template::parse(text).map_err(|error| format!("{text:?}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn linux(args: &str) -> Image {
        Image::Linux {
            kernel: "http://k".to_owned(),
            initrd: vec!["http://i/{node}".to_owned()],
            args: args.to_owned(),
        }
    }

    #[test]
    fn gaps_are_filled_and_unknown_ones_are_refused_beforehand() {
        let (instance, node) = ("web".parse().unwrap(), "n1".parse().unwrap());
        let filling =
            |initiator| PlaceholderValues { placed: Some((&instance, Epoch(3))), node: &node, initiator };
        let image = linux(r"root={instance}-{epoch} at={initiator} a=\{b\}");
        image.check().unwrap();
        let Image::Linux { kernel, initrd, args } = image.fill(&filling(Some("iqn.n1"))).unwrap() else {
            panic!("another kind of image")
        };
        assert_eq!((kernel.as_str(), initrd), ("http://k", vec!["http://i/n1".to_owned()]));
        assert_eq!(args, "root=web-3 at=iqn.n1 a={b}");
        assert!(image.fill(&filling(None)).unwrap_err().contains("initiator"));
        assert!(image.fill(&filling(Some("a\nb"))).unwrap_err().contains("control character"));
        for (args, expected) in [
            (
                "{instanze}",
                "unknown placeholder {instanze}; use one of {instance}, {epoch}, {node}, {initiator}",
            ),
            ("a\nboot", "control character"),
            (&"x".repeat(TEXT_BYTES_MAX + 1), "2049 bytes, limit 2048"),
            ("{instance", "{instance"),
        ] {
            assert!(linux(args).check().unwrap_err().contains(expected), "{:?}", linux(args).check());
        }
    }
}
