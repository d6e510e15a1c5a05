//! Authenticates tenants by their Keystone token, at a cloud of the inventory.
//!
//! The owner of a cloud project can manage its instances here without a separate account. A token is accepted only if Keystone
//! validated it within the last minute, and is never stored or logged.
//!
//! Every configured cloud is trusted to report a token's project.

use crate::security::auth::{Caller, Role, Scope};
use crate::security::clouds::Clouds;
use openstack::{CallError, TokenSubject};
use parking_lot::{Mutex, MutexGuard};
use policies::{ClusterState, Provider, ProviderId, ProviderKind, TenantId, Wall};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

/// Maximum length in bytes of a token that is sent to Keystone. Fernet tokens have about 200, JWS tokens about 1,000.
const TOKEN_BYTES_MAX: usize = 4096;
/// How long a validation is cached, and so how long a revoked token still works. Shorter: each screen of `hactl watch` queries
/// Keystone. keystonemiddleware's default is 300 s.
pub(crate) const CACHE_TTL_MAX: Duration = Duration::from_secs(60);
/// Maximum number of cached tokens, a few hundred bytes each. With more tenants, Keystone is queried more often.
const CACHED_TOKENS_MAX: usize = 4096;
/// Time limit for Keystone: `hactl` tries two members at worst and gives up after 10 s. A response takes about 100 ms.
const VALIDATE_MAX: Duration = Duration::from_secs(3);
/// Maximum number of concurrent validations, so that anonymous callers cannot overload Keystone.
const VALIDATIONS_MAX: usize = 8;
/// Backoff after a cloud has not responded.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Maximum length in bytes of a logged user name. The user's id replaces a longer name.
const USER_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TenantAuthError {
    #[error("tenant login is unavailable: no cloud is configured")]
    NoCloud,
    /// The inventory has several clouds, and the request names none.
    #[error("several clouds are configured")]
    AmbiguousCloud,
    #[error("there is no cloud of that name")]
    UnknownCloud,
    /// Keystone does not know the token, or it has expired.
    #[error("your Keystone token is invalid or has expired")]
    InvalidToken,
    /// The token has no project, or its project id is not a valid tenant id.
    #[error("your token is not scoped to a project")]
    NoProject,
    /// The token has none of the supported roles.
    #[error("you need the role reader, member or admin in project {0}")]
    NoRole(TenantId),
    /// Keystone could not be queried; this member's log has the reason.
    #[error("cannot validate your token with the Keystone of {0}")]
    Unavailable(ProviderId),
}

/// Validates tokens, and caches the results.
#[derive(Debug)]
pub struct Tenants {
    clouds: Clouds,
    cache: Mutex<TokenCache>,
    validations: Semaphore,
}

/// A cloud and a token's hash. Tokens are random enough for a plain hash to protect them.
type TokenCacheKey = (ProviderId, [u8; blake3::OUT_LEN]);

#[derive(Debug, Default)]
struct TokenCache {
    callers: BTreeMap<TokenCacheKey, Caller>,
    /// Clouds that did not respond, with the time when they may be queried again.
    retry_at: BTreeMap<ProviderId, Instant>,
}

impl Tenants {
    /// `clouds` must have its own sessions, so that unauthenticated requests cannot delay a failover.
    pub fn new(clouds: Clouds) -> Tenants {
        Tenants { clouds, cache: Mutex::default(), validations: Semaphore::new(VALIDATIONS_MAX) }
    }

    /// Returns the caller that this token identifies. `now` is this machine's clock, against which the token's expiry is checked.
    pub async fn caller(
        &self,
        provider: &Provider,
        token: &Zeroizing<String>,
        now: Wall,
    ) -> Result<Caller, TenantAuthError> {
        // Keystone tokens are base64 with dots. Reject malformed input here: it would cost a Keystone request, and could look like a refusal
        // of our own token.
        let is_well_formed =
            (1..=TOKEN_BYTES_MAX).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_well_formed {
            return Err(TenantAuthError::InvalidToken);
        }
        let hash = blake3::derive_key("ha-supervisor 2026-11 Keystone token v1", token.as_bytes());
        let key = (provider.name.clone(), hash);
        if let Some(caller) = self.cached(&key) {
            return Ok(caller);
        }
        let requested_at = Instant::now();
        let subject = self
            .validate(provider, token, requested_at + VALIDATE_MAX)
            .await?
            .ok_or(TenantAuthError::InvalidToken)?;
        let caller = caller(&subject, requested_at, now)?;
        self.cache().insert(key, caller.clone(), Instant::now());
        Ok(caller)
    }

    fn cached(&self, key: &TokenCacheKey) -> Option<Caller> {
        let cache = self.cache();
        cache.callers.get(key).filter(|caller| until(caller) > Some(Instant::now())).cloned()
    }

    async fn validate(
        &self,
        provider: &Provider,
        token: &Zeroizing<String>,
        deadline: Instant,
    ) -> Result<Option<TokenSubject>, TenantAuthError> {
        let unavailable = || TenantAuthError::Unavailable(provider.name.clone());
        let is_backing_off =
            self.cache().retry_at.get(&provider.name).is_some_and(|until| *until > Instant::now());
        if is_backing_off {
            return Err(unavailable());
        }
        let place = timeout_at(deadline, self.validations.acquire()).await;
        let (Ok(Ok(_place)), cloud) = (place, self.clouds.cloud(provider)) else { return Err(unavailable()) };
        let subject = match cloud {
            Ok(cloud) => cloud.subject(token, deadline).await,
            Err(reason) => {
                Err(CallError::Unusable { doing: "use it".to_owned(), reason: reason.to_string() })
            }
        };
        subject.map_err(|error| {
            tracing::warn!(
                provider = provider.name.as_str(),
                error = policies::causes(&error),
                "cannot validate Keystone tokens; tenant requests are refused"
            );
            // Back off only if Keystone does not respond: an odd token that makes it fail must not lock out others.
            if matches!(error, CallError::Unreachable { .. } | CallError::NoResponse { .. }) {
                self.cache().retry_at.insert(provider.name.clone(), Instant::now() + RETRY_AFTER);
            }
            unavailable()
        })
    }

    fn cache(&self) -> MutexGuard<'_, TokenCache> {
        self.cache.lock()
    }
}

impl TokenCache {
    fn insert(&mut self, key: TokenCacheKey, caller: Caller, now: Instant) {
        if self.callers.len() >= CACHED_TOKENS_MAX {
            self.callers.retain(|_, caller| until(caller) > Some(now));
        }
        if self.callers.len() >= CACHED_TOKENS_MAX {
            let first = self.callers.iter().min_by_key(|(_, caller)| until(caller));
            if let Some(key) = first.map(|(key, _)| key.clone()) {
                self.callers.remove(&key);
            }
        }
        self.callers.insert(key, caller);
    }
}

fn until(caller: &Caller) -> Option<Instant> {
    match caller.scope {
        Scope::Tenant { until, .. } => Some(until),
        Scope::Cluster => None,
    }
}

/// Returns the cloud to validate against: the named one, or the only one.
///
/// # Errors
/// [`TenantAuthError`] if there is no such cloud, or the choice is ambiguous.
pub fn cloud(state: &ClusterState, named: Option<&str>) -> Result<Provider, TenantAuthError> {
    let is_cloud = |provider: &&Provider| matches!(provider.kind, ProviderKind::Openstack { .. });
    let mut clouds = state.providers.values().filter(is_cloud);
    if let Some(named) = named {
        return clouds
            .find(|cloud| cloud.name.as_str() == named)
            .cloned()
            .ok_or(TenantAuthError::UnknownCloud);
    }
    match (clouds.next(), clouds.next()) {
        (None, _) => Err(TenantAuthError::NoCloud),
        (Some(only), None) => Ok(only.clone()),
        (Some(_), Some(_)) => Err(TenantAuthError::AmbiguousCloud),
    }
}

/// Maps a token's subject to a caller. A role means the same in each project, and grants nothing outside it. Keystone also lists
/// implied roles.
fn caller(subject: &TokenSubject, requested_at: Instant, now: Wall) -> Result<Caller, TenantAuthError> {
    let project = subject.project.as_ref().and_then(|project| project.as_str().parse::<TenantId>().ok());
    let tenant = project.ok_or(TenantAuthError::NoProject)?;
    let has = |role: &str| subject.roles.iter().any(|has| has.eq_ignore_ascii_case(role));
    let role = match (has("member") || has("admin"), has("reader")) {
        (true, _) => Role::Operator,
        (false, true) => Role::Reader,
        (false, false) => return Err(TenantAuthError::NoRole(tenant)),
    };
    let left = u64::try_from(subject.expires.as_millisecond()).unwrap_or(0).saturating_sub(now.0);
    let until = requested_at + Duration::from_millis(left).min(CACHE_TTL_MAX);
    let user = [&subject.user_name, &subject.user].into_iter().find(|name| is_plain(name));
    let name = format!("tenant/{tenant}/{}", user.map_or("unnamed", String::as_str));
    Ok(Caller { name, role, scope: Scope::Tenant { tenant, until } })
}

/// Whether a user name is safe to log. Names are free text, and a logged one must not be mistakable for something else.
fn is_plain(name: &str) -> bool {
    (1..=USER_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(project: Option<&str>, roles: &[&str], user_name: &str) -> TokenSubject {
        TokenSubject {
            user: "5767".to_owned(),
            user_name: user_name.to_owned(),
            project: project.map(|project| project.parse().unwrap()),
            roles: roles.iter().map(|&role| role.to_owned()).collect(),
            expires: jiff::Timestamp::from_second(1000).unwrap(),
        }
    }

    fn name_and_role(subject: &TokenSubject) -> Result<(String, Role), TenantAuthError> {
        caller(subject, Instant::now(), Wall(0)).map(|caller| (caller.name, caller.role))
    }

    #[test]
    fn a_role_counts_in_its_project_and_an_admin_is_no_more_than_a_member() {
        let of = |roles: &[&str]| name_and_role(&subject(Some("bf73"), roles, "eve"));
        let name = || "tenant/bf73/eve".to_owned();
        assert_eq!(of(&["reader"]), Ok((name(), Role::Reader)));
        assert_eq!(of(&["member", "reader"]), Ok((name(), Role::Operator)));
        assert_eq!(of(&["Admin"]), Ok((name(), Role::Operator)));
        assert_eq!(of(&["auditor"]), Err(TenantAuthError::NoRole("bf73".parse().unwrap())));
        for project in [None, Some("No Project Of Ours")] {
            assert_eq!(name_and_role(&subject(project, &["admin"], "eve")), Err(TenantAuthError::NoProject));
        }
        let admin = caller(&subject(Some("bf73"), &["admin"], "eve"), Instant::now(), Wall(0)).unwrap();
        assert!(matches!(admin.scope, Scope::Tenant { .. }));
    }

    #[test]
    fn a_user_s_name_looks_like_nothing_else() {
        for name in ["", "a b", "a/b", "line\nbreak", &"x".repeat(65), "é"] {
            assert_eq!(
                name_and_role(&subject(Some("p"), &["member"], name)).unwrap().0,
                "tenant/p/5767",
                "{name:?}"
            );
        }
    }

    #[test]
    fn nothing_is_believed_for_longer_than_a_minute_or_than_the_token_lives() {
        let (requested_at, subject) = (Instant::now(), subject(Some("p"), &["member"], "eve"));
        for (now, left) in [(0, 60_000), (950_000, 50_000), (1_000_000, 0), (2_000_000, 0)] {
            let caller = caller(&subject, requested_at, Wall(now)).unwrap();
            assert_eq!(until(&caller), Some(requested_at + Duration::from_millis(left)), "{now}");
        }
    }

    #[test]
    fn so_many_tokens_are_remembered_and_no_more() {
        let mut cache = TokenCache::default();
        let (now, cloud) = (Instant::now(), "cloud".parse::<ProviderId>().unwrap());
        let mut of = subject(Some("p"), &["member"], "eve");
        for number in 0..=CACHED_TOKENS_MAX as u64 {
            of.expires = jiff::Timestamp::from_millisecond(i64::try_from(number).unwrap() + 1).unwrap();
            let mut hash = [0; blake3::OUT_LEN];
            hash.iter_mut().zip(number.to_be_bytes()).for_each(|(to, from)| *to = from);
            cache.insert((cloud.clone(), hash), caller(&of, now, Wall(0)).unwrap(), now);
        }
        assert_eq!(cache.callers.len(), CACHED_TOKENS_MAX);
        assert!(!cache.callers.contains_key(&(cloud, [0; blake3::OUT_LEN])), "the one that ends first");
    }
}
