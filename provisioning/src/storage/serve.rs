//! The HTTPS API for members: the storage protocol (`protocol`), with a bearer token.
//!
//! Why it exists: to expose reading and changing volumes and their snapshots, and nothing else.
//! What it never does: respond without a valid bearer token, or report a volume's state when tgt cannot be queried (it returns 503).

use super::config::{Config, ConfigError, read, read_private};
use super::protocol::{SnapshotChange, VolumeChange};
use super::reconciler::{ChangeError, Reconciler};
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use zeroize::Zeroizing;

/// Most connections at once: a few for each member.
const CONNECTIONS_MAX: usize = 64;
/// Longest time for a handshake and for a request's headers.
const HEADER_MAX: Duration = Duration::from_secs(10);
/// Longest body of a request, in bytes. A change has a few hundred.
const BODY_MAX: usize = 16 * 1024;
/// Interval of background reconciliation. After a tgtd restart, initiators have no access to their volumes until the next run.
const RECONCILE_EVERY: Duration = Duration::from_secs(1);
/// Pause after a failed accept (out of descriptors), so that it does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Config(ConfigError),
    #[error("cannot set up TLS with `certificate` and `key`")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot listen on {address}")]
    Listen { address: std::net::SocketAddr, source: std::io::Error },
}

#[derive(Clone)]
struct StorageApi {
    reconciler: Arc<Reconciler>,
    token: Arc<Zeroizing<String>>,
}

/// Reads every file that the configuration names, as [`serve`] does, and checks the volumes' backings.
///
/// # Errors
/// [`ServeError`], which names the file or backing and what is wrong with it.
pub fn check(config: &Config) -> Result<(), ServeError> {
    prepare(config)?;
    config.check_backings().map_err(ServeError::Config)
}

fn prepare(config: &Config) -> Result<(Zeroizing<String>, Option<TlsAcceptor>), ServeError> {
    let token = config.token().map_err(ServeError::Config)?;
    config.check_secrets().map_err(ServeError::Config)?;
    config.check_overlaps().map_err(ServeError::Config)?;
    Ok((token, acceptor(config)?))
}

/// Serves requests and reconciles tgt periodically until `stop` resolves. tgt keeps its configuration afterwards.
///
/// # Errors
/// [`ServeError`] if it cannot begin.
pub async fn serve(
    config: &Config,
    reconciler: Reconciler,
    stop: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let (token, tls) = prepare(config)?;
    let reconciler = Arc::new(reconciler);
    let router = router(StorageApi { reconciler: Arc::clone(&reconciler), token: Arc::new(token) });
    let mut connections = JoinSet::new();
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // The loop is not spawned as a task, so that a panic in it ends the process. Nothing but this loop restores the initiators' access.
    let reconciling = reconcile_loop(&reconciler);
    tokio::pin!(stop, reconciling);
    let listener = tokio::select! {
        biased;
        listener = listen(config.listen) => listener?,
        () = &mut stop => return Ok(()),
        never = &mut reconciling => match never {},
    };
    tracing::info!(listen = %config.listen, volumes = config.volumes.len(), "serving");
    loop {
        let accept = async {
            let slot = Arc::clone(&slots).acquire_owned().await;
            (slot, listener.accept().await)
        };
        tokio::select! {
            () = &mut stop => return Ok(()),
            never = &mut reconciling => match never {},
            Some(ended) = connections.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "a connection handler panicked; report this as a bug");
                }
            }
            (slot, accepted) = accept => match accepted {
                Ok((stream, address)) => {
                    let (tls, router) = (tls.clone(), router.clone());
                    connections.spawn(async move {
                        connection(stream, tls, router).await;
                        tracing::debug!(%address, "connection ended");
                        drop(slot);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection; retrying");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

/// Binds the address. Waits if this host does not have the address yet, as can happen after a power cut. Meanwhile, reconciliation restores
/// the initiators' access.
async fn listen(address: std::net::SocketAddr) -> Result<TcpListener, ServeError> {
    let mut is_logged = false;
    loop {
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == std::io::ErrorKind::AddrNotAvailable => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(%address, "this machine does not have the address; waiting for it. Check `ip address` and `listen`");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            bound => return bound.map_err(|source| ServeError::Listen { address, source }),
        }
    }
}

/// Reconciles periodically, because tgtd may restart or somebody else may change our targets.
async fn reconcile_loop(reconciler: &Reconciler) -> Infallible {
    let mut every = tokio::time::interval(RECONCILE_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut before = vec![];
    loop {
        every.tick().await;
        let errors: Vec<String> =
            reconciler.reconcile().await.iter().map(|error| vocabulary::causes(error)).collect();
        if errors != before {
            errors
                .iter()
                .for_each(|error| tracing::warn!(error, "tgt is not in the desired state; retrying"));
            if errors.is_empty() {
                tracing::info!("tgt is in the desired state");
            }
            before = errors;
        }
    }
}

fn acceptor(config: &Config) -> Result<Option<TlsAcceptor>, ServeError> {
    let (Some(certificate), Some(key)) = (&config.certificate, &config.key) else { return Ok(None) };
    let chain = read(certificate).map_err(ServeError::Config)?;
    let key = read_private(key).map_err(ServeError::Config)?;
    let build = || -> Result<ServerConfig, Box<dyn std::error::Error + Send + Sync>> {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
        let provider = transport::tls::provider();
        Ok(ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?)
    };
    Ok(Some(TlsAcceptor::from(Arc::new(build().map_err(ServeError::Tls)?))))
}

async fn connection(stream: TcpStream, tls: Option<TlsAcceptor>, router: Router) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    match tls {
        None => http(stream, router).await,
        Some(tls) => match tokio::time::timeout(HEADER_MAX, tls.accept(stream)).await {
            Ok(Ok(stream)) => http(stream, router).await,
            Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
            Err(_) => tracing::debug!("TLS handshake timed out"),
        },
    }
}

async fn http(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, router: Router) {
    let mut server = auto::Builder::new(TokioExecutor::new()).http1_only();
    server.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_MAX);
    let service = TowerToHyperService::new(router);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(error, "connection");
    }
}

fn router(api: StorageApi) -> Router {
    Router::new()
        .route("/v1/volumes/{name}", get(get_volume).put(change))
        .route("/v1/snapshots/{name}", get(get_snapshots).put(make_snapshot))
        .route("/v1/new-volumes/{name}", put(create))
        .route("/v1/restores/{name}", get(get_restores).put(restore))
        .route("/v1/readings/volumes", post(read_volumes))
        .route("/v1/config/initiators", get(initiators))
        .layer(middleware::from_fn_with_state(api.clone(), admit))
        .layer(DefaultBodyLimit::max(BODY_MAX))
        .with_state(api)
}

async fn admit(State(api): State<StorageApi>, request: Request, next: Next) -> Response {
    let presented = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let presented = presented.and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default();
    match bool::from(presented.as_bytes().ct_eq(api.token.as_bytes())) {
        true => next.run(request).await,
        false => (StatusCode::UNAUTHORIZED, "wrong or missing token; send the content of `token_file`\n")
            .into_response(),
    }
}

async fn initiators(State(api): State<StorageApi>) -> Response {
    Json(api.reconciler.initiators()).into_response()
}

async fn get_volume(
    State(api): State<StorageApi>,
    Path(name): Path<String>,
) -> Result<Response, StorageApiError> {
    Ok(Json(api.reconciler.look(&name).await?).into_response())
}

async fn read_volumes(State(api): State<StorageApi>, body: Bytes) -> Result<Response, StorageApiError> {
    let readings = api.reconciler.look_many(read_body(&body)?).await.map_err(ChangeError::Unknown)?;
    Ok(Json(readings).into_response())
}

async fn change(
    State(api): State<StorageApi>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<StatusCode, StorageApiError> {
    let change: VolumeChange = read_body(&body)?;
    api.reconciler.change(&name, &change).await?;
    Ok(StatusCode::OK)
}

async fn get_snapshots(
    State(api): State<StorageApi>,
    Path(name): Path<String>,
) -> Result<Response, StorageApiError> {
    Ok(Json(api.reconciler.snapshots(&name).await?).into_response())
}

async fn make_snapshot(
    State(api): State<StorageApi>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<StatusCode, StorageApiError> {
    let change: SnapshotChange = read_body(&body)?;
    api.reconciler.snapshot(&name, &change).await?;
    Ok(StatusCode::OK)
}

async fn create(
    State(api): State<StorageApi>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<(), StorageApiError> {
    Ok(api.reconciler.create(&name, read_body(&body)?).await?)
}

async fn get_restores(
    State(api): State<StorageApi>,
    Path(name): Path<String>,
) -> Result<Response, StorageApiError> {
    Ok(Json(api.reconciler.restores(&name).await?).into_response())
}

async fn restore(
    State(api): State<StorageApi>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<(), StorageApiError> {
    Ok(api.reconciler.restore(&name, &read_body(&body)?).await?)
}

fn read_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, StorageApiError> {
    serde_json::from_slice(body).map_err(StorageApiError::InvalidBody)
}

enum StorageApiError {
    /// The request body is not a valid change.
    InvalidBody(serde_json::Error),
    Change(ChangeError),
}

impl From<ChangeError> for StorageApiError {
    fn from(error: ChangeError) -> StorageApiError {
        StorageApiError::Change(error)
    }
}

impl IntoResponse for StorageApiError {
    fn into_response(self) -> Response {
        match self {
            StorageApiError::InvalidBody(error) => {
                (StatusCode::BAD_REQUEST, error.to_string()).into_response()
            }
            StorageApiError::Change(ChangeError::NotFound(not_there)) => {
                (StatusCode::NOT_FOUND, Json(not_there)).into_response()
            }
            StorageApiError::Change(ChangeError::Conflict(conflict)) => {
                (StatusCode::CONFLICT, Json(conflict)).into_response()
            }
            StorageApiError::Change(ChangeError::InvalidRequest(reason)) => {
                (StatusCode::UNPROCESSABLE_ENTITY, reason).into_response()
            }
            StorageApiError::Change(error @ ChangeError::NotMade(_)) => {
                (StatusCode::FAILED_DEPENDENCY, error.to_string()).into_response()
            }
            StorageApiError::Change(ChangeError::Unknown(reason)) => {
                (StatusCode::SERVICE_UNAVAILABLE, vocabulary::causes(&reason)).into_response()
            }
        }
    }
}
