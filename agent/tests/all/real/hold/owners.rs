//! The holder reports every account that the service's processes and files have, so that a spare can compare its own.

use super::rig::Rig;
use vocabulary::Owners;

/// The accounts have the ids 501 and up, in this order.
const ACCOUNTS: [&str; 6] = ["worker", "queue", "contained", "elsewhere", "linked", "later"];
/// As in Postfix, the main process is root's. The second child stands for a container, whose first process ignores SIGTERM.
const MASTER: &str = "[Service]\nKillSignal=SIGKILL\nExecStart=sh -c '\
    setpriv --reuid 501 --regid 501 --clear-groups sleep infinity & echo $! > /run/worker; \
    unshare --pid --fork setpriv --reuid 503 --regid 503 --clear-groups sleep infinity & wait'\n";

#[track_caller]
fn owners_with(rig: &Rig, user: &str) -> Owners {
    let status = rig
        .leader
        .wait_for(|it| it.holding.as_ref().is_some_and(|it| it.owners.file_users.contains_key(user)));
    status.holding.unwrap().owners
}

#[test]
fn workers_and_the_owners_of_deep_files_are_reported_and_stay_so() {
    let Some((rig, service)) = Rig::with_files(&[("mail.service", MASTER)]) else { return };
    for (id, name) in (501..).zip(ACCOUNTS) {
        rig.node.run(&format!(
            "echo {name}:x:{id}:{id}::/:/bin/false >> /etc/passwd; echo {name}:x:{id}: >> /etc/group"
        ));
    }
    rig.start_holder();
    rig.run_service(&service);
    rig.node.wait_until("grep -qs '^Uid:.501' /proc/*/status && grep -qs '^Uid:.503' /proc/*/status");

    rig.node.run(
        "cd /srv/db; mkdir -p spool/deferred other /run/outside; mount -t tmpfs -o uid=504 none other
         install -o 505 /dev/null /run/outside/file; ln -s /run/outside link
         install -o 503 /dev/null of-container; install -o 502 -g 502 /dev/null spool/deferred/mail",
    );
    let owners = owners_with(&rig, "queue");
    let [worker, queue] = [("worker", 501), ("queue", 502)].map(|(name, id)| [(name.to_owned(), id)].into());
    assert_eq!(owners.lists(), [&worker, &worker, &queue, &queue]);

    rig.node
        .run("kill $(cat /run/worker); cd /srv/db; umount other; rm -r spool; install -o 506 /dev/null new");
    let owners = owners_with(&rig, "later");
    assert_eq!(
        Vec::from_iter(owners.users.keys().chain(owners.file_users.keys())),
        ["worker", "later", "queue"]
    );

    rig.hand_over(&service);
}
