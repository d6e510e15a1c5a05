//! What a script lets happen to a member or a machine.

use super::*;

pub(in crate::world) fn member(world: &mut World, id: MemberId, what: &[&str]) -> Result<(), String> {
    let now = world.cluster.now;
    let all = world.machines.keys().cloned().collect();
    let Some(member) = world.members.get_mut(&id) else { return Err(String::new()) };
    match what {
        ["dies"] => {
            member.up = false;
            if world.leader == Some(id) {
                world.elected(None);
                if let Some(next) = world.up().first() {
                    world.cluster.after(ELECTION, Event::Elected(*next));
                }
            }
        }
        ["restarts"] => {
            let domain = format!("rack {id}");
            let _replaced = std::mem::replace(member, Member::new(id, member.life + 1, now, &domain));
            let voters: Vec<MemberId> = world.members.keys().copied().collect();
            for input in world.cluster.first_inputs(voters) {
                world.feed(id, input);
            }
            if world.leader == Some(id) {
                world.elected(None);
                world.cluster.after(ELECTION, Event::Elected(id));
            } else {
                world.feed(id, Input::Leader { leader: world.leader });
            }
        }
        ["is", "an", "old", "copy"] => {
            world.up().into_iter().for_each(|to| world.feed(to, Input::Unfit(vec![id])));
        }
        ["votes", "again"] => world.up().into_iter().for_each(|to| world.feed(to, Input::Unfit(vec![]))),
        ["lags"] => member.lags = true,
        ["catches", "up"] => {
            member.lags = false;
            world.feed(id, Input::Installed(Box::new(world.cluster.state.clone())));
        }
        ["reports", "are", "held", "up"] => member.held_up = Some(vec![]),
        ["reports", "arrive"] => {
            for report in member.held_up.take().unwrap_or_default() {
                world.broadcast(id, report);
            }
        }
        ["is", "cut", "off"] => member.cut_off = all,
        ["is", "cut", "off", "from", node] => {
            member.cut_off.insert(parse(node)?);
        }
        ["cannot", "ask", node] => {
            member.cannot_ask.insert(parse(node)?, ProbeFault::NoRoute);
        }
        ["may", "not", "ping", node] => {
            member.cannot_ask.insert(parse(node)?, ProbeFault::PingNotPermitted);
        }
        ["recovers"] => {
            member.cut_off.clear();
            member.cannot_ask.clear();
        }
        _ => return Err(String::new()),
    }
    Ok(())
}

/// Takes the nodes' switch ports down or up. Only a member that reaches a majority can lead.
pub(super) fn set_ports(world: &mut World, nodes: &[&str], are_up: bool) -> Result<(), String> {
    for node in nodes {
        let node = parse(node)?;
        if are_up {
            world.unplugged.remove(&node);
        } else {
            world.unplugged.insert(node);
        }
    }

    let mut electable = Vec::from_iter(world.up().into_iter().filter(|id| !world.is_unplugged(*id)));
    if 2 * electable.len() <= world.members.len() {
        electable.clear();
    }
    if world.leader.is_none_or(|leader| !electable.contains(&leader)) {
        world.elected(None);
        if let Some(next) = electable.first() {
            world.cluster.after(ELECTION, Event::Elected(*next));
        }
    }
    Ok(())
}

/// Another member leads from now on. `late`: entries that the old leader proposed reach the log after the take-over.
pub(super) fn move_leadership(world: &mut World, to: MemberId, late: bool) {
    let is_open = |event: &Event| matches!(event, Event::Commit(Submission { proposer: Some(_), .. }));
    let open: Vec<Event> = world.cluster.queue.take(is_open);
    world.cluster.queue.restart_commits(world.cluster.now);
    world.elected(Some(to));
    for event in open {
        let Event::Commit(submission) = event else { continue };
        if late {
            world.cluster.submit(submission);
        } else if let Some((from, ticket)) = submission.proposer {
            world.cluster.after(0, Event::ProposalLost(from, ticket));
        }
    }
}

pub(super) fn machine(world: &mut World, node: &NodeId, what: &[&str]) -> Result<(), String> {
    let now = world.cluster.now;
    let Some(machine) = world.machines.get_mut(node) else { return Err(String::new()) };
    let server = &mut machine.server;
    let mut gasp = None;
    match what {
        ["hangs"] => server.hang(),
        ["agent" | "service", "dies"] if server.system == System::Off => {}
        ["agent" | "service", "dies"] => server.system = System::KernelOnly,
        ["panics"] => gasp = Some(DownReport::Panic),
        ["shuts", "down"] => gasp = Some(DownReport::Shutdown),
        ["loses", "power"] => server.system = System::Off,
        ["loses", "power", "with", "its", "bmc"] => {
            server.system = System::Off;
            server.bmc.mode = BmcMode::Dead;
        }
        ["returns"] => {
            (server.system, machine.gasp) = (System::Up, None);
            let carried = world.cluster.state.instances.values().find(|record| record.node == *node);
            machine.epoch = carried.map_or(machine.epoch, |record| record.epoch);
        }
        ["disk", "stalls"] => machine.disk_stalled = Some(now),
        ["disk", "recovers"] => machine.disk_stalled = None,
        ["second", "path", "is", "cut"] => machine.paths = vec![0],
        ["second", "path", "works"] => machine.paths = vec![0, 1],
        ["outlet", plug, "is", "dark"] => server.bmc.dark_outlets.push(format!("pdu/{plug}")),
        ["bmc", "dies"] => server.bmc.mode = BmcMode::Dead,
        ["bmc", "recovers"] => server.bmc.mode = BmcMode::Honest,
        ["bmc", "reads", "off"] => (server.bmc.mode, server.bmc.claims_off) = (BmcMode::Lies, true),
        ["bmc", "check", "passes"] => *machine.check_mut() = DeviceCheck::default(),
        ["bmc", "check", "finds", fault] => {
            let fault = serde_json::from_value((*fault).into()).map_err(|e| e.to_string())?;
            let blocks = fault != FenceFault::BootOverride;
            machine.check_mut().findings =
                vec![FenceFinding { blocks, ..FenceFinding::blocking(fault, "scripted") }];
        }
        ["bmc", "lists", "no", "boot", "targets"] => machine.check_mut().boot_unlisted = true,
        ["bmc", "resolves", "to", peer] => machine.check_mut().peer = Some((*peer).to_owned()),
        ["bmc", "reports", "nothing"] => {
            machine.check_mut().health = None;
            world.feed(world.leader.ok_or("no leader")?, Input::HealthChanged { node: node.clone() });
        }
        ["bmc", "reports", severity, causes @ ..] => {
            let severity = serde_json::from_value((*severity).into()).map_err(|e| e.to_string())?;
            let causes = causes.iter().map(|it| (*it).to_owned()).collect();
            machine.check_mut().health = Some(HardwareHealth { severity, causes });
            world.feed(world.leader.ok_or("no leader")?, Input::HealthChanged { node: node.clone() });
        }
        ["is", "checked"] => {
            world.feed(world.leader.ok_or("no leader")?, Input::FenceCheckOrdered { node: node.clone() });
        }
        ["holder", rest @ ..] => machine.holder.as_mut().ok_or("no holder")?.script(rest, Millis(now))?,
        ["http", result @ ("fails" | "works")] => server.http_fails = *result == "fails",
        ["reboots"] => {
            server.begin_boot();
            server.system = System::Up;
        }
        ["reboots", "without", "its", "guard"] => {
            server.begin_boot();
            (server.system, machine.epoch) = (System::Up, Epoch(0));
        }
        ["bmc", "wants", password] => server.bmc.password = Some(Sealed((*password).to_owned())),
        ["bmc", "lies"] => server.bmc.mode = BmcMode::Lies,
        ["will", "not", "boot"] => machine.boots = false,
        ["will", "boot"] => machine.boots = true,
        ["will", "not", "kexec"] => machine.kexecs = false,
        _ => return Err(what.join(" ")),
    }
    if let Some(machine) = world.machines.get_mut(node).filter(|_| gasp.is_some()) {
        machine.gasp = gasp;
        let beat = machine.heartbeat(now);
        world.beat(node, &beat);
        if let Some(machine) = world.machines.get_mut(node) {
            machine.server.hang();
        }
    }
    Ok(())
}
