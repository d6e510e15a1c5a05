//! A limit on connections that strangers cannot use up: when it is reached, the oldest stranger makes room.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The connections of one listener.
pub struct Places {
    free: Arc<Semaphore>,
    /// With the time from which each may be closed, oldest first.
    strangers: VecDeque<(Instant, Weak<Flags>)>,
    grace: Duration,
}

#[derive(Debug, Default)]
struct Flags {
    is_known: AtomicBool,
    evicted: Notify,
}

/// Whoever is at the far end of a connection.
#[derive(Clone, Debug)]
pub struct Guest(Arc<Flags>);

impl Guest {
    /// It has authenticated, and keeps its place.
    pub fn recognise(&self) {
        self.0.is_known.store(true, Ordering::Relaxed);
    }

    pub fn is_known(&self) -> bool {
        self.0.is_known.load(Ordering::Relaxed)
    }
}

pub struct Vacancy(OwnedSemaphorePermit);

impl Places {
    /// `grace`: how long everybody has to authenticate, however many wait.
    pub fn new(max: usize, grace: Duration) -> Places {
        Places { free: Arc::new(Semaphore::new(max)), strangers: VecDeque::new(), grace }
    }

    /// Waits for a free place, and frees one if a stranger holds it.
    pub async fn vacancy(&mut self) -> Option<Vacancy> {
        while let Some((due, flags)) = self.strangers.front() {
            if let Ok(free) = timeout_at(*due, Arc::clone(&self.free).acquire_owned()).await {
                return free.ok().map(Vacancy);
            }
            let stranger = flags.upgrade().map(Guest).filter(|guest| !guest.is_known());
            self.strangers.pop_front();
            if let Some(stranger) = stranger {
                stranger.0.evicted.notify_one();
                break;
            }
        }
        Arc::clone(&self.free).acquire_owned().await.ok().map(Vacancy)
    }

    /// Serves a new connection until it ends or has to make room.
    pub fn seat<F: Future<Output = ()>, S: FnOnce(Guest) -> F>(
        &mut self,
        Vacancy(place): Vacancy,
        serve: S,
    ) -> impl Future<Output = ()> + use<F, S> {
        let guest = Guest(Arc::default());
        self.strangers.retain(|(_, flags)| flags.upgrade().is_some_and(|flags| !Guest(flags).is_known()));
        self.strangers.push_back((Instant::now() + self.grace, Arc::downgrade(&guest.0)));
        let serving = serve(guest.clone());
        async move {
            tokio::select! {
                biased;
                () = guest.0.evicted.notified() => {}
                () = serving => {}
            }
            drop(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_oldest_stranger_makes_room_and_nobody_else() {
        let mut places = Places::new(3, Duration::ZERO);
        let mut seated = vec![];
        for is_known in [true, false, false] {
            let vacancy = places.vacancy().await.unwrap();
            let serve = move |guest: Guest| {
                if is_known {
                    guest.recognise();
                }
                std::future::pending()
            };
            seated.push(tokio::spawn(places.seat(vacancy, serve)));
        }
        tokio::time::timeout(Duration::from_secs(10), places.vacancy()).await.unwrap().unwrap();
        let ended: Vec<bool> = seated.iter().map(tokio::task::JoinHandle::is_finished).collect();
        assert_eq!(ended, [false, true, false]);
    }
}
