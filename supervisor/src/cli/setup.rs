//! The commands that create a member's directory, and what they print.

use crate::base::config::{Config, Home};
use crate::cli::args::Dir;
use crate::cli::{print, runtime};
use crate::setup::init::{self, Addresses};
use crate::setup::service::{self, SERVICE_DIR};
use crate::setup::{invitation, ownership};
use anyhow::{Context, Result, bail, ensure};
use ha_api::base::files;
use jiff::Timestamp;
use policies::{MemberId, Millis};
use std::io::{IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

pub(super) fn new_home(dir: Dir, start: bool) -> Result<Home> {
    let home = Home::new(dir.dir);
    ensure!(
        !start || service::is_service(&home),
        "the service runs in {SERVICE_DIR}; leave out --dir or --start"
    );
    // Give the directory to the service's user first. On a new file system, root owns the directory and would own every new file.
    if let Some(owner) = service::owner_of(&home)?
        && !home.config().exists()
    {
        ownership::prepare(&home, owner)?;
    }
    Ok(home)
}

pub(super) fn invite(
    home: &Home,
    id: MemberId,
    addresses: &Addresses,
    ttl: Millis,
    out: Option<PathBuf>,
) -> Result<()> {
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

pub(super) fn join(home: &Home, bundle: Option<&Path>, start: bool) -> Result<()> {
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

pub(super) fn after_init(home: &Home, config: &Config, started: bool) -> String {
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

pub(super) fn after_recovery(home: &Home, config: &Config, events: &[policies::Event]) -> String {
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

fn start_command(home: &Home) -> String {
    match service::is_service(home) {
        true => service::START.to_owned(),
        false => format!("ha-supervisord run --dir {}", home.dir().display()),
    }
}
