//! An emulated `ha-agent hold`. It takes a fixed time to start a service.
//!
//! Once settled, it polls as the real one does. Until then it knows the leader from the other holders, which halves the cost of the set-up.

use super::{Site, inventory};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ha_agent::protocol::key::Key;
use ha_agent::protocol::sealed::HOLDER;
use policies::{
    BootId, HolderOrder, HolderReport, HolderRequest, HolderResponse, HolderStatus, Holding, LogIndex,
    Milestone, ServiceAssignment, ServiceMount, ServiceState, SpareReadiness,
};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// From the order to a running service. The emulated rack boots in the same time.
const START_TIME: Duration = Duration::from_millis(100);
const RESPONSE_MAX: Duration = Duration::from_secs(4);
/// The pause after a poll that no leader answered, unless the leader has asked for longer ones.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn run(site: Arc<Site>, n: usize, delay: Duration) -> io::Result<()> {
    let server = || site.servers.lock().get(n).map(|it| (it.runs(), it.key.clone(), it.is_settled));
    let mut report = HolderReport {
        boot: BootId(1),
        machine: Default::default(),
        sequence: 0,
        seen: LogIndex(0),
        status: HolderStatus::default(),
    };
    let (mut pause, mut known, mut retry_after) = (delay, None, RETRY_AFTER);
    // Set during a pause that this member has asked for.
    let mut leader = None;
    loop {
        sleep(std::mem::replace(&mut pause, retry_after)).await;
        let Some((true, key, is_settled)) = server() else { continue };
        if let Some((member, index)) = site.last_response.lock().filter(|_| !is_settled) {
            leader = Some(member);
            report.seen = if known.is_none() { index } else { report.seen };
        }
        report.sequence += 1;
        let request = HolderRequest::Poll { report: report.clone(), known: known.clone() };
        let response = match first_response(leader.take().as_slice(), n, &request, &key).await {
            Some(response) => Some(response),
            None => first_response(&site.members, n, &request, &key).await,
        };
        let Some((member, response)) = response else { continue };
        *site.last_response.lock() = Some((member, response.index));
        (report.seen, known) = (response.index, Some(response.tag));
        pause = Duration::from_millis(response.pause.0);
        (leader, retry_after) = ((!pause.is_zero()).then_some(member), pause.max(RETRY_AFTER));
        let status = match response.order {
            None => {
                let is_settled = report.status != HolderStatus::default();
                site.servers.lock().get_mut(n).into_iter().for_each(|it| it.is_settled = is_settled);
                continue;
            }
            Some(HolderOrder::Wait { .. }) => continue,
            Some(HolderOrder::Release { handover, prepare, .. }) => HolderStatus {
                released: handover.map(|it| it.token),
                prepared: prepare.into_iter().map(|it| (it.instance, SpareReadiness::default())).collect(),
                ..HolderStatus::default()
            },
            Some(HolderOrder::Hold(assignment)) => {
                sleep(START_TIME).await;
                site.starts.lock().insert(assignment.service.instance.clone(), (Instant::now(), n));
                site.servers.lock().get_mut(n).into_iter().for_each(|it| it.epoch = assignment.epoch);
                HolderStatus { holding: Some(running(*assignment)), ..HolderStatus::default() }
            }
        };
        if std::mem::replace(&mut report.status, status) != report.status {
            (pause, leader) = (Duration::ZERO, None);
        }
    }
}

fn running(ServiceAssignment { epoch, service, .. }: ServiceAssignment) -> Holding {
    Holding {
        instance: service.instance,
        epoch,
        volumes: service.mounts.iter().map(ServiceMount::volume).collect(),
        addresses: service.addresses.iter().map(|it| it.address.ip).collect(),
        reached: Some(Milestone::CheckPassed),
        state: ServiceState::Running,
        owners: Default::default(),
        warnings: vec![],
        is_address_taken: false,
        obstacle: None,
        failed_stops: Default::default(),
        wwids: Default::default(),
        unreserved: [].into(),
        faults: vec![],
        parts: vec![],
        restarted: None,
    }
}

/// Followers answer with an error. So does a member that is overloaded, and the holder then tries again.
async fn first_response(
    members: &[SocketAddr],
    n: usize,
    request: &HolderRequest,
    key: &Key,
) -> Option<(SocketAddr, HolderResponse)> {
    let call = async |member| {
        Some((member, timeout(RESPONSE_MAX, call(member, n, request, key)).await.ok()?.ok()??))
    };
    let mut calls = FuturesUnordered::new();
    for member in members {
        calls.push(call(*member));
    }
    loop {
        if let Some(response) = calls.next().await? {
            return Some(response);
        }
    }
}

async fn call(
    member: SocketAddr,
    n: usize,
    request: &HolderRequest,
    key: &Key,
) -> io::Result<Option<HolderResponse>> {
    let (body, pending) = HOLDER.write_request(request, None, key.clone())?;
    let (node, length) = (inventory::node(n), body.len());
    let head = format!(
        "POST /hold/{node} HTTP/1.1\r\nhost: {member}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
    );
    let (mut stream, mut response) = (TcpStream::connect(member).await?, vec![]);
    stream.write_all(&[head.as_bytes(), &body].concat()).await?;
    stream.read_to_end(&mut response).await?;
    let head_end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    Ok(head_end.and_then(|at| pending.read_response(response.get(at + 4..)?)))
}
