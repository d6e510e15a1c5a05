//! The machines' network cards.
//!
//! What this is: per machine, network path and member one UDP socket; what the agent sends to it goes on to the member
//! as long as cable, supply and switch port let it pass. So do the members' marks, the other way.
//! Why it exists: so the agent is the real one, and cutting a cable or closing a port really cuts it off.
//! What it never does: it changes no datagram, and passes on no list of members: the agent would send past its card.

use crate::rack::world::World;
use policies::NodeId;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tracing::debug;

/// Longest datagram that is forwarded, in bytes. A heartbeat has 64.
const DATAGRAM_MAX: usize = 2048;

/// Puts a card into a machine: path number `index`, a way to each member. Returns where the agent sends to.
pub async fn plug(
    tasks: &mut JoinSet<()>,
    world: &Arc<World>,
    node: &NodeId,
    index: usize,
    members: &[String],
) -> io::Result<Vec<String>> {
    let mut ways = Vec::new();
    for member in members {
        let socket = UdpSocket::bind(SocketAddr::new(world.description().api.ip(), 0)).await?;
        ways.push(socket.local_addr()?.to_string());
        tasks.spawn(forward(socket, world.clone(), node.clone(), index, member.clone()));
    }
    Ok(ways)
}

async fn forward(socket: UdpSocket, world: Arc<World>, node: NodeId, index: usize, member: String) {
    let (mut datagram, mut agent) = ([0; DATAGRAM_MAX], None);
    loop {
        // Errors on a UDP socket are those of an earlier send: a member that is not there. The next one may arrive.
        let (received, from) = match socket.recv_from(&mut datagram).await {
            Ok(received) => received,
            Err(error) => {
                debug!(%node, %error, "receive from the agent");
                continue;
            }
        };
        let Some(datagram) = datagram.get(..received) else { continue };
        if agent_protocol::heartbeat::peek_tag(datagram).is_ok() {
            agent = Some(from);
        }
        if datagram.starts_with(&agent_protocol::roster::HEAD) || !world.passes(&node, index) {
            continue;
        }
        let sent = match agent
            .filter(|agent| *agent != from && datagram.starts_with(&agent_protocol::watermark::HEAD))
        {
            Some(agent) => socket.send_to(datagram, agent).await,
            None => socket.send_to(datagram, &member).await,
        };
        if let Err(error) = sent {
            debug!(%node, %member, %error, "forward a heartbeat");
        }
    }
}
