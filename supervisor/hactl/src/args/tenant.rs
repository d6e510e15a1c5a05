//! Options for running a command as an OpenStack tenant.

use super::GLOBAL;
use clap::Args;

/// A tenant login that replaces the context's credentials.
#[derive(Clone, Debug, Args)]
pub(crate) struct TenantOptions {
    /// Log in as an OpenStack tenant, with this cloud from clouds.yaml.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "NAME")]
    pub(crate) os_cloud: Option<String>,
    /// With --os-cloud: that cloud's provider name, if there are several.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "PROVIDER")]
    pub(crate) os_provider: Option<String>,
}
