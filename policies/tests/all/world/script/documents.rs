//! Turns the lines that describe nodes, instances and policies into documents and machines.

use super::*;

pub(super) fn rack() -> Result<Provider, String> {
    let (url, token) = ("http://127.0.0.1:1".to_owned(), Sealed("sealed".to_owned()));
    Ok(Provider { name: parse("rack")?, kind: ProviderKind::Rack { url, token } })
}

/// What a hot spare and what goes on from there boot.
fn linux() -> Result<Boot, String> {
    Ok(Boot { provider: parse("pxe")?, image: "linux".to_owned() })
}

/// The members' own boot service, with the image `linux`.
pub(super) fn pxe() -> Result<Provider, String> {
    let linux = Image::Linux { kernel: "http://h/vmlinuz".to_owned(), initrd: vec![], args: String::new() };
    let (urls, images) = (vec![parse("http://m1:7480")?], BTreeMap::from([("linux".to_owned(), linux)]));
    Ok(Provider { name: parse("pxe")?, kind: ProviderKind::Boot { urls, images } })
}

/// `node`, `instance` and `policy` lines become documents; new nodes become machines.
pub(super) fn describe(world: &mut World, documents: &mut Documents, words: &[&str]) -> Result<(), String> {
    match words {
        ["node", name, options @ ..] => {
            let mut options = pairs(options)?;
            let hot = options.remove("hot").is_some();
            let on = options.remove("on").is_some() || hot;
            let absent = options.remove("absent").is_some();
            let fixed_epoch = options.remove("epoch").map(parse).transpose()?;
            let holder = options.remove("holder").map(|_| Holder::new(1));
            let node = node(parse(name)?, hot, &mut options)?;
            let holder = holder.map(|it| if node.watchdog.fence { it.with_watchdog() } else { it });
            let epoch = if hot { Epoch::STANDBY } else { Epoch(0) };
            let mut machine = Machine::new(on && !absent, node.agent_key.is_some(), epoch);
            (machine.fixed_epoch, machine.holder) = (fixed_epoch, holder);
            machine.has_service = node.probe.http.is_some();
            world.machines.entry(node.name.clone()).or_insert(machine);
            if absent {
                world
                    .endings
                    .push((format!("absent {name}"), ScriptedOutcome { after: None, outcome: None }));
            }
            let is_known = documents.providers.iter().any(|known| known.name.as_str() == CLOUD);
            if !is_known && node.fencing.iter().any(|device| device.cloud().is_some()) {
                documents.providers.push(cloud()?);
            }
            documents.nodes.push(node);
        }
        ["instance", name, "on", node, options @ ..] => {
            let mut options = pairs(options)?;
            let (held, address) = (options.remove("held"), options.remove("address").unwrap_or("50"));
            let has_gateway = options.remove("gateway").is_some();
            let [is_unmounted, has_late_address] =
                ["unmounted", "late-address"].map(|it| options.remove(it).is_some());
            let port = options.remove("tcp").map(parse).transpose()?;
            let mut instance = instance(parse(name)?, parse(node)?, &mut options)?;
            held.map_or(Ok(()), |storage| holder::hold(&mut instance, storage, address, has_gateway))?;
            instance.check = port.map(|it| CheckMethod::Tcp(it).into()).or(instance.check);
            instance.mounts.retain(|_| !is_unmounted);
            instance.addresses_after = instance.units.first().filter(|_| has_late_address).cloned();
            let absent = world.endings.iter().any(|(prefix, _)| *prefix == format!("absent {node}"));
            // Describing it again starts nothing, nor does naming a node that it has left.
            let has_left =
                |it: &Decision| it.instance.as_ref() == Some(&instance.name) && it.from == instance.node;
            let is_known = world.cluster.state.instances.contains_key(&instance.name)
                || world.cluster.state.plans.values().any(|it| has_left(&it.decision));
            if let Some(machine) = world.machines.get_mut(&instance.node).filter(|_| !absent && !is_known) {
                (machine.server.system, machine.epoch) = (System::Up, Epoch(1));
            }
            documents.instances.push(instance);
        }
        ["unused", count, "nodes"] => {
            for number in 0..parse::<u32>(count)? {
                documents.nodes.push(toml_table(&[&format!("name = 'x{number}'")])?);
            }
        }
        ["nas"] => documents.providers.push(holder::nas()?),
        ["san"] => documents.providers.push(holder::san()?),
        ["drbd"] => documents.providers.push(holder::drbd()?),
        ["ceph"] => documents.providers.push(holder::ceph()?),
        ["storage", name] => {
            let (url, token) = ("http://127.0.0.1:1".to_owned(), Sealed("sealed".to_owned()));
            documents
                .providers
                .push(Provider { name: parse(name)?, kind: ProviderKind::Iscsi { url, ca: None, token } });
        }
        ["has", name, table @ ..] => {
            let name: NodeId = parse(name)?;
            let described = documents.nodes.extract_if(.., |node| node.name == name).last();
            let known = described
                .or_else(|| world.cluster.state.nodes.get(&name).map(|record| Node::clone(&record.node)));
            let capabilities = toml_table(table)?;
            documents.nodes.push(Node { capabilities, ..known.ok_or("no such node")? });
        }
        ["requires", name, table @ ..] => {
            let name: InstanceId = parse(name)?;
            let described = documents.instances.extract_if(.., |instance| instance.name == name).last();
            let known =
                world.cluster.state.instances.get(&name).map(|record| Instance::clone(&record.instance));
            let requires = toml_table(table)?;
            documents.instances.push(Instance { requires, ..described.or(known).ok_or("no such instance")? });
        }
        ["policy", name, changes @ ..] => {
            let (name, policy) = (parse(name)?, policy(&world.cluster.state, name, changes)?);
            documents.policies.push(PolicyDocument { name, policy });
        }
        words => return Err(format!("cannot read {:?}", words.join(" "))),
    }
    Ok(())
}

/// The inside of a TOML table, as it stands in a document.
pub(super) fn toml_table<T: serde::de::DeserializeOwned>(words: &[&str]) -> Result<T, String> {
    let mut table: BTreeMap<String, T> =
        toml::from_str(&format!("it = {{ {} }}", words.join(" "))).map_err(|e| e.message().to_owned())?;
    table.remove("it").ok_or_else(String::new)
}

fn node(name: NodeId, hot: bool, options: &mut BTreeMap<&str, &str>) -> Result<Node, String> {
    let levels: u8 = number(options, "levels", 1)?;
    let ports: u8 = number(options, "ports", 1)?;
    let address = options.remove("bmc").map_or_else(|| format!("{name}.bmc"), str::to_owned);
    let is_ironics = options.remove("ironic").is_some();
    let is_deployed = options.remove(STANDBY).is_some();
    let password = Sealed(options.remove("password").unwrap_or("sealed").to_owned());
    let ipmi = (1..=levels).map(|level| FenceDevice::Ipmi {
        address: if level == 1 { address.clone() } else { format!("{address}-{level}") },
        user: "ha".to_owned(),
        password: password.clone(),
        cipher_suite: 17,
        boot_device: None,
        console: false,
    });
    let port = |i| match is_ironics {
        true => Ok(SwitchPort { provider: parse(CLOUD)?, port: uuid(&format!("{name}-{i}")) }),
        false => Ok(SwitchPort { provider: parse("rack")?, port: format!("{name}-{i}") }),
    };
    let agent_key = options.remove("agentless").is_none().then(|| Sealed("sealed".to_owned()));
    let tcp = options.remove("blind").is_none().then(|| format!("{name}:22"));
    let identity = Identity { guid: options.remove("guid").map(str::to_owned), ..Identity::default() };
    let ports = (1..=ports).map(port).collect::<Result<_, String>>()?;
    let mut fencing = if is_ironics { vec![ironic(&name)?] } else { ipmi.collect() };
    fencing.extend(options.remove("outlets").map(outlets).transpose()?);
    let http = options.remove("http").map(|_| parse(&format!("http://{name}:8080/healthz"))).transpose()?;
    let member = options.remove("member").map(parse).transpose()?;
    let instances_max = options.remove("room").map(parse).transpose()?;
    let storage_address =
        options.remove("storage").map(|last| parse(&format!("198.51.100.{last}"))).transpose()?;
    let watchdog = WatchdogLevel { fence: options.remove("watchdog").is_some(), ..WatchdogLevel::default() };
    let probe = Probe { tcp, http, ..Probe::default() };
    let labels = labels(options);
    let domains = options.iter().filter(|(key, _)| !is_label(key));
    let domains = domains.map(|(key, value)| ((*key).into(), (*value).into())).collect();
    let capabilities = Capabilities::default();
    let octets: String =
        name.as_str().bytes().rev().chain([0; 3]).take(3).map(|octet| format!(":{octet:02x}")).collect();
    let mac = parse(&format!("02:00:00{octets}"))?;
    Ok(Node {
        initiator: Some(format!("iqn.{name}")),
        name,
        identity,
        domains,
        labels,
        fencing,
        watchdog,
        ports,
        boot_macs: vec![mac],
        standby: if is_deployed {
            Some(Boot { provider: parse(CLOUD)?, image: STANDBY.to_owned() })
        } else {
            hot.then(linux).transpose()?
        },
        probe,
        agent_key,
        capabilities,
        links: BTreeMap::new(),
        storage_addresses: storage_address.into_iter().collect(),
        member,
        instances_max,
    })
}

/// A fencing level of these outlets, `1+2`, of the one PDU.
fn outlets(plugs: &str) -> Result<FenceDevice, String> {
    let device = |plug| {
        let parameters =
            [("ip", "pdu"), ("plug", plug)].map(|(key, value)| (key.into(), value.into())).into();
        Ok(AgentDevice { agent: parse("fence_apc_snmp")?, parameters, secrets: BTreeMap::new() })
    };
    Ok(FenceDevice::Agent { devices: plugs.split('+').map(device).collect::<Result<_, String>>()? })
}

/// A node of that name at the cloud, its BMC unknown to us.
fn ironic(name: &NodeId) -> Result<FenceDevice, String> {
    Ok(FenceDevice::Ironic { provider: parse(CLOUD)?, node: uuid(name.as_str()), bmc: None })
}

/// The same for the same short name.
fn uuid(name: &str) -> String {
    let digits: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("00000000-0000-4000-8000-{digits:0>12}")
}

/// The one deployment that is described.
const STANDBY: &str = "standby";

/// The cloud of such nodes.
fn cloud() -> Result<Provider, String> {
    let user = CloudUser::ApplicationCredential { id: "credential".to_owned() };
    let (keystone, interface) = ("http://127.0.0.1:1/v3".to_owned(), CloudInterface::Public);
    let cloud = CloudAccess { keystone, ca: None, region: None, interface, user };
    let secret = Sealed("sealed".to_owned());
    Ok(Provider {
        name: parse(CLOUD)?,
        kind: ProviderKind::Openstack {
            cloud,
            secret,
            deployments: [(
                STANDBY.to_owned(),
                Deployment { instance_info: BTreeMap::new(), user_data: None },
            )]
            .into(),
            trust: CloudTrust::default(),
        },
    })
}

fn is_label(key: &str) -> bool {
    key.starts_with("label.")
}

fn labels(options: &BTreeMap<&str, &str>) -> BTreeMap<String, String> {
    let label = |(key, value): (&&str, &&str)| Some((key.strip_prefix("label.")?.into(), (*value).into()));
    options.iter().filter_map(label).collect()
}

fn instance(name: InstanceId, node: NodeId, options: &mut BTreeMap<&str, &str>) -> Result<Instance, String> {
    let volumes: u8 = number(options, "volumes", 1)?;
    let networks: u8 = number(options, "networks", 1)?;
    let vlan: u16 = number(options, "vlan", 10)?;
    let is_clouds = options.remove("cloud").is_some();
    let provider = if is_clouds { CLOUD } else { "rack" };
    let volume = |i| {
        let id = if i == 1 { format!("vol-{name}") } else { format!("vol-{name}-{i}") };
        Ok(Volume { provider: parse(provider)?, volume: parse(&id)? })
    };
    let volumes = (1..=volumes).map(volume).collect::<Result<_, String>>()?;
    let network = |number| match is_clouds {
        true => Network::Vif(uuid(&format!("{name}{number}"))),
        false => Network::Vlans(Vlans { vlan, tagged: Default::default(), mac: None }),
    };
    let networks = (1..=networks).map(network).collect();
    let named = options.remove("unnamed").is_none();
    let policy = named.then(|| parse(options.remove("policy").unwrap_or("quick"))).transpose()?;
    let tenant = options.remove("tenant").map(parse).transpose()?;
    let labels = labels(options);
    let boot = options.remove("noboot").is_none();
    let boot = match options.remove("kexec") {
        Some(_) => boot.then(linux),
        None => boot.then(|| Ok(Boot { provider: parse(provider)?, image: format!("img-{name}") })),
    };
    let member = options.remove("member").map(parse).transpose()?;
    let home = options.remove("home").map(parse).transpose()?;
    let apart_from = options.remove("apart").into_iter().flat_map(|names| names.split('+')).map(parse);
    let apart_from = apart_from.collect::<Result<_, String>>()?;
    let needs = options.iter().filter(|(key, _)| !is_label(key));
    let needs = needs.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let requires = Requirements::default();
    let boot = boot.transpose()?;
    Ok(Instance {
        name,
        node,
        home,
        apart_from,
        policy,
        tenant,
        labels,
        volumes,
        networks,
        boot,
        needs,
        requires,
        member,
        disk: None,
        addresses: vec![],
        mounts: vec![],
        units: vec![],
        addresses_after: None,
        compare: Default::default(),
        check: None,
        checks: Default::default(),
    })
}

/// The named policy, or a copy of `quick` under a new name, with `key=value` changes. Contradictions are left in it
/// for the engine to find.
pub(super) fn policy(state: &ClusterState, name: &str, changes: &[&str]) -> Result<Policy, String> {
    let record = state.policies.iter().find(|(id, _)| id.as_str() == name);
    let record = record.or_else(|| state.policies.iter().find(|(id, _)| id.as_str() == "quick"));
    let mut value = serde_json::to_value(&record.ok_or("no preset")?.1.policy).map_err(|e| e.to_string())?;
    for (key, change) in pairs(changes)? {
        let change = serde_json::from_str(change).unwrap_or_else(|_| change.into());
        let slot = value.pointer_mut(&format!("/{}", key.replace('.', "/")));
        match (slot, key.split_once('.')) {
            (Some(slot), _) => *slot = change,
            // An absent option of a section, which may be absent itself.
            (None, Some((section, name))) if KEYS.iter().any(|known| known.name == key) => {
                let sections = value.as_object_mut().ok_or("no document")?;
                let section = sections.entry(section).or_insert_with(|| serde_json::json!({}));
                section.as_object_mut().ok_or("no section")?.insert(name.to_owned(), change);
            }
            (None, _) => return Err(format!("no key {key:?}")),
        }
    }
    serde_json::from_value(value).map_err(|e| e.to_string())
}
