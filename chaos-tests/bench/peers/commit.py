"""Three members beside three of etcd: the time of a commit, and from the loss of the leader to the next commit."""

import base64
import itertools
import os
import signal
import time
from collections import defaultdict
from collections.abc import Callable
from http.client import HTTPConnection

from common import Members, Rows, Trial, connect, leader, request, settle, timed, until
from ours import Cluster

WARM_UP, COMMITS = 20, 200


class Etcd:
    HOSTS = {n: f"127.58.0.{n}" for n in (1, 2, 3)}

    def __init__(self, trial: Trial, options: str = "") -> None:
        peers = ",".join(f"e{n}=http://{host}:2380" for n, host in self.HOSTS.items())
        self.pids = {
            n: trial.start(f"e{n}", f"etcd --name e{n} --initial-cluster {peers} {options}"
                           f" --listen-peer-urls http://{host}:2380 --initial-advertise-peer-urls http://{host}:2380"
                           f" --listen-client-urls http://{host}:2379 --advertise-client-urls http://{host}:2379").pid
            for n, host in self.HOSTS.items()
        }
        until("etcd", lambda: all(request(member, "GET", "/health") for member in connect(self).values()))

    def connect(self, n: int) -> HTTPConnection:
        return HTTPConnection(self.HOSTS[n], 2379, timeout=10)

    def leads(self, _: int, connection: HTTPConnection) -> bool:
        status = request(connection, "POST", "/v3/maintenance/status", {})
        return bool(status.get("leader") == status["header"]["member_id"])

    def commit(self, connection: HTTPConnection, serial: int) -> None:
        key, value = (base64.b64encode(text.encode()).decode() for text in ("node-2", str(serial)))
        request(connection, "POST", "/v3/kv/put", {"key": key, "value": value})


# With either, followers stand for election after 250 ms of silence at the earliest. Ours wait `election_max` and then `election_min`.
OURS_TUNED = '[raft]\nheartbeat = "20ms"\nelection_min = "100ms"\nelection_max = "150ms"\n'
ETCD_TUNED = "--heartbeat-interval 50 --election-timeout 250"
SYSTEMS: dict[tuple[str, str], Callable[[Trial], Members]] = {
    ("ours", "default"): Cluster,
    ("etcd", "default"): Etcd,
    ("ours", "tuned"): lambda trial: Cluster(trial, OURS_TUNED),
    ("etcd", "tuned"): lambda trial: Etcd(trial, ETCD_TUNED),
}
# A stopped process closes no connection, like a machine that hangs or loses its network.
FAULTS = {"silent": signal.SIGSTOP, "killed": signal.SIGKILL}


def rows(runs: int) -> Rows:
    times: dict[tuple[str, str, str], list[float]] = defaultdict(list)
    for _, fault, ((name, settings), start) in itertools.product(range(runs), FAULTS, SYSTEMS.items()):
        with Trial("commit") as trial:
            cluster = start(trial)
            settle()
            _, connection = leader(cluster, connect(cluster))
            commits = [timed(cluster.commit, connection, n) for n in range(WARM_UP + COMMITS)]
            times[name, settings, "commit"] += commits[WARM_UP:]
            times[name, settings, fault].append(takeover(cluster, FAULTS[fault]))
    yield "committed order", "ms", times["ours", "default", "commit"], "etcd put", times["etcd", "default", "commit"]
    for fault, settings in itertools.product(FAULTS, ("default", "tuned")):
        ours, theirs = times["ours", settings, fault], times["etcd", settings, fault]
        yield f"leader {fault} to next commit, {settings}", "s", ours, f"etcd, {settings}", theirs


def takeover(cluster: Members, fault: signal.Signals) -> float:
    connections = connect(cluster)
    for connection in connections.values():
        connection.connect()
    settle()
    old, _ = leader(cluster, connections)
    del connections[old]
    began = time.perf_counter()
    os.kill(cluster.pids[old], fault)
    # Writing earlier would measure a request timeout: etcd forwards the write to the dead leader.
    _, connection = leader(cluster, connections)
    cluster.commit(connection, 0)
    took = time.perf_counter() - began
    if fault == signal.SIGSTOP:
        os.kill(cluster.pids[old], signal.SIGKILL)
    return took
