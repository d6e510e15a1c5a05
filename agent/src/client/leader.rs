//! Finds the leader among the members' boot services, for the disk guard and the hot spare.
//!
//! They ask one member at a time, and stay with it until a request fails. The holder does not search: it polls all
//! members at once, so that a dead leader delays no order.

use std::collections::VecDeque;
use std::{fmt, io};
use vocabulary::HttpUrl;

pub(crate) struct LeaderSearch {
    /// The member to ask next comes first.
    services: VecDeque<HttpUrl>,
}

impl LeaderSearch {
    pub(crate) fn new(services: Vec<HttpUrl>) -> LeaderSearch {
        LeaderSearch { services: services.into() }
    }

    /// The member to ask next. `None` if none is configured.
    pub(crate) fn candidate(&self) -> Option<&HttpUrl> {
        self.services.front()
    }

    /// Call this when the candidate has failed.
    pub(crate) fn move_on(&mut self) {
        if let Some(failed) = self.services.pop_front() {
            self.services.push_back(failed);
        }
    }

    /// Tries each member once, until one responds.
    ///
    /// # Errors
    /// None responded; lists each member's error.
    pub(crate) fn ask_each<T, E: fmt::Display>(
        &mut self,
        ask: impl Fn(&HttpUrl) -> Result<T, E>,
    ) -> io::Result<T> {
        let mut errors = vec![];

        for _ in 0..self.services.len() {
            let Some(service) = self.candidate() else { break };
            match ask(service) {
                Ok(response) => return Ok(response),
                Err(reason) => errors.push(format!("{}: {reason}", service.authority())),
            }
            self.move_on();
        }

        Err(io::Error::other(format!("no leader answers ({})", errors.join("; "))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_that_responded_is_asked_first_and_each_at_most_once() {
        let services = ["http://a:1", "http://b:1", "http://c:1"].map(|url| url.parse().unwrap());
        let mut search = LeaderSearch::new(services.into());

        search.ask_each(|service| if service.host() == "b" { Ok(()) } else { Err("no leader") }).unwrap();
        let error = search.ask_each(|_| Err::<(), _>("down")).unwrap_err();

        assert_eq!(error.to_string(), "no leader answers (b:1: down; c:1: down; a:1: down)");
    }
}
