//! A switch that speaks NETCONF 1.0 as far as the provider uses it, behind a real sshd: `sw1/3` is open and `sw1/4` closed.

pub(crate) mod model;
pub(crate) mod sshd;
pub(crate) mod system;

use super::{Device, DeviceKind, DeviceLog, Script};
use model::{Model, StateSource};
use roxmltree::{Document, Node};
use std::sync::{Arc, Mutex};
use system::System;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::task::JoinSet;
use vocabulary::{Provider, ProviderKind};

const BASE: &str = "urn:ietf:params:xml:ns:netconf:base:1.0";
const END: &str = "]]>]]>";

pub(crate) struct Switch {
    pub(crate) model: Model,
    pub(crate) script: Script,
    /// Sessions so far.
    pub(crate) logins: usize,
    /// Makes it end the session that sends the next request.
    pub(crate) drops_session: bool,
    /// Makes it hold back its next reply until another request arrives.
    pub(crate) delays_reply: bool,
    /// How many of the next saves it refuses with `in-use`.
    pub(crate) busy_saves: usize,
    pub(crate) system: System,
    /// The names of all operations so far.
    pub(crate) operations: Vec<String>,
    /// The candidate, if it has uncommitted changes.
    pub(crate) candidate: Option<Model>,
    /// What the latest save has stored.
    pub(crate) startup: Option<Model>,
}

/// The contract's device.
pub(super) async fn device(script: Script) -> Device {
    let mut model = Model::default();
    model.add("sw1/3", true, 7, None);
    model.add("sw1/4", false, 1, None);
    match script {
        Script::CannotProve => model.state_source = StateSource::Nothing,
        Script::SeenToken(newest) => {
            model.interfaces.values_mut().for_each(|it| it.config.description = format!("[ha:{}]", newest.0));
        }
        _ => {}
    }
    start(model, script).await.0
}

pub(crate) async fn start(model: Model, script: Script) -> (Device, Arc<Mutex<Switch>>) {
    let (outer, directory) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), TempDir::new().unwrap());
    let (url, socket) = (outer.local_addr().unwrap().to_string(), directory.path().join("socket"));
    // Not TCP: this link is inside the switch, so a network outage must neither cut it nor count its queue as the member's.
    let inner = UnixListener::bind(&socket).unwrap();
    let subsystem = format!("exec socat -t 0 STDIO UNIX-CONNECT:{}", socket.display());
    sshd::configure(directory.path(), &subsystem);
    let switch = Arc::new(Mutex::new(Switch {
        model,
        script,
        logins: 0,
        drops_session: false,
        delays_reply: false,
        busy_saves: 0,
        system: System::standard(),
        operations: vec![],
        candidate: None,
        startup: None,
    }));
    let seen: Arc<Mutex<DeviceLog>> = Arc::default();
    let (path, sessions) = (directory.path().to_owned(), serve(inner, switch.clone(), seen.clone()));
    let task = tokio::spawn(async move {
        tokio::join!(sshd::serve(outer, &path), sessions);
    });
    (
        Device {
            face: DeviceKind::Netconf,
            url,
            seen,
            task: Some(task),
            _port: None,
            programs: Some(directory),
        },
        switch,
    )
}

/// The entry of `switches` for this device.
pub(crate) fn entry(device: &Device) -> String {
    let key = match &device.programs {
        Some(directory) => std::fs::read_to_string(directory.path().join("host.pub")).unwrap(),
        None => "ssh-ed25519 AAAA".to_owned(),
    };
    format!("{{ address = '{}', host_key = '{}' }}", device.url, key.trim())
}

/// A provider with these lines.
pub(crate) fn kind_with(lines: &str) -> ProviderKind {
    toml::from_str::<Provider>(&format!("name = 'sw'\nkind = 'netconf'\n{lines}")).unwrap().kind
}

pub(crate) fn kind(device: &Device) -> ProviderKind {
    kind_with(&format!("user = 'ha'\nsecrets.password = 'sealed:'\nswitches = [{}]", entry(device)))
}

async fn serve(listener: UnixListener, switch: Arc<Mutex<Switch>>, seen: Arc<Mutex<DeviceLog>>) {
    let mut sessions = JoinSet::new();
    loop {
        sessions.spawn(session(listener.accept().await.unwrap().0, switch.clone(), seen.clone()));
    }
}

enum Response {
    Reply(String),
    Silence,
    Disconnect,
}

fn error(tag: &str) -> Response {
    Response::Reply(format!("<rpc-error><error-tag>{tag}</error-tag></rpc-error>"))
}

async fn session(
    mut stream: UnixStream,
    switch: Arc<Mutex<Switch>>,
    seen: Arc<Mutex<DeviceLog>>,
) -> Option<()> {
    switch.lock().unwrap().logins += 1;
    let capabilities = switch.lock().unwrap().system.hello();
    let hello = format!("<hello xmlns='{BASE}'><capabilities>{capabilities}</capabilities></hello>{END}");
    stream.write_all(hello.as_bytes()).await.ok()?;
    let (mut input, mut output) = (vec![], String::new());
    loop {
        let Some(end) = input.windows(END.len()).position(|it| it == END.as_bytes()) else {
            stream.read_buf(&mut input).await.ok().filter(|bytes| *bytes > 0)?;
            continue;
        };
        let request = String::from_utf8(input.drain(..end + END.len()).take(end).collect()).unwrap();
        let request = Document::parse(&request).unwrap();
        let Some(id) = request.root_element().attribute("message-id") else { continue };
        let operation = request.root_element().first_element_child().unwrap();
        let response = switch.lock().unwrap().respond(operation, &mut seen.lock().unwrap());
        let reply = match response {
            Response::Reply(it) => {
                format!("<rpc-reply xmlns='{BASE}' message-id='{id}'>{it}</rpc-reply>{END}\n")
            }
            Response::Silence => continue,
            Response::Disconnect => return None,
        };
        output += &reply;
        if !std::mem::take(&mut switch.lock().unwrap().delays_reply) {
            stream.write_all(std::mem::take(&mut output).as_bytes()).await.ok()?;
        }
    }
}

impl Switch {
    fn respond(&mut self, operation: Node, seen: &mut DeviceLog) -> Response {
        if std::mem::take(&mut self.drops_session) {
            return Response::Disconnect;
        }
        let name = operation.tag_name().name();
        self.operations.push(name.to_owned());
        let has = |name: &str| operation.descendants().any(|it| it.has_tag_name(name));
        if let Some((_, tag)) = self.system.refuses.filter(|(element, _)| has(element)) {
            return error(tag);
        }
        match name {
            "get" => return self.get(operation, seen),
            "lock" if has("candidate") && self.candidate.is_some() => return error("lock-denied"),
            "lock" | "unlock" | "validate" => {}
            "edit-config" if has("test-option") && !self.system.ignores_test_only => {}
            "edit-config" if has("running") => return self.edit(operation, seen),
            "edit-config" => self.candidate.get_or_insert_with(|| self.model.clone()).edit(operation),
            "discard-changes" => self.candidate = None,
            "commit" => {
                seen.changes += 1;
                self.model = self.candidate.take().unwrap();
                self.model.apply();
            }
            _ if operation.has_tag_name(self.system.save_call) => return self.save(),
            _ => return error("operation-not-supported"),
        }
        Response::Reply("<ok/>".to_owned())
    }

    fn save(&mut self) -> Response {
        if self.busy_saves > 0 {
            self.busy_saves -= 1;
            return error("in-use");
        }

        self.startup = Some(self.model.clone());
        self.system.save_reply.map_or(Response::Silence, |it| Response::Reply(it.to_owned()))
    }

    fn get(&mut self, filter: Node, seen: &mut DeviceLog) -> Response {
        if filter.descendants().any(|it| it.has_tag_name("network-instances")) {
            let vlans = [1, 7, 10, 20, 100, 200, 300]
                .map(|it| format!("<vlan><vlan-id>{it}</vlan-id></vlan>"))
                .concat();
            return Response::Reply(format!(
                "<data><network-instances xmlns='http://openconfig.net/yang/network-instance'>\
                 <network-instance><vlans>{vlans}</vlans></network-instance></network-instances></data>"
            ));
        }
        seen.looked_at();
        match self.script {
            Script::HangOnLook => return Response::Silence,
            Script::Garbage => return Response::Reply("neither yes nor no".to_owned()),
            Script::ObeyAfterLooks(looks) if seen.looks_since > looks => self.model.apply(),
            _ => {}
        }
        Response::Reply(format!("<data>{}</data>", self.model.xml(filter)))
    }

    fn edit(&mut self, edit: Node, seen: &mut DeviceLog) -> Response {
        seen.changes += 1;
        match self.script {
            Script::HangOnChange => return Response::Silence,
            Script::Answer(status) => {
                return error(if status < 500 { "access-denied" } else { "operation-failed" });
            }
            Script::Lie | Script::ObeyAfterLooks(_) => self.model.edit(edit),
            _ => {
                self.model.edit(edit);
                self.model.apply();
            }
        }
        match self.script {
            Script::ObeyAndDropTheConnection => Response::Disconnect,
            _ => Response::Reply("<ok/>".to_owned()),
        }
    }
}
