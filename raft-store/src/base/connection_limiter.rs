//! A connection limit that unauthenticated peers cannot exhaust: at the limit, the oldest unauthenticated connection is evicted.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

pub struct ConnectionLimiter {
    free: Arc<Semaphore>,
    /// Unauthenticated connections, oldest first, with the time from which each may be evicted.
    unauthenticated: VecDeque<(Instant, Weak<Flags>)>,
    grace: Duration,
}

#[derive(Debug, Default)]
struct Flags {
    is_authenticated: AtomicBool,
    evicted: Notify,
}

#[derive(Clone, Debug)]
pub struct Slot(Arc<Flags>);

impl Slot {
    /// Marks the peer as authenticated, which protects it from eviction.
    pub fn set_authenticated(&self) {
        self.0.is_authenticated.store(true, Ordering::Relaxed);
    }

    pub fn is_authenticated(&self) -> bool {
        self.0.is_authenticated.load(Ordering::Relaxed)
    }
}

pub struct SlotPermit(OwnedSemaphorePermit);

impl ConnectionLimiter {
    /// `grace` is the time that every peer gets to authenticate, no matter how many peers are waiting.
    pub fn new(max: usize, grace: Duration) -> ConnectionLimiter {
        ConnectionLimiter { free: Arc::new(Semaphore::new(max)), unauthenticated: VecDeque::new(), grace }
    }

    /// Waits for a free slot, evicting an unauthenticated connection if necessary.
    pub async fn acquire(&mut self) -> Option<SlotPermit> {
        while let Some((due, flags)) = self.unauthenticated.front() {
            if let Ok(free) = timeout_at(*due, Arc::clone(&self.free).acquire_owned()).await {
                return free.ok().map(SlotPermit);
            }
            let victim = flags.upgrade().map(Slot).filter(|slot| !slot.is_authenticated());
            self.unauthenticated.pop_front();
            if let Some(victim) = victim {
                victim.0.evicted.notify_one();
                break;
            }
        }
        Arc::clone(&self.free).acquire_owned().await.ok().map(SlotPermit)
    }

    /// Serves a new connection until it ends or is evicted.
    pub fn admit<F: Future<Output = ()>, S: FnOnce(Slot) -> F>(
        &mut self,
        SlotPermit(permit): SlotPermit,
        serve: S,
    ) -> impl Future<Output = ()> + use<F, S> {
        let slot = Slot(Arc::default());
        self.unauthenticated
            .retain(|(_, flags)| flags.upgrade().is_some_and(|flags| !Slot(flags).is_authenticated()));
        self.unauthenticated.push_back((Instant::now() + self.grace, Arc::downgrade(&slot.0)));
        let serving = serve(slot.clone());
        async move {
            tokio::select! {
                biased;
                () = slot.0.evicted.notified() => {}
                () = serving => {}
            }
            drop(permit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_oldest_unauthenticated_connection_is_evicted() {
        let mut limiter = ConnectionLimiter::new(3, Duration::ZERO);
        let mut seated = vec![];
        for is_known in [true, false, false] {
            let vacancy = limiter.acquire().await.unwrap();
            let serve = move |slot: Slot| {
                if is_known {
                    slot.set_authenticated();
                }
                std::future::pending()
            };
            seated.push(tokio::spawn(limiter.admit(vacancy, serve)));
        }
        tokio::time::timeout(Duration::from_secs(10), limiter.acquire()).await.unwrap().unwrap();
        let ended: Vec<bool> = seated.iter().map(tokio::task::JoinHandle::is_finished).collect();
        assert_eq!(ended, [false, true, false]);
    }
}
