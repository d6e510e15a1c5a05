//! A BMC that answers as one in a recording did.

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use fencing::survey::{Exchange, Messages};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

const CHASSIS_CONTROL: (u8, u8) = (0, 2);
const GET_SDR: (u8, u8) = (0x0a, 0x23);

pub(crate) struct Replay {
    /// Each period ends with a power command that the BMC has accepted.
    periods: Vec<Vec<Messages>>,
    now: usize,
}

impl Replay {
    pub(crate) fn new(exchanges: &[Exchange]) -> Replay {
        let messages = Vec::from_iter(exchanges.iter().map(|it| it.messages.clone()));
        Replay { periods: messages.split_inclusive(switches_power).map(<[_]>::to_vec).collect(), now: 0 }
    }

    /// The completion code and the data; `None` for a request that is not recorded.
    pub(crate) fn answer_ipmi(&mut self, asked: (u8, u8), data: &[u8]) -> Option<(u8, Vec<u8>)> {
        // A reservation's number is different each time.
        let ignored = if asked == GET_SDR { 2 } else { 0 };
        let is_asked = |it: &Messages| match it {
            Messages::Ipmi { net_fn, command, request, .. } => {
                (*net_fn, *command) == asked && request.get(ignored..) == data.get(ignored..)
            }
            Messages::Redfish { .. } => false,
        };

        let Messages::Ipmi { completion, response, .. } = self.answer(is_asked)? else { return None };
        Some((completion, response))
    }

    /// The last answer of the present period, which is the one after the power has settled; or else that of the nearest period.
    fn answer(&mut self, is_asked: impl Fn(&Messages) -> bool) -> Option<Messages> {
        let (past, future) = self.periods.split_at(self.periods.len().min(self.now + 1));
        let mut periods = past.iter().rev().chain(future);
        let answer = periods.find_map(|period| period.iter().rfind(|it| is_asked(it)))?.clone();

        self.now += usize::from(switches_power(&answer));
        Some(answer)
    }

    pub(crate) async fn serve_redfish(self) -> SocketAddr {
        let router = Router::new().fallback(answer_redfish).with_state(Arc::new(Mutex::new(self)));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });
        address
    }
}

fn switches_power(messages: &Messages) -> bool {
    match messages {
        Messages::Redfish { request, status, .. } => request.get("ResetType").is_some() && *status < 300,
        Messages::Ipmi { net_fn, command, completion, .. } => {
            (*net_fn, *command) == CHASSIS_CONTROL && *completion == 0
        }
    }
}

async fn answer_redfish(
    State(replay): State<Arc<Mutex<Replay>>>,
    verb: Method,
    uri: Uri,
    body: Bytes,
) -> (StatusCode, HeaderMap, String) {
    let sent: Value = serde_json::from_slice(&body).unwrap_or_default();
    let is_asked = |it: &Messages| match it {
        Messages::Redfish { method, path, request, .. } => {
            method == verb.as_str() && path == uri.path() && *request == sent
        }
        Messages::Ipmi { .. } => false,
    };

    let Some(Messages::Redfish { status, headers, response, .. }) = replay.lock().unwrap().answer(is_asked)
    else {
        return (StatusCode::NOT_FOUND, HeaderMap::new(), String::new());
    };
    let headers =
        headers.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()));
    let body = if response.is_null() { String::new() } else { response.to_string() };
    (StatusCode::from_u16(status).unwrap(), headers.collect(), body)
}
