//! `hactl spare list` and `hactl provider list`.

use super::list::{columns, names, pairs};
use super::{Screen, Tone, or_dash};
use ha_api::base::time::length;
use ha_api::types::{HolderState, ProviderLine, SpareLine};
use policies::{LastTakeover, StartMethod};

/// Maximum number of instances named in a row; the rest are counted.
const COVERS_MAX: usize = 3;

pub(crate) fn spares(spares: &[SpareLine], screen: &Screen) -> String {
    let has_busy_spare = spares.iter().any(|it| !it.instances.is_empty());
    let row = |spare: &SpareLine| {
        let state = match (spare.cordoned, spare.maintenance) {
            (false, false) if spare.fits == 0 && !spare.misses.is_empty() => {
                screen.tint(Tone::Warning, "unfit")
            }
            (false, false) => screen.tint(Tone::Good, "ready"),
            (true, false) => screen.tint(Tone::Warning, "cordoned"),
            (false, true) => screen.tint(Tone::Warning, "maintenance"),
            (true, true) => screen.tint(Tone::Warning, "cordoned,maintenance"),
        };
        let power = match spare.power.as_deref() {
            _ if spare.waits_hot => screen.tint(Tone::Good, "hot"),
            Some("no answer") => screen.tint(Tone::Bad, "no answer"),
            _ if spare.holder == Some(HolderState::Warm) => screen.tint(Tone::Good, "warm"),
            Some("off") if spare.holder == Some(HolderState::Cold) => "cold".to_owned(),
            // Show "on" as a warning: a spare that is already on would not boot the instance that it takes over.
            Some("on") => screen.tint(Tone::Warning, "on"),
            read => or_dash(read.map(str::to_owned)),
        };
        let more = spare.covers.len().saturating_sub(COVERS_MAX);
        let mut covers: Vec<String> = spare.covers.iter().take(COVERS_MAX).map(ToString::to_string).collect();
        covers.extend((more > 0).then(|| format!("+{more}")));
        let mut first = vec![
            spare.name.to_string(),
            state,
            power,
            or_dash(spare.takeover.map(takeover)),
            or_dash(spare.cpus.map(|cpus| cpus.to_string())),
            or_dash(spare.memory.map(|memory| memory.to_string())),
            spare.strikes.len().to_string(),
            or_dash(Some(pairs(&spare.domains))),
            spare.fits.to_string(),
            or_dash(Some(covers.join(","))),
        ];
        first.extend(has_busy_spare.then(|| or_dash(Some(names(&spare.instances)))));
        let wide = vec![or_dash(spare.serial.clone()), or_dash(Some(spare.hardware.join(", ")))];
        columns(screen, first, wide, vec![or_dash(Some(spare.misses.join("; ")))])
    };
    let mut first =
        vec!["NAME", "STATE", "POWER", "TAKEOVER", "CPUS", "MEMORY", "STRIKES", "DOMAINS", "FITS", "COVERS"];
    first.extend(has_busy_spare.then_some("RUNS"));
    let headers = columns(screen, first, vec!["SERIAL", "HARDWARE"], vec!["UNFIT"]);
    let none = "No spares. Add one with `hactl spare add`, or free one with `hactl node release`.";
    screen.table(&headers, spares.iter().map(row).collect(), none)
}

fn takeover(LastTakeover { start, took }: LastTakeover) -> String {
    match start {
        StartMethod::Warm => format!("{} warm", length(took)),
        StartMethod::Kexec => format!("{} hot", length(took)),
        StartMethod::PowerOn | StartMethod::PowerCycle => format!("{} cold", length(took)),
        StartMethod::Deploy => format!("{} deployed", length(took)),
    }
}

pub(crate) fn providers(providers: &[ProviderLine], screen: &Screen) -> String {
    let row = |provider: &ProviderLine| {
        let first = vec![
            provider.name.to_string(),
            provider.kind.clone(),
            provider.address.clone(),
            provider.nodes.to_string(),
            provider.instances.to_string(),
        ];
        columns(screen, first, vec![], vec![])
    };
    let headers = ["NAME", "KIND", "ADDRESS", "NODES", "INSTANCES"];
    screen.table(&headers, providers.iter().map(row).collect(), "No providers yet.")
}
