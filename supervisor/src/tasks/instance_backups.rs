//! Requests the backups that policies schedule (`backups.every`).
//!
//! A backup neither grants nor revokes access, so it is proposed outside the loop, like an operator's order.

use crate::base::clock;
use policies::{Actor, Command, Proposal};
use raft_store::Store;
use std::time::Duration;

/// Bounds how late a backup starts and how long a free backup slot stays unused. Each poll scans all instances.
const POLL_EVERY: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub(crate) async fn run(store: Store) {
    let due = || store.read(Clone::clone).backups_due(clock::wall());
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        // Wait for a read barrier: a new leader may not have applied the previous leader's backup orders yet.
        if !store.is_leader() || due().is_empty() || store.barrier().await.is_err() {
            continue;
        }
        for (instance, policy) in due() {
            let command = Command::Backup { instance: instance.clone(), reason: "scheduled".to_owned() };
            let proposal = Proposal { at: clock::wall(), by: Actor::Policy(policy.clone()), command };
            match store.propose(proposal).await {
                Ok((_, Ok(_))) => {}
                Ok((_, Err(reason))) => {
                    tracing::info!(%instance, why = %reason, "a scheduled instance backup has to wait");
                }
                Err(error) => {
                    tracing::info!(%instance, %error, "cannot order a scheduled instance backup yet");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{ClusterFixture, healthy, name};
    use policies::{
        Confirmation, Documents, Instance, Level, Node, OperationOwner, Outcome, Refusal, Step, Wall,
    };

    /// Six instances, `db-0` to `db-5`, that are backed up every hour.
    fn scheduled() -> ClusterFixture {
        let mut fixture = healthy();
        fixture.apply_step(0, Step::Raise { level: Level::NEWEST });
        let mut documents = Documents::default();
        for n in 0..6 {
            documents.nodes.push(toml::from_str::<Node>(&format!("name = 'host-{n}'")).unwrap());
            let volumes = format!("volumes = [{{ provider = 'rack', volume = 'db-{n}' }}]");
            let instance = format!("name = 'db-{n}'\nnode = 'host-{n}'\npolicy = 'hourly'\n{volumes}");
            documents.instances.push(toml::from_str::<Instance>(&instance).unwrap());
        }
        let quick = &fixture.state.policies[&name("quick")].policy;
        let policy = quick.with([("backups.every", "1h"), ("backups.kept", "3")]).unwrap();
        documents.policies.push(policies::PolicyDocument { name: name("hourly"), policy });
        fixture.apply(0, "admin", Command::ApplyInventory(documents.into()));
        fixture
    }

    fn order(fixture: &mut ClusterFixture, seconds: u64, instance: &str) -> Wall {
        fixture.apply(seconds, "admin", Command::Backup { instance: name(instance), reason: "x".into() });
        fixture.state.instances[&name(instance)].backups.last().unwrap().order.at
    }

    fn end(fixture: &mut ClusterFixture, instance: &str, outcome: Outcome) {
        let action = fixture.state.instances[&name(instance)].backups.last().unwrap().actions[0].clone();
        let token =
            fixture.apply_step(0, Step::Operate { owner: OperationOwner::Backup(name(instance)), action });
        fixture.apply_step(0, Step::Resolve { token, outcome });
    }

    fn due(fixture: &ClusterFixture, now: Wall) -> String {
        Vec::from_iter(fixture.state.backups_due(now).iter().map(|(name, _)| name.to_string())).join(" ")
    }

    #[test]
    fn backups_come_in_turn_and_again_after_their_interval() {
        let mut fixture = scheduled();
        assert_eq!(due(&fixture, Wall(0)), "db-0 db-1 db-2 db-3");
        let began = order(&mut fixture, 0, "db-0");
        assert_eq!(due(&fixture, began), "db-1 db-2 db-3");
        end(&mut fixture, "db-0", Outcome::Done(Confirmation::ReadBack("kept".into())));
        for instance in ["db-1", "db-2", "db-3", "db-4", "db-5"] {
            order(&mut fixture, 10, instance);
            end(&mut fixture, instance, Outcome::Done(Confirmation::ReadBack("kept".into())));
        }
        assert_eq!(due(&fixture, Wall(began.0 + 3_599_999)), "");
        assert_eq!(due(&fixture, Wall(began.0 + 3_600_000)), "db-0");
        assert_eq!(fixture.state.backups_failed().count(), 0);
        fixture.apply(0, "admin", Command::MarkUnverified { reason: "restored".into() });
        assert_eq!(due(&fixture, Wall(u64::MAX)), "");
    }

    #[test]
    fn a_failure_is_reported_until_a_backup_succeeds() {
        let mut fixture = scheduled();
        let began = order(&mut fixture, 0, "db-0");
        end(&mut fixture, "db-0", Outcome::Refused(Refusal::Unreachable("down".into())));
        assert!(!due(&fixture, began).contains("db-0"));
        order(&mut fixture, 1, "db-0");
        assert_eq!(Vec::from_iter(fixture.state.backups_failed().map(|(name, _)| name.as_str())), ["db-0"]);
        end(&mut fixture, "db-0", Outcome::Done(Confirmation::ReadBack("kept".into())));
        assert_eq!(fixture.state.backups_failed().count(), 0);
    }
}
