//! Hellos and their replies. A forged hello hides a dead holder, and a forged acknowledgement lets one rest that nobody can wake.

use super::{IngestHarness, NAMES, Script, key};
use agent_protocol::heartbeat::NodeTag;
use agent_protocol::hello;
use agent_protocol::key::Key;
use policies::{BootId, Hello, HelloReplyKind, RestDigest};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use supervisor::detect::ingest::{AddressedReply, Command};

/// Only a value: this target opens no socket.
const HOLDER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

fn draw_hello(script: &mut Script<'_>) -> (&'static str, Hello) {
    let name = NAMES[usize::from(script.byte()) % NAMES.len()];
    let [boot, sequence, digest, flag] = [(); 4].map(|()| u64::from(script.byte()));
    (
        name,
        Hello {
            boot: BootId(boot),
            sequence,
            digest: RestDigest(digest),
            wants_acknowledgement: flag & 1 != 0,
        },
    )
}

impl IngestHarness {
    fn key_of(&self, node: NodeTag) -> Option<Key> {
        self.keys.get(&node.0).copied().map(key)
    }

    /// A hello as a holder makes it, with this or that key.
    pub(super) fn hello(&mut self, script: &mut Script<'_>) {
        let (name, drawn) = draw_hello(script);
        let signer = key(script.byte() % 4);
        let datagram = hello::encode(NodeTag::of(name), &drawn, &signer);
        assert_eq!(hello::verify(&datagram, &signer), Some(drawn));

        self.deliver(&datagram);
        self.sent.push(datagram.to_vec());
    }

    /// The member signs a reply, which is then sent back to it.
    pub(super) fn reply_to_hello(&mut self, script: &mut Script<'_>) {
        let (name, drawn) = draw_hello(script);
        let kind = if drawn.wants_acknowledgement {
            HelloReplyKind::Acknowledgement
        } else {
            HelloReplyKind::WakeUp
        };
        let reply = drawn.reply(kind);
        let addressed = AddressedReply { node: name.parse().expect("a name"), to: HOLDER, reply };
        self.table.apply_command(Command::ReplyToHellos(vec![addressed]), self.now);

        let (signed, node_key) = (self.table.take_hello_replies(), self.key_of(NodeTag::of(name)));
        assert_eq!(signed.len(), usize::from(node_key.is_some()), "only an enrolled node gets a reply, once");

        if let Some(((to, datagram), node_key)) = signed.first().zip(node_key) {
            assert_eq!((*to, hello::verify_reply(datagram, &node_key)), (HOLDER, Some(reply)));
            self.deliver(datagram);
            self.sent.push(datagram.to_vec());
        }
    }

    /// Exactly the authentic hellos of enrolled nodes are passed on. Returns true for any datagram in that format.
    pub(super) fn divert_hello(&mut self, datagram: &[u8]) -> bool {
        check_as_holder(datagram);
        let is_diverted = self.table.divert_hello(datagram, || Some(HOLDER));
        self.table.pass_hellos_on();

        let passed_on = self.hellos.try_recv().ok().map(|it| (NodeTag::of(it.node.as_str()), it.hello));
        assert_eq!(passed_on, self.authentic_hello(datagram));
        assert!(self.table.take_hello_replies().is_empty(), "a reply that no leader has decided");
        is_diverted
    }

    fn authentic_hello(&self, datagram: &[u8]) -> Option<(NodeTag, Hello)> {
        let node = hello::peek_tag(datagram, hello::Kind::Hello)?;
        let node_key = self.key_of(node)?;
        let decoded = hello::verify(datagram, &node_key)?;
        (hello::encode(node, &decoded, &node_key) == datagram).then_some((node, decoded))
    }
}

/// A holder accepts only what was signed as a reply, with its key.
fn check_as_holder(datagram: &[u8]) {
    for node_key in (0..4).map(key) {
        let Some(reply) = hello::verify_reply(datagram, &node_key) else { continue };
        let node = hello::peek_tag(datagram, hello::Kind::Reply)
            .expect("another kind of datagram passes for a reply");
        assert_eq!(hello::encode_reply(node, &reply, &node_key), datagram, "a reply has one form");
    }
}

pub(super) fn seed() -> Vec<u8> {
    let hello = |node, key_number| [135, node, 1, 5, 9, 1, key_number];
    let reply = |node, acknowledges| [199, node, 1, 5, 9, acknowledges];
    let damage = [2, 9, 0, 1];
    [&hello(0, 1)[..], &hello(1, 0), &reply(1, 0), &reply(0, 1), &hello(0, 0), &damage, &reply(0, 0), &damage]
        .concat()
}
