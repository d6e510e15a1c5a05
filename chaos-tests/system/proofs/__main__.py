"""Plays the trial. `run` starts this in new namespaces, whose end also ends the machines, the members and Ceph."""

import sys
from contextlib import closing
from pathlib import Path
from statistics import median

from rig import wait
from rig.checks import Failed
from rig.start import empty_folder, prepare_namespaces
from service.client import Client

from .cluster import Cluster
from .machine import MOUNT_POINT, UNIT, UNPACKED, WORK, Node, prepare_host
from .storage import Ceph, Lio, Storage
from .trial import Trial

COLUMNS = ("fault to proof", "of that, the storage's fence", "last old write to proof", "fault to first commit")


def fail_over(trial: Trial, count: int) -> None:
    rows, verdicts = [], []
    print(f"{'':14}{'  '.join(COLUMNS)}")
    for number in range(1, count + 1):
        it, verdict = trial.fail_over()
        rows.append((it.proof - it.fault, it.proof - it.fence_begun, verdict.margin, it.first_commit - it.fault))
        verdicts.append(verdict)
        times = "  ".join(f"{time:{len(title) - 2}.2f} s" for title, time in zip(COLUMNS, rows[-1], strict=True))
        print(f"{number:3} {it.old.name} to {it.new.name}  {times}")
    print(f"\n| {count} failovers | median | range |\n| --- | --- | --- |")
    for title, column in zip(COLUMNS, zip(*rows, strict=True), strict=True):
        print(f"| {title} | {median(column):.2f} s | {min(column):.2f}-{max(column):.2f} s |")
    acknowledged, refused = sum(it.acknowledged for it in verdicts), sum(it.refused for it in verdicts)
    print(f"\nOld nodes: {acknowledged} writes acknowledged, {refused} failed, none landed after the proof.")
    print(f"Acknowledged after the proof, but on the volume before it: {sum(it.acknowledged_late for it in verdicts)}.")
    print(f"PostgreSQL: {len(trial.client.commits)} rows committed, none lost.\n")


def play(trial: Trial, count: int) -> None:
    trial.set_up()
    print("ok: `hactl coverage` names what is missing, until nothing is")
    is_ceph = isinstance(trial.storage, Ceph)
    if is_ceph:
        trial.find_wrong_storage_addresses()
        print("ok: a wrong storage address is found beforehand")
    trial.move()
    print("ok: a planned move")
    backup = trial.back_up() if is_ceph else None
    fail_over(trial, count)
    old, found = trial.remove_fence()
    print(f"ok: with the fence removed by hand, the judge finds that {found}")
    if backup:
        trial.take_back(old)
        trial.restore(*backup)
        print("ok: a backup is restored")


def save_logs(cluster: Cluster[Node], logs: Path) -> None:
    (logs / "events.log").write_text(cluster.hactl("events --limit 10000 -o wide", check=False))
    for node in cluster.nodes.values():
        try:
            journal = node.run("journalctl --output short-precise") if node.is_on() else "It is off.\n"
        except Failed as error:
            journal = f"{error}\n"
        (logs / f"{node.name}.log").write_text(journal)


def main(programs: str, kind: str, count: str) -> None:
    prepare_namespaces("proofs", WORK)
    wait.USUAL.seconds = 600
    logs = empty_folder(UNPACKED.parent / kind)
    prepare_host(Path(programs))
    nodes = [Node(f"n{number}", number, logs) for number in (1, 2)]
    for node in nodes:
        node.power_on()
    storage: Storage = Ceph(logs) if kind == "ceph" else Lio(logs)
    cluster = Cluster(nodes, logs)
    try:
        cluster.add_nodes(f"--allow-unit {UNIT} --allow-path {MOUNT_POINT}")
        with closing(Client(connect_seconds=2, answer_seconds=10, pause_seconds=0.2)) as client:
            play(Trial(cluster, storage, client), int(count))
    except Failed:
        print(cluster.hactl("status", check=False), cluster.hactl("events --limit 30", check=False), sep="\n")
        raise
    finally:
        save_logs(cluster, logs)


main(*sys.argv[1:])
