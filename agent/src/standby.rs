//! A hot spare: polls the members' boot service for its role, loads the instance's kernel while the failed node is being fenced, and
//! signals when to boot it.
//!
//! A spare that is already running takes over in the time that a kernel needs to boot. It decides nothing: it loads and starts only
//! what the leader orders.
//!
//! The spare polls and nothing is pushed, so there is no channel into the node to secure, and no command that
//! could arrive late. If the new kernel sends no heartbeat, the leader powers the node off and on, because a
//! reset cannot be verified.

pub mod image_cache;

use crate::client::http::{self, WAIT};
use crate::client::leader::LeaderSearch;
use crate::disk::spare::CopyBooter;
use crate::node::kexec;
use image_cache::{HttpGetError, ImageCache, ImageFetchError, etag};
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use ureq::Agent;
use ureq::http::{StatusCode, header};
use vocabulary::{BootAssignment, BootRole, HttpUrl, Image, NodeId};

/// Maximum size of a member's response.
const ROLE_BYTES_MAX: u64 = 64 << 10;
/// Pause after something failed. An election takes less than a second.
const PAUSE: Duration = Duration::from_millis(500);

/// The file system type of an initial RAM disk without tmpfs (linux/magic.h), which nix does not define.
const RAMFS_MAGIC: FsType = FsType(0x8584_58f6);

#[derive(Debug)]
pub enum StandbyEvent {
    Log(String),
    /// The instance's kernel is loaded: start it.
    Boot(BootAssignment),
    /// The node must not run: switch it off.
    Halt(String),
}

#[derive(Debug, thiserror::Error)]
pub enum StandbyError {
    #[error(transparent)]
    Http(HttpGetError),
    #[error("{url} did not return a boot role (check boot_services)")]
    Role { url: String, source: serde_json::Error },
    #[error("image {name} is a network disk, but kexec can only start a Linux kernel; use a `linux` image")]
    NoKernel { name: String },
    #[error("cannot fetch image {name}")]
    Fetch {
        name: String,
        /// The file that failed, and the cause.
        source: ImageFetchError,
    },
    #[error("cannot load the kernel of {name}")]
    Load { name: String, source: io::Error },
    #[error("cannot offer the old disk")]
    Offer(#[source] io::Error),
}

pub struct Standby<T> {
    leader: LeaderSearch,
    node: NodeId,
    http: Agent,
    /// The ETag of the last response.
    etag: Option<String>,
    loaded: Option<BootAssignment>,
    cache: ImageCache,
    /// Boots an instance from the copy of its disk.
    spare: CopyBooter,
    /// The last logged line, to suppress repeats.
    last_logged: String,
    /// Delivers an event. Returns false once the receiver is gone.
    notify: T,
}

impl<T: FnMut(StandbyEvent) -> bool + Send + 'static> Standby<T> {
    /// Polls in its own thread until the receiver is gone.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(services: Vec<HttpUrl>, node: NodeId, config: PathBuf, notify: T) -> io::Result<()> {
        let spare = CopyBooter::new(config);
        let (http, last_logged, cache) = (http::client(), String::new(), ImageCache::default());
        let mut standby = Standby {
            leader: LeaderSearch::new(services),
            node,
            http,
            etag: None,
            loaded: None,
            cache,
            spare,
            last_logged,
            notify,
        };
        let work = move || while standby.step() {};
        std::thread::Builder::new().name("standby".into()).spawn(work)?;
        Ok(())
    }

    /// Polls once and acts on the response. Returns false once the receiver is gone.
    fn step(&mut self) -> bool {
        let done = self.poll_role().and_then(|role| match role {
            Some(role) => self.apply_role(role),
            None => Ok(None),
        });
        match done {
            Ok(None) => true,
            Ok(Some(StandbyEvent::Log(what))) => self.log(what),
            Ok(Some(event @ (StandbyEvent::Boot(_) | StandbyEvent::Halt(_)))) => {
                let is_delivered = (self.notify)(event);
                // If the boot or power-off fails, fetch the role and try again.
                self.etag = None;
                std::thread::sleep(PAUSE);
                is_delivered
            }
            Err(error) => {
                self.etag = None;
                self.leader.move_on();
                let is_delivered = self.log(vocabulary::causes(&error));
                std::thread::sleep(PAUSE);
                is_delivered
            }
        }
    }

    fn log(&mut self, what: String) -> bool {
        if what == self.last_logged {
            return true;
        }
        self.last_logged.clone_from(&what);
        (self.notify)(StandbyEvent::Log(what))
    }

    /// Returns the role if it has changed.
    fn poll_role(&mut self) -> Result<Option<BootRole>, StandbyError> {
        let Some(service) = self.leader.candidate() else {
            return Ok(None);
        };
        let url = format!("http://{}/boot/node/{}", service.authority(), self.node);
        let mut request = self.http.get(&url).header("Prefer", format!("wait={}", WAIT.as_secs()));
        if let Some(known) = &self.etag {
            request = request.header(header::IF_NONE_MATCH, known);
        }
        let http_error = |source| HttpGetError::Get { url: url.clone(), source: Box::new(source) };
        let failed = |source| StandbyError::Http(http_error(source));
        let mut response = request.call().map_err(failed)?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_MODIFIED => return Ok(None),
            status => return Err(StandbyError::Http(HttpGetError::Status { url, status })),
        }
        let text =
            response.body_mut().with_config().limit(ROLE_BYTES_MAX).read_to_string().map_err(failed)?;
        let role = serde_json::from_str(&text).map_err(|source| StandbyError::Role { url, source })?;
        self.etag = etag(&response);
        Ok(Some(role))
    }

    fn apply_role(&mut self, role: BootRole) -> Result<Option<StandbyEvent>, StandbyError> {
        let role_text = role.to_string();
        Ok(Some(match role {
            BootRole::Boots(booting) => {
                self.prepare(&booting)?;
                StandbyEvent::Boot(booting)
            }
            // Load nothing yet: the kernel is on the volume, which is not yet assigned to this node.
            BootRole::Stands { prepares: Some(BootAssignment { disk: true, .. }), .. } => {
                StandbyEvent::Log(role_text)
            }
            BootRole::Stands { prepares: Some(booting), .. } => {
                self.prepare(&booting)?;
                StandbyEvent::Log(format!("{role_text}: loaded"))
            }
            BootRole::Halts { why } => StandbyEvent::Halt(why),
            BootRole::Offers { .. } => {
                let notify = &mut self.notify;
                self.spare
                    .offer(&mut |line| _ = notify(StandbyEvent::Log(line)))
                    .map_err(StandbyError::Offer)?;
                // Fetch the role again even if it is unchanged: offering the old disk to a different host yields the same role.
                self.etag = None;
                StandbyEvent::Log("the offer of the old disk has ended".to_owned())
            }
            BootRole::Stands { image, prepares: None, .. } => {
                StandbyEvent::Log(match self.prefetch(&image) {
                    Ok(()) => role_text,
                    Err(reason) => format!("{role_text}; preloading failed: {}", vocabulary::causes(&reason)),
                })
            }
            BootRole::Local { .. } | BootRole::Waits { .. } => StandbyEvent::Log(role_text),
        }))
    }

    /// Prefetches the spare's own image, which instances often use too. This is only an optimization: missing files are fetched on
    /// demand.
    fn prefetch(&mut self, image: &Image) -> Result<(), ImageFetchError> {
        match image {
            Image::Linux { kernel, initrd, .. } => {
                let urls: Vec<String> = [kernel].into_iter().chain(initrd).cloned().collect();
                self.cache.prefetch(&self.http, &urls)
            }
            Image::San { .. } => Ok(()),
        }
    }

    /// Loads the kernel, unless it is loaded.
    fn prepare(&mut self, booting: &BootAssignment) -> Result<(), StandbyError> {
        if self.loaded.as_ref() == Some(booting) {
            return Ok(());
        }
        self.loaded = None;
        if booting.disk {
            self.spare
                .load()
                .map_err(|source| StandbyError::Load { name: booting.instance.to_string(), source })?;
            self.loaded = Some(booting.clone());
            return Ok(());
        }
        let name = &booting.name;
        let Some(Image::Linux { kernel, initrd, args }) = &booting.image else {
            return Err(StandbyError::NoKernel { name: name.clone() });
        };
        let not_fetched = |source| StandbyError::Fetch { name: name.clone(), source };
        let kernel = self.cache.fetch(&self.http, std::slice::from_ref(kernel)).map_err(not_fetched)?;
        // The kernel reads concatenated RAM disks as one.
        let initrd = match initrd.as_slice() {
            [] => None,
            initrd => Some(self.cache.fetch(&self.http, initrd).map_err(not_fetched)?),
        };
        let failed = |source| StandbyError::Load { name: name.clone(), source };
        kexec::load(&kernel, initrd.as_ref(), args).map_err(failed)?;
        self.loaded = Some(booting.clone());
        Ok(())
    }
}

/// Whether the root file system is in memory, so that a kexec or power-off loses nothing.
///
/// # Errors
/// The file system type cannot be read.
pub fn root_is_in_memory() -> io::Result<bool> {
    let kind = statfs("/")?.filesystem_type();
    Ok(kind == TMPFS_MAGIC || kind == RAMFS_MAGIC)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::sync::mpsc;

    /// A fake member that serves these responses in order, one per connection, and forwards the requests.
    pub(crate) fn member(responses: Vec<String>) -> (HttpUrl, mpsc::Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let (sender, requests) = mpsc::channel();
        std::thread::spawn(move || {
            for response in responses {
                let (mut stream, _) = listener.accept().unwrap();
                let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
                let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                sender.send(request.join("\n").to_lowercase()).unwrap();
                stream.write_all(response.as_bytes()).unwrap();
            }
        });
        (url, requests)
    }

    pub(crate) fn role_response(role: &str, etag: &str) -> String {
        let length = role.len();
        format!(
            "HTTP/1.1 200 OK\r\nETag: \"{etag}\"\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{role}"
        )
    }

    pub(crate) const UNCHANGED: &str = "HTTP/1.1 304 Not Modified\r\nConnection: close\r\n\r\n";

    #[test]
    fn it_tries_the_next_member_waits_for_changes_and_logs_its_role() {
        let (leader, requests) = member(vec![
            role_response(r#"{"role":"waits","why":"an election"}"#, "a"),
            UNCHANGED.to_owned(),
            role_response(r#"{"role":"strange"}"#, "b"),
            role_response(r#"{"role":"halts","why":"s1 is quarantined by f7"}"#, "c"),
        ]);
        let (notify, event) = mpsc::channel();
        let services = vec!["http://127.0.0.1:1".parse().unwrap(), leader.clone(), leader];
        Standby::start(services, "s1".parse().unwrap(), PathBuf::new(), move |what| {
            notify.send(what).is_ok()
        })
        .unwrap();
        let last_logged = |event: StandbyEvent| match event {
            StandbyEvent::Log(text) => text,
            StandbyEvent::Boot(_) | StandbyEvent::Halt(_) => panic!("{event:?}"),
        };
        let text = last_logged(event.recv().unwrap());
        assert!(text.starts_with("cannot get http://127.0.0.1:1/boot/node/s1: "), "{text}");
        assert_eq!(last_logged(event.recv().unwrap()), "waits: an election");
        let text = last_logged(event.recv().unwrap());
        assert!(text.contains("boot role (check boot_services): unknown variant `strange`"), "{text}");
        assert!(
            matches!(event.recv().unwrap(), StandbyEvent::Halt(reason) if reason == "s1 is quarantined by f7")
        );
        let first = requests.recv().unwrap();
        assert!(first.starts_with("get /boot/node/s1 ") && first.contains("prefer: wait=2"), "{first}");
        assert!(!first.contains("if-none-match"), "it knows nothing yet: {first}");
        assert!(requests.recv().unwrap().contains("if-none-match: \"a\""), "it waits for another answer");
    }

    #[test]
    fn a_role_that_is_a_disk_in_the_network_is_refused_with_a_reason() {
        let booting = BootAssignment {
            instance: "web".parse().unwrap(),
            epoch: vocabulary::Epoch(2),
            name: "san".to_owned(),
            image: Some(Image::San { uri: "iscsi:h:::1:iqn.t".to_owned() }),
            initiator: None,
            disk: false,
        };
        let role = serde_json::to_string(&BootRole::Boots(booting)).unwrap();
        let (leader, _asked) = member(vec![role_response(&role, "a")]);
        let (notify, event) = mpsc::channel();
        Standby::start(vec![leader], "s1".parse().unwrap(), PathBuf::new(), move |what| {
            notify.send(what).is_ok()
        })
        .unwrap();
        let expected =
            "image san is a network disk, but kexec can only start a Linux kernel; use a `linux` image";
        assert!(matches!(event.recv().unwrap(), StandbyEvent::Log(text) if text == expected));
    }
}
