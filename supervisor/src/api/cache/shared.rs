//! A value that is expensive to build, and that requests share for a short time.

use ha_api::Problem;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Builds one value at a time, and only when asked. It frees the value when that expires.
pub(crate) struct Shared<T> {
    newest: Arc<Mutex<Option<Entry<T>>>>,
    build_lock: Arc<tokio::sync::Mutex<()>>,
}

pub(crate) trait Expires: Send + Sync + 'static {
    /// How long the value may be used, counted from the start of its build.
    fn age_max(&self) -> Duration;
}

struct Entry<T> {
    value: Arc<T>,
    began: Instant,
}

impl<T> Default for Shared<T> {
    fn default() -> Self {
        Shared { newest: Arc::default(), build_lock: Arc::default() }
    }
}

impl<T: Expires> Shared<T> {
    /// Returns the newest value if `accepts` takes it at its age, or else builds one. A build that began after this call has age zero.
    pub(crate) async fn get(
        &self,
        accepts: impl Fn(&T, Duration) -> bool,
        build: impl Future<Output = Result<T, Problem>> + Send + 'static,
    ) -> Result<Arc<T>, Problem> {
        let asked = Instant::now();
        let usable = || {
            let newest = self.newest.lock();
            let Entry { value, began } = newest.as_ref()?;
            let age = asked.saturating_duration_since(*began);
            (age <= value.age_max() && accepts(value, age)).then(|| Arc::clone(value))
        };

        if let Some(value) = usable() {
            return Ok(value);
        }
        let guard = Arc::clone(&self.build_lock).lock_owned().await;
        if let Some(value) = usable() {
            return Ok(value);
        }

        // The task owns the lock, so a request that is dropped neither wastes its build nor lets a second one begin.
        let shared = Shared { newest: Arc::clone(&self.newest), build_lock: Arc::clone(&self.build_lock) };
        let task = tokio::spawn(async move {
            let (_guard, began) = (guard, Instant::now());
            let value = Arc::new(build.await?);

            // Freeing a large value takes time, for which no request should wait.
            let replaced = shared.newest.lock().replace(Entry { value: Arc::clone(&value), began });
            if let Some(replaced) = replaced {
                tokio::task::spawn_blocking(move || drop(replaced));
            }

            tokio::spawn(shared.expire(began, value.age_max()));
            Ok(value)
        });
        task.await.map_err(|error| Problem::internal(format!("cannot compute the answer: {error}")))?
    }

    async fn expire(self, began: Instant, age_max: Duration) {
        sleep_until(began + age_max).await;

        // The lock is fair, so those who have waited for a slow build get its value first.
        let guard = self.build_lock.lock().await;
        let expired = self.newest.lock().take_if(|entry| entry.began == began);

        // The next build need not wait until the value is freed.
        drop(guard);
        drop(expired);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::yield_now;
    use tokio::time::advance;

    const AGE_MAX: Duration = Duration::from_secs(1);

    struct Version(u32);

    impl Expires for Version {
        fn age_max(&self) -> Duration {
            AGE_MAX
        }
    }

    async fn get(shared: &Shared<Version>, at_least: u32, builds: u32) -> Arc<Version> {
        shared.get(|it, _| it.0 >= at_least, async move { Ok(Version(builds)) }).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_build_unless_they_need_a_newer_one() {
        let shared = Shared::default();
        let (first, second) = tokio::join!(get(&shared, 1, 1), get(&shared, 1, 2));
        assert_eq!((first.0, second.0), (1, 1));
        assert_eq!(get(&shared, 2, 3).await.0, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_value_is_freed_without_another_request() {
        let shared = Shared::default();
        let value = Arc::downgrade(&get(&shared, 1, 1).await);
        assert_eq!(value.strong_count(), 1);

        advance(2 * AGE_MAX).await;
        yield_now().await;
        assert_eq!(value.strong_count(), 0);
    }
}
