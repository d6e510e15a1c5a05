"""Three members beside three of etcd: the time of a commit, and from killing the leader to the next commit."""

import base64
import os
import signal
import time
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


def rows(runs: int) -> Rows:
    default, tuned = "etcd, default", "etcd, 250 ms election timeout"
    systems: dict[str, Callable[[Trial], Members]] = {
        "ours": Cluster,
        default: Etcd,
        tuned: lambda trial: Etcd(trial, "--heartbeat-interval 50 --election-timeout 250"),
    }
    commits: dict[str, list[float]] = {name: [] for name in systems}
    takeovers: dict[str, list[float]] = {name: [] for name in systems}
    for _ in range(runs):
        for name, start in systems.items():
            with Trial("commit") as trial:
                cluster = start(trial)
                settle()
                _, connection = leader(cluster, connect(cluster))
                commits[name] += [timed(cluster.commit, connection, n) for n in range(WARM_UP + COMMITS)][WARM_UP:]
                takeovers[name].append(takeover(cluster))
    yield "committed order", "ms", commits["ours"], "etcd put", commits[default]
    for name in (default, tuned):
        yield "leader killed to next commit", "s", takeovers["ours"], name, takeovers[name]


def takeover(cluster: Members) -> float:
    connections = connect(cluster)
    for connection in connections.values():
        connection.connect()
    settle()
    old, _ = leader(cluster, connections)
    del connections[old]
    began = time.perf_counter()
    os.kill(cluster.pids[old], signal.SIGKILL)
    # Writing earlier would measure a request timeout: etcd forwards the write to the dead leader.
    _, connection = leader(cluster, connections)
    cluster.commit(connection, 0)
    return time.perf_counter() - began
