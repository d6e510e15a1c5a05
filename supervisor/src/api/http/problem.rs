//! Converts store errors to API errors.

use ha_api::{ErrorCode, Problem};
use raft_store::{MemberError, ProposeError};

pub(crate) fn of_propose(error: &ProposeError) -> Problem {
    match error {
        ProposeError::NotLeader { leader: Some(leader) } => {
            let error = format!("{} has just become the leader; nothing was changed", leader.id);
            Problem::new(ErrorCode::NotYet, error, "try again")
        }
        ProposeError::NotLeader { leader: None } => Problem::no_quorum(),
        ProposeError::OutcomeUnknown { .. } => Problem::outcome_unknown(),
        ProposeError::TooLarge { .. } => {
            let error = format!("{error}; nothing was changed");
            Problem::new(ErrorCode::TooLarge, error, "apply fewer objects at once")
        }
        ProposeError::AboveLevel { behind, .. } if behind.is_empty() => Problem::new(
            ErrorCode::NotYet,
            format!("{error}; the cluster level is being raised"),
            "try again",
        ),
        ProposeError::AboveLevel { behind, .. } => {
            let behind: Vec<String> = behind.iter().map(ToString::to_string).collect();
            let hint = format!("upgrade and start ha-supervisord on {}", behind.join(", "));
            Problem::new(ErrorCode::Rejected, format!("{error}; nothing was changed"), hint)
        }
        ProposeError::Fatal(_) => Problem::internal(error.to_string()),
    }
}

pub(crate) fn of_member(error: &MemberError) -> Problem {
    match error {
        MemberError::NotLeader(error) => of_propose(error),
        MemberError::NotAMember(id) => Problem::not_found(&format!("member {id}"), "member list"),
        MemberError::Taken(id) => {
            let hint = format!("choose another id, or remove it first: `hactl member remove {}`", id.0);
            Problem::new(ErrorCode::Rejected, format!("{error}; nothing was changed"), hint)
        }
        MemberError::Unreachable { .. } => {
            let hint = "start ha-supervisord there, and compare --member-addr with its config.toml";
            Problem::new(ErrorCode::MemberUnreachable, format!("{error}; nothing was changed"), hint)
        }
        MemberError::Silent(id) => {
            let hint = format!("start it and try again, or withdraw it: `hactl member remove {}`", id.0);
            Problem::new(ErrorCode::NotYet, format!("{error}, so it stays a learner"), hint)
        }
        MemberError::LosesQuorum { .. } => {
            let hint = "first start or remove the members that are down (`hactl member list`)";
            Problem::new(ErrorCode::Rejected, format!("{error}; nothing was changed"), hint)
        }
        MemberError::NotAVoter(_) | MemberError::LastVoter(_) => {
            Problem::new(ErrorCode::Rejected, error.to_string(), "nothing was changed")
        }
        MemberError::Behind { .. } | MemberError::Busy => {
            Problem::new(ErrorCode::NotYet, format!("{error}; nothing was changed"), "try again in a moment")
        }
        MemberError::NotElected { .. } => Problem::new(
            ErrorCode::Rejected,
            error.to_string(),
            "`hactl member list` shows the current leader",
        ),
        MemberError::OutcomeUnknown { .. } => Problem::outcome_unknown(),
        MemberError::Fatal(_) => Problem::internal(error.to_string()),
    }
}
