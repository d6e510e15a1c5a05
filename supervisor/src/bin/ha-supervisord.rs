//! The daemon: makes a member's directory, checks it, runs the member.
//!
//! Why it exists: one binary is all that a member needs. What it never does: hold logic; each verb calls the library.

use anyhow::{Context, Result, ensure};
use clap::{Args, CommandFactory, Parser, Subcommand};
use jiff::Timestamp;
use policies::{MemberId, Wall};
use std::io::{BufRead, IsTerminal, Read, Write};
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::process::ExitCode;
use supervisor::auth::{Role, Tokens, create_token};
use supervisor::config::{Config, Home};
use supervisor::expiry::Validity;
use supervisor::init::{self, Addresses};
use supervisor::notices::{Notice, Status, webhook};
use supervisor::seal::Seal;
use supervisor::{clock, daemon, files, inspect, telemetry, tls};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The directory that the systemd unit runs.
const SERVICE_DIR: &str = "/var/lib/ha";

/// Watches bare-metal servers, fences the dead and brings their instances back on spares.
#[derive(Parser)]
#[command(name = "ha-supervisord", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Make a new cluster: its CA, its sealing key and the directory of its first member.
    #[command(after_help = "Example:\n  ha-supervisord init --cluster prod --host 10.0.0.1")]
    Init {
        #[command(flatten)]
        dir: Dir,
        /// Number of the first member.
        #[arg(long, default_value_t = 1)]
        id: u64,
        /// Name of the cluster, for people.
        #[arg(long)]
        cluster: String,
        #[command(flatten)]
        addrs: Addrs,
    },
    /// Make the bundle from which a further member joins. Run it where `init` was run.
    #[command(after_help = "Example:\n  ha-supervisord invite --id 2 --host 10.0.0.2 --out m2.bundle")]
    Invite {
        #[command(flatten)]
        dir: Dir,
        /// Number of the new member; a number is never used twice.
        #[arg(long)]
        id: u64,
        #[command(flatten)]
        addrs: Addrs,
        /// The bundle to write. It holds keys: move it by a safe way and delete it afterwards.
        #[arg(long)]
        out: PathBuf,
    },
    /// Make the directory of a further member from its bundle.
    #[command(after_help = "Example:\n  ha-supervisord join --bundle m2.bundle")]
    Join {
        #[command(flatten)]
        dir: Dir,
        /// The bundle that `invite` wrote.
        #[arg(long)]
        bundle: PathBuf,
    },
    /// Check a member's directory without starting anything.
    Check {
        #[command(flatten)]
        dir: Dir,
    },
    /// Run the member until it gets SIGTERM or SIGINT.
    Run {
        #[command(flatten)]
        dir: Dir,
    },
    /// Tokens for programs that use the API of this member.
    #[command(subcommand)]
    Token(TokenVerb),
    /// Post failovers and problems to a chat or another HTTP receiver. Set it on every member.
    #[command(after_help = "Example:\n  ha-supervisord webhook set < url.txt\n  ha-supervisord webhook test")]
    Webhook {
        #[command(flatten)]
        dir: Dir,
        #[command(subcommand)]
        verb: WebhookVerb,
    },
    /// Print a completion script for a shell.
    Completion { shell: clap_complete::Shell },
    /// Write the manual pages into an existing directory.
    Man { dir: PathBuf },
}

#[derive(Clone, Copy, Subcommand)]
enum WebhookVerb {
    /// Read the URL from standard input and store it. Needs no restart.
    Set,
    /// Send a test notice.
    Test,
    /// Stop sending notices.
    Remove,
}

#[derive(Subcommand)]
enum TokenVerb {
    /// Make a token, print it once, and keep only its hash.
    #[command(after_help = "Example:\n  ha-supervisord token create --name prometheus --role reader")]
    Create {
        #[command(flatten)]
        dir: Dir,
        /// Its name in the log.
        #[arg(long)]
        name: String,
        /// What it may do.
        #[arg(long, value_enum)]
        role: RoleName,
    },
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum RoleName {
    /// Read everything but secrets.
    Reader,
    /// Read, and change everything.
    Operator,
}

#[derive(Args)]
struct Dir {
    /// The member's directory.
    #[arg(long, global = true, default_value = SERVICE_DIR)]
    dir: PathBuf,
}

#[derive(Args)]
struct Addrs {
    /// The member's IP address or name. Sets the three addresses below, with the ports 7101, 7201 and 7301.
    #[arg(long)]
    host: Option<String>,
    /// host:port for the other members (TCP).
    #[arg(long, required_unless_present = "host")]
    member_addr: Option<String>,
    /// host:port for the HTTPS API (TCP).
    #[arg(long, required_unless_present = "host")]
    api_addr: Option<String>,
    /// host:port for heartbeats (UDP).
    #[arg(long, required_unless_present = "host")]
    heartbeat_addr: Option<String>,
    /// The failure domain that the member stands in (a site, a room, a rack).
    #[arg(long, default_value = "default")]
    domain: String,
}

impl From<Addrs> for Addresses {
    fn from(addrs: Addrs) -> Self {
        let host = addrs.host.unwrap_or_default();
        let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host };
        let or_port = |given: Option<String>, port: u16| given.unwrap_or_else(|| format!("{host}:{port}"));
        Addresses {
            member: or_port(addrs.member_addr, 7101),
            api: or_port(addrs.api_addr, 7201),
            heartbeat: or_port(addrs.heartbeat_addr, 7301),
            domain: addrs.domain,
        }
    }
}

fn main() -> ExitCode {
    match carry_out(Cli::parse().verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // If even standard error is gone, nobody is left to tell; the exit code still says it.
            writeln!(std::io::stderr(), "ha-supervisord: {error:#}")
                .map_or(ExitCode::from(2), |()| ExitCode::FAILURE)
        }
    }
}

fn carry_out(verb: Verb) -> Result<()> {
    match verb {
        Verb::Init { dir, id, cluster, addrs } => {
            let home = Home::new(dir.dir);
            let config = init::init(&home, MemberId(id), &cluster, addrs.into(), Timestamp::now())?;
            say(&after_init(&home, &config))
        }
        Verb::Invite { dir, id, addrs, out } => {
            let addresses = Addresses::from(addrs);
            let add = format!(
                "hactl member add {id} --member-addr {} --api-addr {}",
                addresses.member, addresses.api
            );
            let home = Home::new(dir.dir);
            init::invite(&home, MemberId(id), addresses, &out, Timestamp::now())?;
            let new = if home == Home::new(SERVICE_DIR) { home } else { Home::new("DIR") };
            let (out, dir, start) = (out.display(), new.dir().display(), start_command(&new));
            say(&format!(
                "Wrote {out}; it holds keys. On the new member:\n  ha-supervisord join --dir {dir} --bundle {out}\n  \
                 {start}\nthen, here:\n  {add}\n"
            ))
        }
        Verb::Join { dir, bundle } => {
            let home = Home::new(dir.dir);
            let config = init::join(&home, &bundle)?;
            say(&format!(
                "Made {} for member {} of {}. Delete {}; then:\n  {}\n",
                home.dir().display(),
                config.member.id,
                config.cluster.name,
                bundle.display(),
                start_command(&home)
            ))
        }
        Verb::Check { dir } => check(&Home::new(dir.dir)),
        Verb::Webhook { dir, verb } => manage_webhook(&Home::new(dir.dir), verb),
        Verb::Completion { shell } => {
            let mut script = vec![];
            clap_complete::generate(shell, &mut Cli::command(), "ha-supervisord", &mut script);
            say(&String::from_utf8_lossy(&script))
        }
        Verb::Man { dir } => clap_mangen::generate_to(Cli::command(), &dir)
            .with_context(|| format!("write manual pages into {}", dir.display())),
        Verb::Run { dir } => run(&Home::new(dir.dir)),
        Verb::Token(TokenVerb::Create { dir, name, role }) => {
            let role = match role {
                RoleName::Reader => Role::Reader,
                RoleName::Operator => Role::Operator,
            };
            let now = Wall(u64::try_from(Timestamp::now().as_millisecond()).context("read the clock")?);
            let path = Home::new(dir.dir).tokens();
            let (token, entry) = create_token(&path, &name, role, now)?;
            say(&format!(
                "{}\n\nThis is the only time that it is shown. It works at this member at once; for the others append \
                 to their tokens.toml:\n\n{entry}",
                *token
            ))
        }
    }
}

fn manage_webhook(home: &Home, verb: WebhookVerb) -> Result<()> {
    let config = configuration(home)?;
    match verb {
        WebhookVerb::Set => {
            if std::io::stdin().is_terminal() {
                say("Paste the webhook's URL and press Enter:\n")?;
            }
            let (mut url, mut input) = (String::new(), std::io::stdin().lock().take(webhook::URL_BYTES_MAX));
            input.read_line(&mut url).context("read the URL from standard input")?;
            webhook::set(home, &url)?;
            say(
                "Webhook set. Try it with `ha-supervisord webhook test`, and set it on the other members too.\n",
            )
        }
        WebhookVerb::Test => {
            let (about, text) =
                (format!("member/{}", config.me()), format!("test notice from member {}", config.me()));
            let notice = Notice { name: "HaTest", status: Status::Event, about, at: clock::wall(), text };
            runtime()?.block_on(webhook::send(home, &config, &[notice]))?;
            say("The webhook accepted a test notice.\n")
        }
        WebhookVerb::Remove => {
            files::remove(&home.webhook())?;
            say("Webhook removed from this member.\n")
        }
    }
}

fn check(home: &Home) -> Result<()> {
    let now = clock::wall();
    let warn = |warning: &String| writeln!(std::io::stderr(), "warning: {warning}");
    let warnings = inspect::warnings(home, now);
    warnings.iter().try_for_each(warn)?;
    let config = load(home)?;
    let certificates = Validity::of_member(home)?;
    let dates: Vec<String> = certificates.iter().filter_map(|it| it.warning(now)).collect();
    dates.iter().try_for_each(warn)?;
    ensure!(!certificates.iter().any(|it| it.has_expired(now)), "a certificate has expired; renew it");
    let verdict = if warnings.is_empty() && dates.is_empty() { "good" } else { "see the warnings" };
    say(&format!(
        "{}: member {} of {}: {verdict}\n",
        home.config().display(),
        config.member.id,
        config.cluster.name
    ))
}

fn configuration(home: &Home) -> Result<Config> {
    let dir = home.dir().display();
    let exists =
        home.config().try_exists().with_context(|| format!("cannot enter {dir}; run this as root"))?;
    ensure!(exists, "{dir} has no config.toml; run `ha-supervisord init` or `join` first, or give --dir");
    Ok(Config::load(home)?)
}

/// Reads all that a member needs to start. The dates of certificates do not count: the clock may not be set yet.
fn load(home: &Home) -> Result<Config> {
    let config = configuration(home)?;
    telemetry::filter("log.filter", &config.log.filter)?;
    let credentials = tls::Credentials::of_member(home)?;
    credentials.member_server()?;
    credentials.member_client()?;
    Seal::load(&home.seal_key(), &config.cluster.id)?;
    Tokens::open(home.tokens())?;
    Ok(config)
}

fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the async runtime")
}

fn run(home: &Home) -> Result<()> {
    let warnings = inspect::warnings(home, clock::wall());
    // They may explain why it cannot start.
    let config = load(home).map_err(|error| warnings.iter().cloned().fold(error, anyhow::Error::context))?;
    telemetry::start(&config.log)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    runtime()?.block_on(async {
        let (stopper, stop) = watch::channel(false);
        let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
        let signals = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            stopper.send_replace(true);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            ended = daemon::run(home, config, stop) => ended.map_err(anyhow::Error::from),
            () = signals => Ok(()),
        }
    })
}

fn start_command(home: &Home) -> String {
    match *home == Home::new(SERVICE_DIR) {
        true => "systemctl enable --now ha-supervisord".to_owned(),
        false => format!("ha-supervisord run --dir {}", home.dir().display()),
    }
}

fn after_init(home: &Home, config: &Config) -> String {
    let (dir, start) = (home.dir().display(), start_command(home));
    format!(
        "Made cluster {} and member {} in {dir}.\n\
         Keep a copy of {} offline: whoever has it can create members and operators.\n\n\
         Next:\n  {start}\n  export HACTL_CONFIG={}\n  hactl status\n  \
         ha-supervisord invite --dir {dir} --id 2 --host ADDRESS --out m2.bundle    (for each further member; 3 or 5 in all)\n",
        config.cluster.name,
        config.member.id,
        home.ca_key().display(),
        home.hactl().display(),
    )
}

fn say(text: &str) -> Result<()> {
    std::io::stdout().write_all(text.as_bytes()).context("write to standard output")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_contradicts_itself_nowhere() {
        Cli::command().debug_assert();
    }
}
