"""What is played after the guide."""

import re
import shlex
import statistics
import time
from dataclasses import replace
from functools import partial
from itertools import cycle, islice

from guide.page import commands_of
from proofs.cluster import POLICY
from rig.checks import require
from rig.normal_work import expect_no_alarm
from rig.wait import until
from service.client import Client, query
from sites import tools

from . import faults
from .faults import FAST_RESYNC, RESOURCE_FILE
from .pair import INSTANCE, Machine, Pair
from .reader import Reader

HANDLER = "/usr/bin/ha-agent drbd fence-peer"
HELPER_PARAMETER = "/sys/module/drbd/parameters/usermode_helper"
DRAFT_FILE = "/etc/drbd.d/draft.res"
PAUSES_OF_EACH, PAUSE_RATIO_MAX = 3, 1.25

# Stands in for `drbdadm`. A network namespace would also hide the kernel's DRBD from the handler, so a scope denies it all addresses.
# The script repeats the output, so that the journal has it under the calling unit and not under the scope.
CONFINED_HELPER = """#!/bin/sh
{condition} || exec {helper} "$@"
said=$(systemd-run --quiet --scope --property=IPAddressDeny=any {helper} "$@" 2>&1)
code=$?
echo "$said"
exit $code"""


def prepare(pair: Pair) -> None:
    """Lets the client in, and shortens the waits for a resynchronization and for a boot."""
    let_client_in(pair)
    speed_up_resynchronization(pair)


def speed_up_resynchronization(pair: Pair) -> None:
    pair.on_both(f"sed -i 's/disk {{ /&c-plan-ahead 0; c-min-rate 0; {FAST_RESYNC} /' {RESOURCE_FILE}; drbdadm adjust {INSTANCE}; sync")


def let_client_in(pair: Pair) -> None:
    pair.copy_context()
    pair.on_both("rm /etc/systemd/system/*.wants/{ssh,rpcbind,nfs-client}.*")
    active, _ = pair.wait_until_protected()
    pair.on_both("""cd /etc/postgresql/15/main; echo 'host all all 192.0.2.0/24 trust' >> pg_hba.conf
        echo "cluster_name = '$HOSTNAME'" > /etc/server-name.conf
        printf '%s\\n' "include '/etc/server-name.conf'" "max_wal_size = 64MB" "min_wal_size = 32MB" > conf.d/test.conf; sync""")
    active.run("systemctl restart postgresql@15-main")
    query("create table rows (n int primary key)")


def change_policy(pair: Pair) -> None:
    """Shortens the waits for a real BMC, and lengthens those that a busy host would exceed."""
    pair.hactl(f"policy set cautious {POLICY} fencing.isolation_alone=1s spares.strikes_within=1m --reason test")


def normal_work(pair: Pair, _client: Client) -> None:
    active, _ = pair.wait_until_protected()
    expect_no_alarm(lambda: pair.hactl("status --check", check=False), active.run, "/etc /srv/orders")


def add_logical_volume(pair: Pair, client: Client) -> None:
    """A second resource, which stays for the later trials. Its name has a hyphen, which systemd needs escaped."""
    if tools.ARE_OLD:
        bring_up, group_options = "drbdadm adjust my-files", ""
    else:
        bring_up, group_options = "systemctl enable --now drbd@$(systemd-escape my-files).target", "--setautoactivation n"

    active, _ = pair.wait_until_protected()
    pair.on_both(f"""sed 's/resource orders/resource my-files/; s/orders/files/; s/drbd0/drbd1/; s/7789/7790/' {RESOURCE_FILE} > /etc/drbd.d/files.res
        echo 'devices {{ global_filter = [ "r|/dev/disk/by-partlabel/files|" ] }}' > /etc/lvm/lvmlocal.conf
        drbdadm create-md my-files; ha-agent allow --path /srv/files""")
    pair.on_both(f"{bring_up}; sync")
    # The group gets a system ID, and the spare has none.
    active.run("""echo 'global { system_id_source = "uname" }' >> /etc/lvm/lvmlocal.conf""")
    active.run(f"""drbdadm wait-connect my-files; drbdadm primary --force my-files
        vgcreate {group_options} files /dev/drbd1; lvcreate --name data --extents 100%FREE files
        mkfs.ext4 -q /dev/files/data; vgchange --activate n files; drbdsetup wait-sync 1; drbdadm secondary my-files""")

    pair.hactl("provider add-volume disks files --drbd my-files")
    pair.hactl(f"instance set {INSTANCE} volumes=disks/orders,disks/files mounts=orders:/srv/orders,files/files/data:/srv/files --force")
    until("the logical volume is mounted", lambda: active.run("mountpoint /srv/files"), every=1)
    active.run("echo kept > /srv/files/note; sync")

    faults.play(pair, client, faults.planned_move)
    new, _ = pair.wait_until_protected()
    require(new.run("cat /srv/files/note") == "kept\n", "the file on the logical volume is lost")
    print("ok: a logical volume on a second resource moves with the instance")


def resource_is_down(pair: Pair, _client: Client) -> None:
    """The advice differs between versions of drbd-utils."""
    _, spare = pair.wait_until_protected()
    unit = "drbd.service" if tools.ARE_OLD else f"drbd@{INSTANCE}.target"
    spare.run(f"systemctl disable --now {unit}")

    coverage = pair.wait_for_text("coverage -o wide", f"DRBD resource {INSTANCE} is not up; run")
    advice = re.findall(r"is not up; run `(.*?)`", " ".join(coverage.split()))[0]
    spare.run(f"{advice}; systemctl is-enabled {unit}; sync")

    pair.wait_until_protected()
    print(f"ok: a resource that is down on the spare comes up with the command in `hactl coverage`: {advice}")


def wrong_settings(pair: Pair, _client: Client) -> None:
    for right, wrong, reason in (
        ("protocol C", "protocol B", "uses protocol B"),
        (HANDLER, "/usr/lib/drbd/crm-fence-peer.sh", "lacks the cluster's handler"),
        (HANDLER, f"{HANDLER} --config /etc/absent.toml", "has a handler that reads /etc/absent.toml"),
        ("resource-and-stonith", "resource-only", "set `fencing resource-and-stonith`"),
    ):
        pair.wait_until_protected()
        pair.on_both(f"sed -i 's|{right}|{wrong}|' {RESOURCE_FILE}; drbdadm adjust {INSTANCE}")
        pair.wait_for_text("coverage", reason)
        pair.on_both(f"sed -i 's|{wrong}|{right}|' {RESOURCE_FILE}; drbdadm adjust {INSTANCE}; sync")
        print(f"ok: coverage says: {reason}")


def confined_handler(pair: Pair, client: Client) -> None:
    """What the kernel starts cannot reach the members, as under SELinux. The settings are right, so only a call shows that."""
    active, spare = pair.wait_until_protected()
    usual_helper = active.run(f"cat {HELPER_PARAMETER}").strip()
    until("the spare has tried its handler", lambda: "Finished" in spare.run("journalctl --unit ha-drbd-trial"), every=2)

    def confine(node: Machine, command: str, condition: str = "true") -> None:
        script = shlex.quote(CONFINED_HELPER.format(condition=condition, helper=usual_helper))
        node.run(f"""mkdir -p /opt/confined; echo {script} > /opt/confined/drbdadm
            chmod +x /opt/confined/drbdadm; echo -n /opt/confined/drbdadm > {HELPER_PARAMETER}""")

        print(pair.wait_for_text(command, f"the handler of DRBD resource {INSTANCE} fails when it is called as the kernel would"))
        until("the journal says why", lambda: "no leader answers" in node.run("journalctl --unit ha-drbd-trial"), every=2)

    def end_confinement(node: Machine) -> None:
        node.run(f"echo -n {usual_helper} > {HELPER_PARAMETER}")

    for node, command in ((spare, "coverage"), (active, "status")):
        confine(node, command)
        end_confinement(node)
        pair.wait_for_text("status --check", "OK - PROTECTED")

    client.next_commit()
    require(pair.wait_until_protected() == (active, spare), "the instance has moved")
    print("ok: a handler that cannot reach the leader is reported in advance, on the spare and on the active node")

    def active_dies_after_failed_trial(pair: Pair, client: Client, active: Machine, spare: Machine) -> None:
        """Only the trials fail, and they do so until the failover is over."""
        confine(spare, "coverage", condition='[ -n "$HA_AGENT_TRIAL" ]')
        faults.power_loss(pair, client, active, spare)
        end_confinement(spare)

    faults.play(pair, client, active_dies_after_failed_trial)
    print("ok: a spare whose handler has failed its trial is still tried")


def failing_handler(pair: Pair, client: Client) -> None:
    """Follows the advice of `hactl`, first for the suspended writes and then for the spare that no longer connects."""
    active, spare = pair.wait_until_protected()
    active.run(f"sed -i 's|{HANDLER}|exit 1|' {RESOURCE_FILE}")
    spare.run(f"drbdadm disconnect --force {INSTANCE}")
    pair.wait_for_text("status", f"run `drbdadm resume-io {INSTANCE}` there")

    active.run(f"sed -i 's|exit 1|{HANDLER}|' {RESOURCE_FILE}; drbdadm resume-io {INSTANCE}; sync")
    client.next_commit()

    pair.wait_for_text("coverage", f"until `drbdadm connect {INSTANCE}` is run on {spare.name}")
    spare.run(f"drbdadm connect {INSTANCE}")
    pair.wait_until_protected()
    print("ok: status says how to resume the writes after a handler has failed, and coverage how to connect the spare")


def broken_file(pair: Pair, client: Client) -> None:
    """An error in any resource's file stops `drbdadm`, through which the kernel calls the handler."""
    write_draft = f"echo 'resource draft {{ devise /dev/drbd9; }}' > {DRAFT_FILE}"
    old, new = pair.wait_until_protected()
    old.run(write_draft)
    faults.planned_move(pair, client, old, new)
    old.run(f"rm {DRAFT_FILE}; sync")

    pair.wait_until_protected()
    new.run(write_draft)
    old.run(f"drbdadm disconnect --force {INSTANCE}")
    pair.wait_for_text("status", "has suspended the writes")
    pair.wait_for_text("status", ": 0 of 1 instance can fail over")

    new.run(f"rm {DRAFT_FILE}; drbdadm resume-io {INSTANCE}; sync")
    old.run(f"drbdadm connect {INSTANCE}")
    client.next_commit()
    pair.wait_until_protected()
    print("ok: with an error in another resource's file, a move fences nobody, and status reports suspended writes")


def fail_over(pair: Pair, client: Client, count: int) -> None:
    for number, fault in enumerate(islice(cycle(faults.FAULTS), count), 1):
        faults.play(pair, client, fault)
        print(f"ok: fault {number}, {fault.__name__.replace('_', ' ')}: all {len(client.commits)} committed rows are there")


def pause_when_spare_dies(pair: Pair, client: Client, handler: str) -> float:
    """The longest time without a commit, in seconds of the machines' clocks.

    The spare only loses all its links. The primary cannot tell that from its death, and it saves a boot.
    """
    active, spare = pair.wait_until_protected()
    pair.make_leader(pair.third)
    began = client.next_commit()

    active.run(f"sed -i 's|{HANDLER}|{handler}|' {RESOURCE_FILE}")
    spare.cut_off()
    pair.cut_replication()
    faults.write_alone(active, client)
    active.run(f"sed -i 's|{handler}|{HANDLER}|' {RESOURCE_FILE}; sync")

    pause = max(client.outage_before(it) for it in client.commits[:] if it.at > began.at)
    spare.reconnect()
    pair.mend_replication()
    return pause / Machine.slowdown


def compare_pauses(pair: Pair, client: Client) -> None:
    rounds = [[pause_when_spare_dies(pair, client, it) for it in (HANDLER, "exit 4")] for _ in range(PAUSES_OF_EACH)]
    ours, floor = (statistics.median(pauses) for pauses in zip(*rounds, strict=True))
    print(f"when the spare dies, writes pause for {ours:.1f} s, and for {floor:.1f} s with a handler that answers at once")
    print(f"that is {ours / floor:.2f} times as long; the goal is {PAUSE_RATIO_MAX}; all pairs of pauses: {rounds}")


def is_refused(pair: Pair, resource: str) -> bool:
    return any(node.drbd("cstate", resource) == "StandAlone" for node in pair.nodes)


def resolve_split_brain(pair: Pair, active: Machine, spare: Machine) -> None:
    pair.wait_for_text("status", "has a split brain")
    for resource in spare.resources():
        until("DRBD refuses to connect", partial(is_refused, pair, resource), every=1)
        lines = [replace(it, command=it.command.replace(INSTANCE, resource)) for it in commands_of("devices/drbd.md", "A split brain")]
        Reader(pair, active=active, spare=spare).follow(lines)
    pair.wait_until_protected()


def start_alone(pair: Pair, client: Client) -> None:
    """Only the instance's node comes back. DRBD is restarted instead of the machines."""
    active, spare = pair.wait_until_protected()
    pair.hactl(f"instance shutdown {INSTANCE} --reason test --yes {INSTANCE} --wait=10m")
    until(f"{active.name} is demoted", lambda: "Primary" not in active.drbd("role", "all"), every=1)
    spare.run("drbdadm disconnect --force all; drbdadm down all")
    active.run("drbdadm down all; drbdadm up all")

    pair.hactl(f"instance start {INSTANCE} --reason test")
    pair.wait_for_text("status", "drbdadm primary --force")
    active.run("drbdadm primary --force all")
    client.next_commit()

    # It is a race in the kernel whether a forced promotion forgets the peer's generation. A further generation makes sure of it.
    active.run("drbdadm disconnect all; drbdadm new-current-uuid all; drbdadm connect all")
    spare.run("drbdadm up all")
    resolve_split_brain(pair, active, spare)
    client.check_rows()
    print("ok: a node that is back alone starts once it is forced, and the split brain that follows is named")


def accept_loss(pair: Pair, client: Client) -> None:
    """It comes last, because it loses rows."""
    old, new = pair.wait_until_protected()
    last_shared, cut_at = client.next_commit(), time.time()
    pair.cut_replication()
    faults.write_alone(old, client)
    old.power_off()

    faults.expect_no_start(pair, new, "may lack what was written after")
    pair.hactl(f"failover approve {INSTANCE} --reason test --wait")
    first = client.next_commit(cut_at, not_on=old.name)
    lost = client.lost_rows()
    require(lost and last_shared.row < lost[0] and lost[-1] < first.row, f"only the rows since the cut should be lost: {lost}")
    print(f"ok: an operator starts from the copy that is behind, which lacks the {len(lost)} rows since the cut")

    pair.mend_replication()
    pair.release(old)
    resolve_split_brain(pair, new, old)
    require(client.lost_rows() == lost, "resolving the split brain has lost further rows")
    print("ok: the split brain is named, and ends with the commands of the page")
