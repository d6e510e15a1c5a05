"""The trials. Both BMCs are dead. Each trial begins and ends with a protected instance, and times are those of the machines' clocks."""

import time
from collections.abc import Callable

from drbd.pair import INSTANCE, Machine, Pair
from rig.checks import require
from rig.commands import shell
from rig.wait import throughout, until
from service.client import SERVICE_ADDRESS, Client

# Longer than the lease, the release and the watchdog's timeout together.
RESET_SECONDS = 25
SWITCH_OUTAGE_SECONDS = 120
PATCH_SECONDS_MAX = 1800


def boot_of(node: Machine) -> str:
    return node.run("cat /proc/sys/kernel/random/boot_id")


def wait_until_fenceable(pair: Pair) -> tuple[Machine, Machine]:
    active, spare = pair.wait_until_protected()
    pair.wait_for_text("coverage", f"{INSTANCE}: stops after 10s")
    return active, spare


def later(node: Machine, script: str) -> None:
    """For what would keep the node from answering."""
    node.run(f"systemd-run --quiet --on-active=1 --timer-property=AccuracySec=100ms sh -c '{script}'")


def cut_from_members(pair: Pair, node: Machine) -> None:
    """The client and the storage have other addresses, so the node goes on serving."""
    others = (it for it in pair.machines.values() if it is not node)
    node.run("; ".join(f"ip route add blackhole 10.0.0.{it.number}" for it in others))


def fail_over(pair: Pair, client: Client, title: str, fault: Callable[[Machine], None], is_reset: bool) -> None:
    old, new = wait_until_fenceable(pair)
    boot = boot_of(old)
    client.next_commit()

    fault(old)
    first = client.next_commit(not_on=old.name)
    outage = client.outage_before(first) / old.slowdown

    newest = max(it["id"] for it in pair.read("failover list"))
    require("assumed to have let go or been reset" in pair.hactl(f"failover show {newest}"), "the fence does not rest on the watchdog")

    old.power_on()
    old.wait_for_boot()
    require((boot_of(old) != boot) == is_reset, f"{old.name} was {'not ' * is_reset}reset")
    old.run(f"! mountpoint /srv/orders && ! pgrep -x postgres && ! ip address | grep -F {SERVICE_ADDRESS}/")
    if not is_reset:
        old.run("ip route flush type blackhole")

    until("the failover is done", lambda: all(it["phase"] == "done" for it in pair.read("failover list")), every=2)
    pair.hactl(f"node release {old.name} --reason test --wait=10m")
    require(wait_until_fenceable(pair) == (new, old), f"the instance is not on {new.name}")

    require(all(it.server == new.name for it in client.commits[:] if it.at >= first.at), f"{old.name} has committed after {new.name}")
    client.check_rows()
    print(f"ok: {title}; the client waited {outage:.1f} s, and no committed row is lost")


def power_is_lost(pair: Pair, client: Client) -> None:
    pair.make_leader(pair.third)
    fail_over(pair, client, "the power is lost", Machine.power_off, is_reset=True)


def leader_loses_power(pair: Pair, client: Client) -> None:
    pair.make_leader(wait_until_fenceable(pair)[0])
    fail_over(pair, client, "the leader's server loses its power", Machine.power_off, is_reset=True)


def kernel_freezes(pair: Pair, client: Client) -> None:
    def freeze(node: Machine) -> None:
        later(node, "echo 0 > /proc/sys/kernel/panic; echo c > /proc/sysrq-trigger")

    fail_over(pair, client, "the kernel freezes", freeze, is_reset=True)


def node_is_cut_off(pair: Pair, client: Client) -> None:
    def cut_off(node: Machine) -> None:
        cut_from_members(pair, node)
        require(client.keep_writing(2 * node.slowdown)[-1].server == node.name, f"{node.name} does not go on writing")

    fail_over(pair, client, "a node is cut off from the members, goes on writing, and lets go", cut_off, is_reset=False)


def holder_is_stopped(pair: Pair, client: Client) -> None:
    def stop_and_cut_off(node: Machine) -> None:
        node.run("systemctl stop ha-agent-hold")
        cut_from_members(pair, node)

    fail_over(pair, client, "a node whose holder is stopped is cut off, and is reset", stop_and_cut_off, is_reset=True)


def unmount_hangs(pair: Pair, client: Client) -> None:
    def hang_and_cut_off(node: Machine) -> None:
        node.run(r"printf '#!/bin/sh\nexec sleep infinity\n' > /root/umount; chmod +x /root/umount; mount --bind /root/umount /usr/bin/umount")
        cut_from_members(pair, node)

    fail_over(pair, client, "a node whose unmount hangs is cut off, and is reset", hang_and_cut_off, is_reset=True)


def programs_restart(pair: Pair, client: Client) -> None:
    active, _ = wait_until_fenceable(pair)
    boots, first = [boot_of(it) for it in pair.nodes], client.next_commit()

    pair.on_both("""! systemctl stop ha-agent-watchdog || exit 1
        systemctl kill --signal KILL ha-agent-watchdog; systemctl restart ha-agent ha-agent-hold""")
    for machine in pair.machines.values():
        machine.run("systemctl restart ha-supervisord")
        pair.wait_for_text("status", ": 1 of 1 instance can fail over")
    pair.on_both("systemctl kill ha-agent-watchdog")

    last = client.keep_writing(RESET_SECONDS * active.slowdown)[-1]
    require(last.started == first.started, "the service has restarted")
    require([boot_of(it) for it in pair.nodes] == boots, "a node was reset")
    print("ok: killing and restarting the feeder, the agent, the holder and each member stops nothing")


def both_are_patched(pair: Pair, client: Client) -> None:
    old, new = wait_until_fenceable(pair)
    boots = [boot_of(node) for node in pair.nodes]
    first = client.next_commit()

    # The rig has taken ssh out of the boot, and the page's drills have reset both servers since.
    pair.on_both("systemctl start ssh")

    # One request for both reboots would outlast the machine's time limit for an answer.
    pair.third.run("systemd-run --quiet --unit patch --remain-after-exit --uid root hactl patch --yes --run 'ssh {address} reboot'")
    has_ended = "test $(systemctl show --value -p SubState patch) != running"
    until("the patch ends", lambda: pair.third.run(f"{has_ended}; echo yes"), seconds=PATCH_SECONDS_MAX, every=10)
    print(pair.third.run("journalctl --output cat --unit patch; systemctl is-active patch; systemctl stop patch"))

    require(all(boot_of(node) not in boots for node in pair.nodes), "a server has not rebooted")
    require(wait_until_fenceable(pair) == (new, old), f"the instance is not on {new.name}")
    client.next_commit(not_on=old.name)

    starts = {it.started for it in client.commits[:] if it.at >= first.at}
    require(len(starts) == 2, f"PostgreSQL has run {len(starts)} times")
    client.check_rows()
    print("ok: `hactl patch` reboots both servers; the service moves once, and no committed row is lost")


def switch_is_down(pair: Pair, client: Client) -> None:
    """It carries the storage and DRBD too."""
    active, _ = wait_until_fenceable(pair)
    boots = [boot_of(it) for it in pair.nodes]
    ports = [(f"{name}-{network}", network) for name in pair.machines for network in ("lan", "san")]

    shell("\n".join(f"ip link set {port} nomaster" for port, _ in ports))
    throughout(SWITCH_OUTAGE_SECONDS * active.slowdown, "the machines are on", lambda: all(it.is_on() for it in pair.nodes))
    shell("\n".join(f"ip link set {port} master {network}" for port, network in ports))
    returned_at = time.time()

    waited = (client.next_commit().at - returned_at) / active.slowdown
    require([boot_of(it) for it in pair.nodes] == boots, "a node was reset")
    require("letting go" in active.run("journalctl --boot --unit ha-agent-hold"), f"{active.name} has not let go")

    wait_until_fenceable(pair)
    client.check_rows()
    print(f"ok: a switch outage of {SWITCH_OUTAGE_SECONDS} s resets no machine, and the client commits {waited:.1f} s after it")


def watchdog_cannot_be_disarmed(pair: Pair, _: Client) -> None:
    spare = wait_until_fenceable(pair)[1]
    spare.run("echo 'options i6300esb nowayout=1' > /etc/modprobe.d/nowayout.conf; sync")
    spare.power_off()
    spare.power_on()
    spare.wait_for_boot()
    spare.run("ha-agent watchdog enable; grep -x 1 /sys/class/watchdog/watchdog0/nowayout")
    boot = boot_of(spare)

    # The device is missing until the next feeder has ended its first round.
    spare.run("""ha-agent watchdog disable; mv /dev/watchdog0 /dev/hidden
        systemctl kill --signal KILL ha-agent-watchdog; rm /run/ha/watchdog-state
        until test -e /run/ha/watchdog-state; do sleep 0.05; done; mv /dev/hidden /dev/watchdog0""")
    throughout(RESET_SECONDS * spare.slowdown, f"{spare.name} is not reset", lambda: boot_of(spare) == boot)
    spare.run("ha-agent watchdog enable")
    print("ok: a watchdog with nowayout=1 is still fed after `disable` and a crash of the feeder, whose successor cannot open it at once")


def without_bmcs(pair: Pair, client: Client) -> None:
    for node in pair.nodes:
        pair.hactl(f"node set {node.name} fencing-")
    old, new = wait_until_fenceable(pair)

    pair.hactl(f"instance move {INSTANCE} --to {new.name} --reason test --wait=10m")
    client.next_commit(not_on=old.name)

    def evacuate(_: Machine) -> None:
        pair.hactl(f"instance evacuate {INSTANCE} --yes {INSTANCE} --reason test")

    fail_over(pair, client, "nodes without a BMC move, evacuate and release", evacuate, is_reset=False)
