//! The daemon: creates and checks a member's directory, and runs the member.
//!
//! A member needs only this binary. It contains no logic; each subcommand calls the library.

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, CommandFactory, Parser, Subcommand};
use ha_api::base::files;
use jiff::Timestamp;
use policies::{MemberId, Millis, Wall};
use std::io::{BufRead, IsTerminal, Read, Write};
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use supervisor::base::config::{Config, Home};
use supervisor::base::{clock, telemetry};
use supervisor::security::auth::{Role, Tokens, create_token};
use supervisor::security::expiry::Validity;
use supervisor::security::seal::Seal;
use supervisor::security::tls;
use supervisor::setup::init::{self, Addresses};
use supervisor::setup::service::{self, SERVICE_DIR, SERVICE_USER};
use supervisor::setup::{inspect, invitation, ownership, recovery};
use supervisor::tasks::renewal;
use supervisor::webhook::endpoint::URL_BYTES_MAX;
use supervisor::{daemon, webhook};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use zeroize::Zeroizing;

/// Monitors bare-metal servers, fences failed ones and restarts their instances on spares.
#[derive(Parser)]
#[command(name = "ha-supervisord", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a cluster: its CA, its sealing key and the directory of its first member.
    #[command(after_help = "Example:\n  ha-supervisord init --cluster prod --host 10.0.0.1 --start")]
    Init {
        #[command(flatten)]
        dir: Dir,
        /// Id of the first member.
        #[arg(long, default_value_t = 1)]
        id: u64,
        /// Name of the cluster.
        #[arg(long)]
        cluster: String,
        #[command(flatten)]
        addrs: Addrs,
        /// Also enable and start the systemd service.
        #[arg(long)]
        start: bool,
    },
    /// Create the bundle that a new member needs to join. Run it where `init` was run.
    #[command(
        after_help = "Example:\n  ha-supervisord invite --id 2 --host 10.0.0.2 | ssh sup-2 ha-supervisord join --start\n  ha-supervisord invite --id 2 --host 10.0.0.2 --out m2.bundle"
    )]
    Invite {
        #[command(flatten)]
        dir: Dir,
        /// Id of the new member; ids cannot be reused.
        #[arg(long)]
        id: u64,
        #[command(flatten)]
        addrs: Addrs,
        /// Time within which it must join, e.g. 2h or 7d. `hactl member remove ID` withdraws it earlier.
        #[arg(long, default_value_t = invitation::TTL_DEFAULT)]
        ttl: Millis,
        /// File to write (default: standard output). It contains keys: copy it securely and delete it afterwards.
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Set up a new member from its bundle.
    #[command(after_help = "Example:\n  ha-supervisord join --bundle m2.bundle --start")]
    Join {
        #[command(flatten)]
        dir: Dir,
        /// The bundle that `invite` wrote (default: standard input).
        #[arg(long)]
        bundle: Option<PathBuf>,
        /// Also start the systemd service and add this member to the cluster; it votes once it has caught up.
        #[arg(long)]
        start: bool,
    },
    /// Make this stopped member the only one of its cluster, after the quorum was permanently lost.
    ///
    /// The cluster then only monitors until you have run `hactl verify` and armed it.
    #[command(after_help = "Example:\n  systemctl stop ha-supervisord\n  ha-supervisord recover")]
    Recover {
        #[command(flatten)]
        dir: Dir,
        #[command(flatten)]
        gone: GoneMembers,
    },
    /// Create the first member of a cluster from a file of `hactl backup`, after all members were lost.
    ///
    /// The cluster then only monitors until you have run `hactl verify` and armed it.
    #[command(after_help = "Example:\n  ha-supervisord restore prod.backup --key seal.key --host 10.0.0.1")]
    Restore {
        /// The backup.
        file: PathBuf,
        /// A copy of the old cluster's seal.key.
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        #[command(flatten)]
        dir: Dir,
        #[command(flatten)]
        addrs: Addrs,
        #[command(flatten)]
        gone: GoneMembers,
    },
    /// Check a member's directory without starting anything.
    Check {
        #[command(flatten)]
        dir: Dir,
    },
    /// Make the service's user the owner of a member's directory. The unit does this before each start.
    ///
    /// Links are not followed. Files that the member does not need stay with root, as does ca.key if root owns it.
    FixOwner {
        #[command(flatten)]
        dir: Dir,
        /// The user that runs the member.
        #[arg(long, default_value = SERVICE_USER)]
        user: String,
    },
    /// Renew this member's certificates for ten years. A running member does that by itself in their last year.
    ///
    /// It needs ca.key in this directory, or in that of another member while both run.
    Renew {
        #[command(flatten)]
        dir: Dir,
    },
    /// Run the member until it gets SIGTERM or SIGINT.
    Run {
        #[command(flatten)]
        dir: Dir,
    },
    /// Manage tokens that only this member accepts. `hactl user add --token` makes one for the whole cluster.
    #[command(subcommand)]
    Token(TokenVerb),
    /// Manage a JSON webhook that only this member uses. `hactl webhook set` sets one for the whole cluster.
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
    /// Create a token and print it once; only its hash is stored.
    #[command(after_help = "Example:\n  ha-supervisord token create --name prometheus --role reader")]
    Create {
        #[command(flatten)]
        dir: Dir,
        /// Name shown in the event log.
        #[arg(long)]
        name: String,
        /// Permissions.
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
struct GoneMembers {
    /// Confirm without a prompt that these members are off and will never start again, e.g. 2,3.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    gone: Vec<u64>,
}

impl GoneMembers {
    fn confirm(&self, member: &raft_store::Member) -> std::io::Result<bool> {
        let (id, input) = (member.id.0, std::io::stdin());
        if self.gone.contains(&id) || !input.is_terminal() {
            return Ok(self.gone.contains(&id));
        }
        write!(
            std::io::stderr(),
            "Member {id} ({}) does not answer. If it is only cut off, two clusters will fence the same servers.\n\
             Is it off for good? Type {id} to confirm: ",
            member.address
        )?;
        let mut typed = String::new();
        input.lock().take(100).read_line(&mut typed)?;
        Ok(typed.trim() == id.to_string())
    }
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
    /// host:port for heartbeats (UDP) and for the nodes' holders (TCP).
    #[arg(long, required_unless_present = "host")]
    heartbeat_addr: Option<String>,
    /// The member's failure domain (a site, a room, a rack).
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
    match dispatch(Cli::parse().verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // If standard error is closed too, only the exit code reports the failure.
            writeln!(std::io::stderr(), "ha-supervisord: {error:#}")
                .map_or(ExitCode::from(2), |()| ExitCode::FAILURE)
        }
    }
}

fn dispatch(verb: Verb) -> Result<()> {
    match verb {
        Verb::Init { dir, id, cluster, addrs, start } => {
            let home = new_home(dir, start)?;
            let config = init::init(&home, MemberId(id), &cluster, addrs.into(), Timestamp::now())?;
            if start {
                service::start(None)?;
            }
            print(&after_init(&home, &config, start))
        }
        Verb::Invite { dir, id, addrs, ttl, out } => {
            invite(&Home::new(dir.dir), MemberId(id), &addrs.into(), ttl, out)
        }
        Verb::Join { dir, bundle, start } => join(&new_home(dir, start)?, bundle.as_deref(), start),
        Verb::Recover { dir, gone } => {
            let home = Home::new(dir.dir);
            let config = load(&home)?;
            let events =
                runtime()?.block_on(recovery::recover(&home, &config, &mut |it| gone.confirm(it)))?;
            print(&after_recovery(&home, &config, &events))
        }
        Verb::Restore { file, key, dir, addrs, gone } => {
            let (home, mut confirm) = (new_home(dir, false)?, |it: &raft_store::Member| gone.confirm(it));
            let (config, events) =
                runtime()?.block_on(recovery::restore(&home, (&file, &key), addrs.into(), &mut confirm))?;
            print(&after_recovery(&home, &config, &events))?;
            print(&format!(
                "The cluster has a new CA: keep an offline copy of {}, give users the new ca.pem, and check `hactl user list`: \
                 users that were removed after the backup are back.\n",
                home.ca_key().display()
            ))
        }
        Verb::Check { dir } => check(&Home::new(dir.dir)),
        Verb::FixOwner { dir, user } => fix_owner(&Home::new(dir.dir), &user),
        Verb::Renew { dir } => renew(&Home::new(dir.dir)),
        Verb::Webhook { dir, verb } => manage_webhook(&Home::new(dir.dir), verb),
        Verb::Completion { shell } => {
            let mut script = vec![];
            clap_complete::generate(shell, &mut Cli::command(), "ha-supervisord", &mut script);
            print(&String::from_utf8_lossy(&script))
        }
        Verb::Man { dir } => clap_mangen::generate_to(Cli::command(), &dir)
            .with_context(|| format!("cannot write manual pages into {}", dir.display())),
        Verb::Run { dir } => run(&Home::new(dir.dir)),
        Verb::Token(TokenVerb::Create { dir, name, role }) => {
            let role = match role {
                RoleName::Reader => Role::Reader,
                RoleName::Operator => Role::Operator,
            };
            let now =
                Wall(u64::try_from(Timestamp::now().as_millisecond()).context("cannot read the clock")?);
            let path = Home::new(dir.dir).tokens();
            let (token, entry) = create_token(&path, &name, role, now)?;
            let advice = format!(
                "The token is shown only once. This member accepts it immediately. For the other members, append this \
                 to their tokens.toml:\n\n{entry}"
            );
            // `> FILE` must give a file that Prometheus and hactl can read. Scripts that read a pipe expect the rest too.
            if std::fs::metadata("/dev/stdout").is_ok_and(|it| it.is_file()) {
                print(&format!("{}\n", *token))?;
                return std::io::stderr()
                    .write_all(advice.as_bytes())
                    .context("cannot write to standard error");
            }
            print(&format!("{}\n\n{advice}", *token))
        }
    }
}

fn new_home(dir: Dir, start: bool) -> Result<Home> {
    let home = Home::new(dir.dir);
    ensure!(
        !start || service::is_service(&home),
        "the service runs in {SERVICE_DIR}; leave out --dir or --start"
    );
    // On a new file system root owns the directory, and would own every file created in it.
    if let Some(owner) = service::owner_of(&home)?
        && !home.config().exists()
    {
        ownership::prepare(&home, owner)?;
    }
    Ok(home)
}

fn fix_owner(home: &Home, user: &str) -> Result<()> {
    require_member(home)?;
    let owner = service::user(user)?.with_context(|| {
        format!("there is no user {user}; run `systemd-sysusers ha-supervisor.conf`, or give --user")
    })?;
    ensure!(owner.uid != 0, "{user} is root; give --user the unprivileged user that runs the member");
    match ownership::fix(home, owner)? {
        0 => Ok(()),
        changed => print(&format!("Gave {changed} files in {} to user {user}.\n", home.dir().display())),
    }
}

fn invite(home: &Home, id: MemberId, addresses: &Addresses, ttl: Millis, out: Option<PathBuf>) -> Result<()> {
    ensure!(
        out.is_some() || !std::io::stdout().is_terminal(),
        "the bundle contains keys; pipe it to `ssh HOST ha-supervisord join --start`, or give --out FILE"
    );
    ensure!(ttl > Millis(0), "--ttl must be longer than 0");
    if let Some(out) = out.as_ref().filter(|out| out.exists()) {
        bail!("{} exists already, and is never overwritten; give another --out", out.display());
    }
    let invited = init::InviteBundle::new(home, id, addresses.clone(), Timestamp::now(), ttl)?;
    let until = ha_api::base::time::utc(invited.invitation.until);
    let is_listed =
        runtime()?.block_on(invitation::record(home, &Config::load(home)?, &invited.invitation))?;
    let Some(out) = out else {
        let failed =
            |source| files::FileError::Io { doing: "write to", path: "standard output".into(), source };
        return Ok(invited.deliver(home, |text| std::io::stdout().write_all(text).map_err(failed))?);
    };
    let file = out.display();
    let next = match service::is_service(home) {
        true => format!("ha-supervisord join --bundle {file} --start"),
        false => format!(
            "ha-supervisord join --dir DIR --bundle {file}\n  ha-supervisord run --dir DIR\nThen, here:\n  {}",
            service::member_add(id.0, &addresses.member, &addresses.api)
        ),
    };
    invited.deliver(home, |text| files::create(&out, text, files::Access::Private))?;
    let later = if is_listed { "" } else { " once this member runs in a fully upgraded cluster" };
    print(&format!(
        "Wrote {file}; it contains keys. Copy it to the new member and run there:\n  {next}\n\
         The invitation expires on {until}. `hactl member list` shows it{later}.\n"
    ))
}

fn join(home: &Home, bundle: Option<&Path>, start: bool) -> Result<()> {
    let Config { member, cluster, .. } = match bundle {
        Some(bundle) => init::join(home, bundle)?,
        None => {
            let (input, mut text) = (std::io::stdin(), Zeroizing::new(String::new()));
            if !input.is_terminal() {
                input
                    .take(files::FILE_BYTES_MAX)
                    .read_to_string(&mut text)
                    .context("cannot read standard input")?;
            }
            ensure!(
                !text.is_empty(),
                "no bundle on standard input; pipe `ha-supervisord invite` into this command, or give --bundle FILE"
            );
            init::join_from(home, "standard input", &text)?
        }
    };
    let delete = bundle.map(|file| format!(" Delete {} and its copies.", file.display())).unwrap_or_default();
    print(&format!(
        "Created member {} of {} in {}.{delete}\n",
        member.id,
        cluster.name,
        home.dir().display()
    ))?;
    let add = service::member_add(member.id, &member.member_addr, &member.api_addr);
    let add = format!("{add} --context {} --wait=2m", home.hactl().display());
    match start {
        true => Ok(service::start(Some(&add))?),
        false => print(&format!("Next:\n  {}\n  {add}\n", start_command(home))),
    }
}

fn manage_webhook(home: &Home, verb: WebhookVerb) -> Result<()> {
    let config = configuration(home)?;
    match verb {
        WebhookVerb::Set => {
            if std::io::stdin().is_terminal() {
                print("Paste the webhook's URL and press Enter:\n")?;
            }
            let (mut url, mut input) = (String::new(), std::io::stdin().lock().take(URL_BYTES_MAX));
            input.read_line(&mut url).context("cannot read the URL from standard input")?;
            webhook::set(home, &url)?;
            print(
                "Webhook set on this member. Try it with `ha-supervisord webhook test`.\nSet it on the other members too, or once for all with `hactl webhook set`.\n",
            )
        }
        WebhookVerb::Test => {
            runtime()?.block_on(webhook::test_own(home, &config))?;
            print("The webhook accepted a test notice.\n")
        }
        WebhookVerb::Remove => {
            files::remove(&home.webhook())?;
            print("Webhook removed from this member.\n")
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
    print(&format!(
        "{}: member {} of {}: {verdict}\n",
        home.config().display(),
        config.member.id,
        config.cluster.name
    ))
}

fn renew(home: &Home) -> Result<()> {
    let config = load(home)?;
    runtime()?.block_on(renewal::renew_now(home, &config))?;
    for Validity { name, until, .. } in Validity::watched(home)? {
        print(&format!("{name}.pem is valid until {}.\n", ha_api::base::time::utc(until)))?;
    }
    print(
        "A running member uses them within a minute. Copy ca.pem to Prometheus and other clients before their copy expires.\n",
    )
}

fn require_member(home: &Home) -> Result<()> {
    let dir = home.dir().display();
    let exists =
        home.config().try_exists().with_context(|| format!("cannot enter {dir}; run this as root"))?;
    ensure!(exists, "{dir} has no config.toml; run `ha-supervisord init` or `join` first, or give --dir");
    Ok(())
}

fn configuration(home: &Home) -> Result<Config> {
    require_member(home)?;
    Ok(Config::load(home)?)
}

/// Loads everything that a member needs to start. Certificate dates are not checked: the clock may not be set yet.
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
    tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")
}

fn run(home: &Home) -> Result<()> {
    let warnings = inspect::warnings(home, clock::wall());
    // The warnings may explain why the member cannot start.
    let config = load(home).map_err(|error| warnings.iter().cloned().fold(error, anyhow::Error::context))?;
    telemetry::start(&config.log)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    wait_for_addresses(&config);
    runtime()?.block_on(async {
        let (stopper, stop) = watch::channel(false);
        let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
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

/// After a power cut the switch or the DHCP server may come up after this machine.
fn wait_for_addresses(config: &Config) {
    let Some(address) = service::missing_address(config) else { return };
    tracing::warn!(
        "this machine does not have {address}; waiting for it. Check `ip address` and config.toml"
    );
    let deadline = Instant::now() + service::ADDRESS_WAIT;
    while service::missing_address(config).is_some() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn start_command(home: &Home) -> String {
    match service::is_service(home) {
        true => service::START.to_owned(),
        false => format!("ha-supervisord run --dir {}", home.dir().display()),
    }
}

fn after_init(home: &Home, config: &Config, started: bool) -> String {
    let dir = home.dir().display();
    let start = if started { String::new() } else { format!("  {}\n", start_command(home)) };
    let invite = match service::is_service(home) {
        true => {
            "ha-supervisord invite --id 2 --host ADDRESS | ssh ADDRESS ha-supervisord join --start".to_owned()
        }
        false => format!(
            "export HACTL_CONFIG={}\n  ha-supervisord invite --dir {dir} --id 2 --host ADDRESS --out m2.bundle",
            home.hactl().display()
        ),
    };
    format!(
        "Created cluster {} with member {} in {dir}.\n\
         Keep an offline copy of {}. Anyone who has it can create members and operators.\n\n\
         Next, grow the cluster to 3 or 5 members:\n{start}  {invite}\n",
        config.cluster.name,
        config.member.id,
        home.ca_key().display(),
    )
}

fn after_recovery(home: &Home, config: &Config, events: &[policies::Event]) -> String {
    let events: String = events.iter().map(|event| format!("{}\n", event.text)).collect();
    let ca_key = match home.ca_key().exists() {
        true => String::new(),
        false => format!("`invite` needs the offline copy of ca.key in {}.\n", home.dir().display()),
    };
    format!(
        "{events}Member {} is the only member of {}. Next:\n  {}\n  hactl verify\n  hactl arm --reason TEXT\n\
         Then grow to 3 or 5 members under new ids, with `ha-supervisord invite`.\n{ca_key}",
        config.member.id,
        config.cluster.name,
        start_command(home),
    )
}

fn print(text: &str) -> Result<()> {
    std::io::stdout().write_all(text.as_bytes()).context("cannot write to standard output")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_contradicts_itself_nowhere() {
        Cli::command().debug_assert();
    }
}
