//! Arguments of `hactl openstack`.

use super::Force;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum OpenstackVerb {
    /// Preview an import of nodes and instances; --apply performs it.
    #[command(
        after_help = "Example:\n  hactl openstack import cloud --spares trait=CUSTOM_SPARE\n  hactl openstack import cloud --spares available --document > cloud.toml\n  hactl openstack import cloud --spares trait=CUSTOM_SPARE --apply\n  hactl openstack import cloud --apply --change node/n1 --change instance/web"
    )]
    Import {
        /// Name of a provider of kind `openstack`.
        provider: String,
        /// Which of its free nodes become spares: none, available, resource-class=CLASS or trait=TRAIT.
        #[arg(long, value_name = "RULE", default_value = "none")]
        spares: String,
        /// Print new objects as a document for `hactl apply -f`.
        #[arg(long, conflicts_with = "apply")]
        document: bool,
        /// Add new objects; existing ones stay unchanged.
        #[arg(long)]
        apply: bool,
        /// With --apply: also update this object from the cloud, e.g. node/n1.
        #[arg(long, value_name = "OBJECT", requires = "apply")]
        change: Vec<String>,
        #[command(flatten)]
        force: Force,
    },
    /// List objects that differ from the cloud; exits with 1 if any do.
    #[command(
        after_help = "Example:\n  hactl openstack drift cloud\n  hactl openstack drift cloud || page-somebody"
    )]
    Drift {
        /// Name of a provider of kind `openstack`.
        provider: String,
    },
}
