//! Arguments of `hactl user`.

use clap::{Args, Subcommand, ValueEnum};
use policies::model::access::Role;
use policies::{TenantId, UserId, Wall};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum UserVerb {
    /// List users, other known credentials and revoked names.
    #[command(after_help = "Example:\n  hactl user list")]
    List,
    /// Add a user, and write its certificate and hactl.toml into a new directory.
    #[command(
        after_help = "Example:\n  hactl user add anna --role operator\n  hactl user add prometheus --role reader --token > ha-token\n  hactl user add ben --role operator --project shop --token --until 90d"
    )]
    Add(UserAdd),
    /// Change a user's role or expiry.
    #[command(
        group(clap::ArgGroup::new("change").required(true).multiple(true)),
        after_help = "Example:\n  hactl user set anna --role reader\n  hactl user set ben --until 90d"
    )]
    Set {
        /// User name.
        name: UserId,
        /// Permissions.
        #[arg(long, value_enum, group = "change")]
        role: Option<RoleName>,
        /// When its access ends: 90d, 06:00 or 2027-03-01T06:00.
        #[arg(long, value_name = "TIME", value_parser = crate::args::until::from_now, group = "change")]
        until: Option<Wall>,
        /// Its access does not end.
        #[arg(long, conflicts_with = "until", group = "change")]
        no_expiry: bool,
    },
    /// Remove a user. Its certificate or token stops working on every member.
    #[command(after_help = "Example:\n  hactl user remove anna")]
    Remove {
        /// User name.
        name: String,
    },
    /// Revoke a certificate from the CA, or a token in the members' tokens.toml. This cannot be undone.
    #[command(
        after_help = "Example:\n  hactl user revoke operator-eve\n  hactl user revoke token/ci --yes token/ci"
    )]
    Revoke {
        /// As in the event log: admin, operator-NAME or token/NAME.
        name: String,
        #[command(flatten)]
        yes: super::Yes,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UserAdd {
    /// Name shown in the event log.
    pub(crate) name: UserId,
    /// Permissions.
    #[arg(long, value_enum)]
    pub(crate) role: RoleName,
    /// Limit the user to the instances whose `tenant` is this project.
    #[arg(long)]
    pub(crate) project: Option<TenantId>,
    /// When its access ends: 90d, 06:00 or 2027-03-01T06:00 (default: never).
    #[arg(long, value_name = "TIME", value_parser = crate::args::until::from_now)]
    pub(crate) until: Option<Wall>,
    /// Print a token instead, for the web console, Prometheus or a script.
    #[arg(long)]
    pub(crate) token: bool,
    /// The directory to create (default: the user's name).
    #[arg(long, value_name = "DIR", conflicts_with = "token")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum RoleName {
    /// Read everything but secrets.
    Reader,
    /// Also change everything but users and the webhook.
    Operator,
    /// Also manage users and the webhook.
    Admin,
}

impl From<RoleName> for Role {
    fn from(name: RoleName) -> Role {
        match name {
            RoleName::Reader => Role::Reader,
            RoleName::Operator => Role::Operator,
            RoleName::Admin => Role::Admin,
        }
    }
}
