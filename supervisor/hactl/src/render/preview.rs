//! Renders what-if output: policy previews, lint findings and coverage.

use super::{Screen, Tone, counted};
use ha_api::types::{InstanceLine, PolicyDetail};
use policies::query::problems::Problem;
use policies::{
    After, BeforeAfter, CheckResult, Cover, Coverage, FenceDecision, InstanceId, LintFinding, Loss,
    LossSummary, NodeId, PolicyId, Preview, Relaxation, first_of, format_relaxations,
};
use std::collections::BTreeMap;
use std::fmt::Display;

/// Maximum number of instances named in one note; `hactl coverage` lists all.
const NAMED_MAX: usize = 5;

/// `hactl policy plan`: the immediate effects of a policy change.
pub(crate) fn policy_plan(name: &PolicyId, preview: &Preview, screen: &Screen) -> String {
    let Preview { version, new, changes, instances, protected, verdicts, fences, covers, losses, unable } =
        preview;
    if preview.is_noop() {
        return format!("Policy {name} already has these values; nothing would change.\n");
    }
    let mut text = match new {
        true => format!("Policy {name} would be created.\n"),
        false => {
            format!("Policy {name} at version {version} protects {}.\n", counted(*instances, "instance"))
        }
    };
    let mut part = |title: &str, lines: Vec<String>| {
        if !lines.is_empty() {
            text.push_str(&format!("\n{}\n", screen.tint(Tone::Strong, title)));
            lines.iter().for_each(|line| text.push_str(&format!("  {line}\n")));
        }
    };
    part("Keys", changes.iter().map(ToString::to_string).collect());
    part("Instances that another policy would protect", change_lines(protected, ToString::to_string));
    part("Nodes whose health would change", change_lines(verdicts, ToString::to_string));
    part("Nodes whose fencing would change", change_lines(fences, |fate| format_fate(fate, screen)));
    part("Instances whose spare would change", change_lines(covers, |cover| format_cover(cover, screen)));
    part(
        "Failure domains whose coverage would change",
        change_lines(losses, |loss| format_loss(loss, screen)),
    );
    part("Not supported by providers", unable.iter().map(ToString::to_string).collect());
    if protected.is_empty()
        && verdicts.is_empty()
        && fences.is_empty()
        && covers.is_empty()
        && losses.is_empty()
    {
        text.push_str("\nNo instance, node, failover or spare would be affected at this moment.\n");
    }
    text.push_str(&format!("\nApply it with `hactl policy set {name} ... --check {version}`.\n"));
    screen.fit(&text)
}

/// `hactl policy lint`: features that policies need and providers lack.
pub(crate) fn policy_lint(unable: &[LintFinding], screen: &Screen) -> String {
    if unable.is_empty() {
        return "No problems found.\n".to_owned();
    }
    unable.iter().map(|it| format!("{}\n", screen.tint(Tone::Warning, &it.to_string()))).collect()
}

const POWER_ON_ONLY_NAMED_MAX: usize = 8;

/// Returns one warning for all instances whose spare would not learn which instance to run.
pub(crate) fn power_on_only_warning(coverage: &Coverage) -> Option<String> {
    let Problem { text, next, .. } = Problem::power_on_only(coverage.power_on_only.first()?);
    let names =
        policies::first_of(coverage.power_on_only.iter().map(ToString::to_string), POWER_ON_ONLY_NAMED_MAX);
    Some(format!("warning: instance/{}: {text}. Next: {}", names.join(", "), next?))
}

/// One line for each policy whose `fencing.isolation_alone` cannot apply to some of its instances.
pub(crate) fn isolation_notes(
    coverage: &Coverage,
    policies: &[PolicyDetail],
    instances: &[InstanceLine],
) -> Vec<String> {
    let note = |policy: &PolicyDetail| {
        let needy = instances
            .iter()
            .filter(|it| it.policy == policy.name && coverage.needs_power_off.contains_key(&it.name));
        let names = first_of(needy.map(|it| it.name.to_string()), NAMED_MAX).join(", ");
        (!names.is_empty()).then(|| format!(
            "note: fencing.isolation_alone of policy {} does not apply to {names}, which cannot be proven cut off. See `hactl coverage`",
            policy.name
        ))
    };
    policies.iter().filter(|it| it.policy.fencing.isolation_alone != After::Never).filter_map(note).collect()
}

/// One line for each policy that leaves a service on a node where it cannot run.
pub(crate) fn move_notes(
    coverage: &Coverage,
    policies: &[PolicyDetail],
    instances: &[InstanceLine],
) -> Vec<String> {
    let note = |PolicyDetail { name, .. }: &PolicyDetail| {
        let services =
            instances.iter().filter(|it| it.policy == *name && coverage.move_limits.contains_key(&it.name));
        let names = first_of(services.map(|it| it.name.to_string()), NAMED_MAX).join(", ");
        (!names.is_empty()).then(|| format!(
            "note: policy {name} leaves {names} down on a node where it cannot run. Recommended: hactl policy set {name} services.move=true --reason TEXT"
        ))
    };
    policies.iter().filter(|it| !it.policy.services.moves).filter_map(note).collect()
}

fn change_lines<K: Display, T>(
    changed: &BTreeMap<K, BeforeAfter<T>>,
    format_value: impl Fn(&T) -> String,
) -> Vec<String> {
    let line = |(key, pair): (&K, &BeforeAfter<T>)| {
        format!("{key}: {} -> {}", format_value(&pair.before), format_value(&pair.after))
    };
    changed.iter().map(line).collect()
}

fn format_fate(fate: &FenceDecision, screen: &Screen) -> String {
    match fate {
        FenceDecision::LeftAlone => "no action".to_owned(),
        FenceDecision::Fenced { spare: None } => screen.tint(Tone::Bad, "fenced"),
        FenceDecision::Fenced { spare: Some(spare) } => {
            screen.tint(Tone::Bad, &format!("fenced, {spare} takes over"))
        }
        FenceDecision::Withheld(reason) => screen.tint(Tone::Warning, &format!("not fenced ({reason})")),
    }
}

fn format_cover(cover: &Cover, screen: &Screen) -> String {
    match cover {
        Cover::Spare(node) => screen.tint(Tone::Good, node.as_str()),
        Cover::Lesser { spare, gives_up } => format_relaxed_spare(spare, gives_up, screen),
        Cover::Moving(plan) => screen.tint(Tone::Warning, &format!("failover {plan} in progress")),
        Cover::Uncovered(reason) => screen.tint(Tone::Bad, &format!("none ({reason})")),
    }
}

fn format_relaxed_spare(spare: &NodeId, gives_up: &[Relaxation], screen: &Screen) -> String {
    screen.tint(Tone::Warning, &format!("{spare} (gives up {})", format_relaxations(gives_up)))
}

fn format_loss(loss: &LossSummary, screen: &Screen) -> String {
    let LossSummary { covered, of, held } = loss;
    match held {
        Some(held) => screen.tint(Tone::Bad, &format!("no, automatic fencing would stop ({held})")),
        None if covered == of => screen.tint(Tone::Good, &format!("yes ({})", counted(*of, "instance"))),
        None => screen.tint(Tone::Bad, &format!("{covered} of {}", counted(*of, "instance"))),
    }
}

/// `hactl coverage`: each instance's spare, and which failure domain losses are covered.
pub(crate) fn coverage(coverage: &Coverage, screen: &Screen) -> String {
    let row = |(name, cover): (&InstanceId, &Cover)| {
        let survives = match cover {
            Cover::Moving(_) => "-".to_owned(),
            _ if coverage.survives_dead_bmc(name) => screen.tint(Tone::Good, "yes"),
            _ => screen.tint(Tone::Warning, "no"),
        };
        vec![name.to_string(), format_cover(cover, screen), survives]
    };
    let without_spare = |name: &InstanceId, why: &str| vec![name.to_string(), why.to_owned(), "-".to_owned()];
    let may_run = screen.tint(Tone::Warning, "none (shut down, but it may still run)");
    let unconfirmed = coverage.unconfirmed_stops.iter().map(|name| without_spare(name, &may_run));
    let stopped = coverage.stopped.iter().map(|name| without_spare(name, "not needed (stopped)"));

    let instances = coverage.instances.iter().map(row).chain(unconfirmed).chain(stopped).collect();
    let mut text =
        screen.table(&["INSTANCE", "SPARE", "SURVIVES A DEAD BMC"], instances, "No instances yet.");
    if !coverage.losses.is_empty() {
        let row = |(domain, loss): (&String, &Loss)| {
            vec![domain.clone(), format_loss(&LossSummary::of(loss), screen)]
        };
        let losses = coverage.losses.iter().map(row).collect();
        text.push_str(&format!("\n{}", screen.table(&["LOSS OF", "COVERED"], losses, "")));
    }
    text.extend(
        power_on_only_warning(coverage).map(|line| format!("\n{}\n", screen.tint(Tone::Warning, &line))),
    );
    if !coverage.needs_power_off.is_empty() {
        let title = "If a node dies together with its BMC, these wait for `hactl confirm-off`";
        text.push_str(&format!("\n{}\n", screen.tint(Tone::Strong, title)));
        let mut by_need: std::collections::BTreeMap<_, Vec<String>> = Default::default();
        for (name, needs) in &coverage.needs_power_off {
            needs.iter().for_each(|need| by_need.entry(need).or_default().push(name.to_string()));
        }
        for (need, names) in by_need {
            text.push_str(&format!("  {}: {need}\n", first_of(names, NAMED_MAX).join(", ")));
        }
    }
    if !coverage.leases.is_empty() {
        let title = "A watchdog can fence the nodes of these, so they stop without a majority of the members";
        text.push_str(&format!("\n{}\n", screen.tint(Tone::Strong, title)));
        for (name, times) in &coverage.leases {
            let (lease, wait) = (times.lease, times.wait().rounded());
            text.push_str(&format!("  {name}: stops after {lease}; a fence without the BMC takes {wait}\n"));
        }
    }
    if !coverage.last_resorts.is_empty() {
        text.push_str(&format!(
            "\n{}\n",
            screen.tint(Tone::Warning, "Instances with only last-resort spares")
        ));
        for (name, it) in &coverage.last_resorts {
            text.push_str(&format!(
                "  {name}: {it}\n    Next:  {}\n",
                policies::query::problems::last_resort_advice(it)
            ));
        }
    }
    if !coverage.last_ran.is_empty() {
        text.push_str(&format!("\n{}\n", screen.tint(Tone::Strong, "When the spares last ran the service")));
        for (name, spares) in &coverage.last_ran {
            let runs = spares.iter().map(|(spare, at)| match at {
                Some(at) => format!("{spare} at {}", screen.at(*at)),
                None => format!("{spare} has no run on record"),
            });
            text.push_str(&format!("  {name}: {}\n", first_of(runs, NAMED_MAX).join(", ")));
        }
    }
    let remarks = [
        ("Would not be moved for", &coverage.move_limits),
        ("Not tested from the clients' side", &coverage.untested),
    ];
    for (title, by_instance) in remarks.into_iter().filter(|(_, it)| !it.is_empty()) {
        text.push_str(&format!("\n{}\n", screen.tint(Tone::Strong, title)));
        for (name, sentences) in by_instance {
            text.extend(sentences.iter().map(|it| format!("  {name}: {it}\n")));
        }
    }
    if !coverage.fences.is_empty() {
        text.push_str(&format!(
            "\n{}\n",
            screen.tint(Tone::Strong, "Fence checks (`hactl node check NODE`)")
        ));
        for (node, fence) in &coverage.fences {
            text.push_str(&format!("  {node}: {}\n", super::fence::readiness(fence, screen)));
        }
    }
    if !coverage.troubles.is_empty() {
        text.push_str(&format!(
            "\n{}\n",
            screen.tint(Tone::Strong, "Problems with ports, volumes and boot images")
        ));
        let line = |checked: &CheckResult| format!("  {}\n", super::checked(checked, screen));
        text.extend(coverage.troubles.iter().map(line));
    }
    screen.fit(&text)
}

/// `hactl coverage --losing rack/r1`.
pub(crate) fn losing(domain: &str, loss: &Loss, screen: &Screen) -> String {
    let mut text = format!("Covered if {domain} is lost: {}\n", format_loss(&LossSummary::of(loss), screen));
    let spare = |name: &InstanceId, spare: &Option<NodeId>| match (spare, loss.gives_up.get(name)) {
        (Some(spare), None) => screen.tint(Tone::Good, spare.as_str()),
        (Some(spare), Some(gives_up)) => format_relaxed_spare(spare, gives_up, screen),
        (None, _) => screen.tint(Tone::Bad, "no spare left"),
    };
    let rows = loss.spares.iter().map(|(name, node)| vec![name.to_string(), spare(name, node)]).collect();
    text.push_str(&screen.table(&["INSTANCE", "SPARE"], rows, "No instance runs there."));
    screen.fit(&text)
}
