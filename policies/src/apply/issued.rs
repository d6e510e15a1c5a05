//! Invitations and join codes: credentials that one caller issues for somebody else.
//!
//! They are recorded with their issuer, so that they end when the issuer's rights do.

use crate::apply::events::Events;
use crate::apply::users::has_room;
use crate::event::{EventKind, EventSubject};
use crate::model::access::{Access, AccessChange, Invitation, JOIN_CODE_TTL_MAX, JoinCode};
use crate::model::{Actor, Rejected};
use crate::policy::window::utc;
use crate::state::join_codes::free_expiry;
use crate::state::{ClusterState, OBJECTS_MAX};
use std::sync::Arc;
use vocabulary::{LevelRule, MemberId, Wall};

/// Maximum number of open invitations. A cluster has at most seven voters.
const INVITATIONS_MAX: usize = 100;

impl ClusterState {
    pub(super) fn change_access(
        &mut self,
        events: &mut Events,
        by: &Actor,
        change: &AccessChange,
    ) -> Result<(), Rejected> {
        let loses_rights = match change {
            AccessChange::Remove { name } => Some(Actor::User(name.clone())),
            AccessChange::Set { name, role, .. } => {
                self.access.users.get(name).filter(|old| *role < old.role).map(|_| Actor::User(name.clone()))
            }
            AccessChange::Revoke { name } => Some(Actor::from(name.as_str())),
            AccessChange::Add { .. } | AccessChange::EndSessions { .. } => None,
            AccessChange::Invite { member, address, until } => {
                let invitation = Invitation { address: address.clone(), by: by.clone(), until: *until };
                return self.invite(events, *member, invitation);
            }
            AccessChange::Joined { member } => {
                Arc::make_mut(&mut self.access).invitations.remove(member);
                return Ok(());
            }
            AccessChange::Withdraw { member, reason } => {
                self.withdraw_invitation(events, by, *member, reason);
                return Ok(());
            }
            AccessChange::JoinCode { node, expires } => {
                let code =
                    JoinCode { node: node.clone(), expires: *expires, by: by.clone(), is_withdrawn: false };
                return record(Arc::make_mut(&mut self.access), code, events.at);
            }
        };
        super::users::change_users(Arc::make_mut(&mut self.access), events, by, change)?;
        if let Some(issuer) = loses_rights {
            self.withdraw_issued_by(events, by, &issuer);
        }
        Ok(())
    }

    pub(super) fn retire(&mut self, events: &mut Events, by: &Actor, member: MemberId) {
        self.retired.insert(member);
        Arc::make_mut(&mut self.access).invitations.remove(&member);
        self.withdraw_issued_by(events, by, &Actor::Named(format!("member-{}", member.0)));

        // The member's sealing key and its copy of these records are enough to compute every open join code.
        if self.level.has(LevelRule::RetireEndsJoinCodes) {
            Arc::make_mut(&mut self.access).join_codes.iter_mut().for_each(|it| it.is_withdrawn = true);
        }
    }

    /// Accepts unrecorded join codes until all of them must have expired. Earlier cluster levels issued join codes without recording them.
    pub(super) fn allow_unrecorded_join_codes(&mut self, now: Wall) {
        if !self.nodes.is_empty() {
            let until = Wall(now.0.saturating_add(JOIN_CODE_TTL_MAX.0));
            Arc::make_mut(&mut self.access).unrecorded_codes_until = Some(until);
        }
    }

    fn invite(
        &mut self,
        events: &mut Events,
        member: MemberId,
        invitation: Invitation,
    ) -> Result<(), Rejected> {
        if self.retired.contains(&member) {
            let why = "its id was used before, and ids are never used twice; choose another id".to_owned();
            return Err(Rejected::BadValue { what: format!("member {}", member.0), why });
        }
        let others = self.access.invitations.keys().filter(|id| **id != member).count();
        has_room("open invitations", others, INVITATIONS_MAX)?;
        let Invitation { address, by, until } = &invitation;

        let text = format!("{by} invited {member} at {address}, until {}", utc(*until));
        let kind = EventKind::Invited { by: by.clone(), member, until: *until };
        events.push(&[EventSubject::Member(member)], kind, text);
        Arc::make_mut(&mut self.access).invitations.insert(member, invitation);
        Ok(())
    }

    /// Withdraws an invitation and retires its member id, because members identify each other's certificates only by name.
    fn withdraw_invitation(&mut self, events: &mut Events, by: &Actor, member: MemberId, reason: &str) {
        let access = Arc::make_mut(&mut self.access);
        access.invitations.remove(&member);
        access.withdrawn.insert(member);
        self.retired.insert(member);

        let text = format!("{by} withdrew the invitation of {member}: {reason}");
        let kind = EventKind::InvitationWithdrawn { by: by.clone(), member, reason: reason.to_owned() };
        events.push(&[EventSubject::Member(member)], kind, text);
    }

    fn withdraw_issued_by(&mut self, events: &mut Events, by: &Actor, issuer: &Actor) {
        let access = Arc::make_mut(&mut self.access);
        // Stop accepting unrecorded join codes, because any of them may be this issuer's.
        access.unrecorded_codes_until = None;
        access.join_codes.iter_mut().filter(|it| it.by == *issuer).for_each(|it| it.is_withdrawn = true);
        let invited = access.invitations.iter().filter(|(_, it)| it.by == *issuer).map(|(id, _)| *id);
        for member in Vec::from_iter(invited) {
            self.withdraw_invitation(events, by, member, &format!("{issuer} has lost its rights"));
        }
    }
}

fn record(access: &mut Access, code: JoinCode, now: Wall) -> Result<(), Rejected> {
    if access.join_codes.contains(&code) {
        return Ok(());
    }
    if free_expiry(access, &code.node, &code.by, code.expires) != code.expires {
        let why = "somebody else has just created the same one; try again".to_owned();
        return Err(Rejected::BadValue { what: "the join code".to_owned(), why });
    }
    let valid = access.join_codes.iter().filter(|it| it.expires > now).count();
    has_room("join codes that have not expired", valid, OBJECTS_MAX)?;
    access.join_codes.retain(|it| it.expires > now);
    access.join_codes.push(code);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::documents::tests::described;
    use crate::model::access::{Credential, Role};
    use crate::model::{Command, Proposal, Step};
    use vocabulary::{LeaderEpoch, Level, LogIndex, NodeId};

    const EXPIRES: Wall = Wall(60_000);

    fn apply(state: &mut ClusterState, by: &str, command: Command) -> Result<(), Rejected> {
        let proposal = Proposal { at: Wall(1), by: by.into(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).map(drop)
    }

    fn raised(documents: &str) -> ClusterState {
        let mut state = described(documents).unwrap();
        let step = Step::Raise { level: Level::SERVICES };
        apply(&mut state, "m1", Command::Lead { leader: LeaderEpoch(0), step }).unwrap();
        state
    }

    fn invite(member: u64) -> Command {
        Command::Access(AccessChange::Invite {
            member: MemberId(member),
            address: "h:1".into(),
            until: EXPIRES,
        })
    }

    fn add_ann(until: Option<Wall>) -> Command {
        let (name, credential) = ("ann".parse().unwrap(), Credential::Token("00".into()));
        Command::Access(AccessChange::Add { name, role: Role::Admin, project: None, credential, until })
    }

    #[test]
    fn what_a_caller_issued_ends_with_its_rights() {
        let (ann, n1) = (|| "ann".parse().unwrap(), "n1".parse::<NodeId>().unwrap());
        let code = |expires| Command::Access(AccessChange::JoinCode { node: n1.clone(), expires });
        for (issuer, end) in [
            ("user/ann", Command::Access(AccessChange::Remove { name: ann() })),
            ("user/ann", Command::Access(AccessChange::Set { name: ann(), role: Role::Reader, until: None })),
            ("token/ci", Command::Access(AccessChange::Revoke { name: "token/ci".into() })),
            ("member-2", Command::Retire { member: MemberId(2) }),
        ] {
            let mut state = raised("");
            apply(&mut state, "admin", add_ann(None)).unwrap();
            apply(&mut state, issuer, code(EXPIRES)).unwrap();
            apply(&mut state, issuer, invite(4)).unwrap();
            assert!(apply(&mut state, "admin", code(EXPIRES)).is_err());
            let other = free_expiry(&state.access, &n1, &"admin".into(), EXPIRES);
            apply(&mut state, "admin", code(other)).unwrap();
            apply(&mut state, "admin", invite(5)).unwrap();
            assert!(state.accepts_join_code(&n1, EXPIRES, Wall(2)));

            apply(&mut state, "admin", end).unwrap();
            assert!(!state.accepts_join_code(&n1, EXPIRES, Wall(2)), "{issuer}");
            assert!(state.accepts_join_code(&n1, other, Wall(2)));
            assert_eq!(Vec::from_iter(state.access.invitations.keys()), [&MemberId(5)]);
            assert!(apply(&mut state, "admin", invite(4)).is_err(), "the old bundle would work again");
        }
    }

    #[test]
    fn a_join_code_does_not_outlast_its_users_access() {
        let (mut state, node) = (raised(""), "n1".parse::<NodeId>().unwrap());
        apply(&mut state, "admin", add_ann(Some(Wall(9)))).unwrap();
        let code = AccessChange::JoinCode { node: node.clone(), expires: EXPIRES };
        apply(&mut state, "user/ann", Command::Access(code)).unwrap();
        assert_eq!([8, 9].map(|now| state.accepts_join_code(&node, EXPIRES, Wall(now))), [true, false]);
    }

    #[test]
    fn an_unrecorded_join_code_works_only_if_it_can_be_from_before_the_upgrade() {
        let accepts =
            |state: &ClusterState, now| state.accepts_join_code(&"n1".parse().unwrap(), EXPIRES, now);
        let node = "node = [{ name = 'n1' }]";
        assert!(accepts(&described(node).unwrap(), Wall(2)) && !accepts(&raised(""), Wall(2)));
        let mut upgraded = raised(node);
        assert!(accepts(&upgraded, Wall(2)) && !accepts(&upgraded, Wall(JOIN_CODE_TTL_MAX.0 + 1)));
        apply(&mut upgraded, "admin", Command::Retire { member: MemberId(2) }).unwrap();
        assert!(!accepts(&upgraded, Wall(2)));
    }
}
