//! Reads the commands of operators and owners.

use super::*;

pub(super) fn order(world: &mut World, verb: &str, rest: &[&str]) -> Result<(), String> {
    let command = match (verb, rest) {
        ("force", [verb, rest @ ..]) => {
            let order = command(world, verb, rest)?;
            forced(world, order)?
        }
        (_, _) => command(world, verb, rest)?,
    };
    operator(world, command);
    Ok(())
}

/// With the coverage that the order would remove, as the leader reports it.
fn forced(world: &World, order: Command) -> Result<Command, String> {
    let leader = world.leader.and_then(|leader| Some((leader, world.members.get(&leader)?)));
    let (leader, member) = leader.ok_or("nobody leads who could tell what is covered")?;
    let view = member.engine.view(world.clock(leader));
    let proposal = Proposal { at: world.cluster.wall(), by: "admin".into(), command: order.clone() };
    let gaps: Vec<String> =
        coverage_losses(&world.cluster.state, &view, &proposal).iter().map(ToString::to_string).collect();
    Ok(if gaps.is_empty() { order } else { Command::Forced { order: Box::new(order), gaps } })
}

pub(super) fn command(world: &mut World, verb: &str, rest: &[&str]) -> Result<Command, String> {
    let is_until = |word: &&&str| word.starts_with("until=");
    let until = rest.iter().find(is_until).map(|word| parse::<Millis>(word.trim_start_matches("until=")));
    let until = until.transpose()?.map(|time| Wall(SETTLED + world.cluster.wall_ahead + time.0));
    let ends_users = rest.contains(&"--end-users");
    let rest = Vec::from_iter(rest.iter().filter(|word| !is_until(word) && **word != "--end-users").copied());
    let rest = rest.as_slice();
    let reason = rest.get(1..).unwrap_or_default().join(" ");
    let first = rest.first().copied().unwrap_or_default();
    let node = || parse::<NodeId>(first);
    Ok(match verb {
        "arm" => Command::Arm { reason: rest.join(" ") },
        "disarm" => Command::Disarm { reason: rest.join(" "), until },
        "note" => Command::Note { text: rest.join(" ") },
        "cordon" => Command::Cordon { node: node()?, on: true, reason: None },
        "uncordon" => Command::Cordon { node: node()?, on: false, reason: None },
        "maintenance" => {
            let reason = Some(reason).filter(|reason| reason != "ends");
            Command::Maintain { node: node()?, reason, until }
        }
        "shut-down" => Command::Pause { node: node()?, pause: Pause::ShutDown, reason, until },
        "starting" => Command::Pause { node: node()?, pause: Pause::Starting, reason, until },
        "stop" => Command::Stop { instance: parse(first)?, reason },
        "start" => Command::Start { instance: parse(first)?, reason },
        "restart" => {
            let unit = rest.iter().find_map(|word| word.strip_prefix("unit=")).map(parse).transpose()?;
            Command::Restart { instance: parse(first)?, unit, reason: "as the script says".to_owned() }
        }
        "abort" => Command::Abort { plan: parse(first)?, reason },
        "confirm-step" => {
            let plan: PlanId = parse(first)?;
            let mut tries = world.cluster.state.plans.get(&plan).into_iter().flat_map(|plan| &plan.intents);
            let last = tries.rfind(|it| it.action.to_string().starts_with(&reason));
            Command::ConfirmStep {
                plan,
                token: last.ok_or("no such step")?.token,
                reason: "done at the array".to_owned(),
            }
        }
        "rename" => {
            let old = &world.cluster.state.nodes.get(&node()?).ok_or("no such node")?.node;
            let to = Box::new(Node { name: parse(&reason)?, ..Node::clone(old) });
            Command::Rename { node: node()?, to, reason: "new names".to_owned() }
        }
        "backup" => Command::Backup { instance: parse(first)?, reason },
        "restore" | "restore-in-place" => {
            let in_place = verb != "restore";
            Command::Restore { instance: parse(first)?, backup: parse(&reason)?, in_place, reason }
        }
        "check" => Command::CheckProvider { provider: parse(first)?, reason },
        "drill-watchdog" => Command::DrillWatchdog { node: node()?, reason },
        "acknowledge" => Command::Acknowledge { node: node()?, reason },
        "accept" => Command::AcceptSpare { instance: parse(first)?, node: parse(&reason)?, reason },
        "verify-disk" => Command::VerifyDisk { instance: parse(first)?, repair: reason == "repair", reason },
        "offer-disk" => Command::OfferDisk { node: node()?, to: parse(&reason)?, reason },
        // In the name of the node's guard, which has obeyed the newest orders.
        "guard" => {
            let DiskResponse::Runs(DiskOrders { epoch, version, .. }) =
                world.cluster.state.disk_response(&node()?)
            else {
                return Err(format!("{first} has no instance"));
            };
            // What follows a `+` are its checks.
            let (mirror, checks) = reason.split_once('+').map_or((&*reason, None), |(a, b)| (a, Some(b)));
            let checks = checks.map(serde_json::from_str).transpose().map_err(|error| error.to_string())?;
            let mirror = serde_json::from_str(mirror).or_else(|_| serde_json::from_value(mirror.into()));
            let mirror = mirror.map_err(|error| error.to_string())?;
            let report = DiskReport { epoch, version, size: Bytes(1 << 30), mirror, trouble: None, checks };
            Command::Disk { node: node()?, report }
        }
        // In the name of the node's `fence-peer` handler.
        "write-alone" => {
            let (state, resource) = reason.split_once(' ').unwrap_or((&reason, "db"));
            let (is_primary, disk) = match state {
                "primary" => (true, ReplicaDisk::UpToDate),
                disk => (false, serde_json::from_value(disk.into()).map_err(|error| error.to_string())?),
            };
            Command::WriteAlone {
                node: node()?,
                request: WriteAloneRequest { resource: parse(resource)?, is_primary, disk },
            }
        }
        "evacuate" => Command::Evacuate { instance: parse(first)?, reason },
        "drain" => {
            let shutdown = Millis::secs(30);
            Command::Drain { node: node()?, reason, shutdown, ends_users }
        }
        "fence" => Command::Fence { node: node()?, reason },
        "confirm-off" => Command::ConfirmOff { node: node()?, reason },
        "cancel" => Command::Cancel { plan: parse(first)?, reason },
        "withdraw" => {
            let name = rest.get(1).copied().unwrap_or_default();
            let request =
                serde_json::from_value(serde_json::json!({ first: name })).map_err(|e| e.to_string())?;
            Command::Withdraw { request, reason: rest.get(2..).unwrap_or_default().join(" ") }
        }
        "distrust" => Command::MarkUnverified { reason: rest.join(" ") },
        "adopt" => Command::Adopt {
            instance: parse(first)?,
            node: parse(&reason)?,
            epoch: Epoch(0),
            reason: "seen there".to_owned(),
        },
        "approve" => Command::Approve { instance: parse(first)?, reason },
        "release" => Command::Release { node: node()?, reason },
        "power-on" => Command::ManualPower { node: node()?, action: PowerAction::PowerOn, reason },
        "power-off" => Command::ManualPower { node: node()?, action: PowerAction::PowerOff, reason },
        "drill" => Command::Drill { node: node()?, reason },
        "power-shutdown" => Command::ManualPower { node: node()?, action: PowerAction::ShutDown, reason },
        "nmi" => Command::ManualPower { node: node()?, action: PowerAction::Interrupt, reason },
        "delete" => {
            let what = match first.split_once('/') {
                Some(("node", name)) => Object::Node(parse(name)?),
                Some(("instance", name)) => Object::Instance(parse(name)?),
                Some(("provider", name)) => Object::Provider(parse(name)?),
                Some(_) | None => return Err(format!("{first:?} is not KIND/NAME")),
            };
            Command::Delete { what, reason }
        }
        "move" => {
            let to = rest.iter().find_map(|word| word.strip_prefix("to=")).map(parse).transpose()?;
            Command::Move { instance: parse(first)?, to, reason, ends_users }
        }
        "delete-policy" => Command::DeletePolicy { name: parse(first)?, check: None, reason },
        "policy" => {
            let is_check = |word: &&&str| word.starts_with("check=");
            let check = rest.iter().find(is_check).map(|word| parse(word.trim_start_matches("check=")));
            let changes: Vec<&str> = rest.iter().skip(1).filter(|word| !is_check(word)).copied().collect();
            let (name, policy) = (parse(first)?, Box::new(policy(&world.cluster.state, first, &changes)?));
            let reason = "as the script says".to_owned();
            Command::SetPolicy { name, policy, check: check.transpose()?, reason }
        }
        kind => {
            let mut documents = Documents::default();
            let words: Vec<&str> = [&[kind], rest].concat();
            for object in words.split(|word| *word == "+") {
                describe(world, &mut documents, object)?;
            }
            Command::ApplyInventory(Box::new(documents))
        }
    })
}
