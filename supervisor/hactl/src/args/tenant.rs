//! What says that a verb is carried out as a tenant of a cloud.

use super::GLOBAL;
use clap::Args;

/// As whom, if not as the context says.
#[derive(Clone, Debug, Args)]
pub(crate) struct AsTenant {
    /// Log in as an OpenStack tenant, with this cloud from clouds.yaml.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "NAME")]
    pub(crate) os_cloud: Option<String>,
    /// With --os-cloud: that cloud's provider name, if there are several.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "PROVIDER")]
    pub(crate) os_provider: Option<String>,
}
