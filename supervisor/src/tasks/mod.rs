//! Background tasks of a member.

pub(crate) mod instance_backups;
pub mod member_issues;
pub mod notices;
pub mod renewal;
