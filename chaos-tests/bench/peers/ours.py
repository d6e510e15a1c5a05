"""Three members, and an emulated rack whose BMCs are ipmi_sim."""

import json
import os
import ssl
import subprocess
import tomllib
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any

from rig.checks import Failed

from common import Trial, connect, leader, request, run, until

MEMBERS = {n: f"127.57.0.{n}" for n in (1, 2, 3)}
HACTL = "hactl --context m1/hactl.toml"


class Rack:
    """node-1 runs an instance. node-2 is a spare that is off."""

    def __init__(self, trial: Trial, address: str = "127.0.0.1") -> None:
        members = ",".join(f"{host}:7301" for host in MEMBERS.values())
        run(f"rack init --dir rack --machines 2 --spares 1 --bmc ipmi_sim --address {address} --members {members}"
            " --policy cautious --heartbeat 250ms")
        # The PID namespace ends the rack's children with it.
        trial.start("rack", "unshare --pid --fork --kill-child --mount-proc rack run --dir rack")
        self.nodes = {node["name"]: node for node in tomllib.loads(Path("rack/rack.toml").read_text())["machine"]}
        until("the rack", lambda: "ready:" in Path("rack.log").read_text())

    def do(self, command: str) -> Any:
        return json.loads(run(f"rack do --dir rack {command}") or "null")

    def state(self, node: str) -> str:
        return str(self.do("status")["machines"][node]["life"])

    def when(self, text: str) -> float:
        """The Unix time of the first such event."""
        report = self.do("report")
        for event in report["events"]:
            if event["text"] == text:
                return float(report["started"] / 1e3 + event["at"] / 1e9)
        raise Failed(f"the rack did not report {text!r}: {report['events']}")

    def bmc(self, node: str) -> tuple[str, ...]:
        """Host, port, user and password."""
        machine = self.nodes[node]
        return *machine["bmc"].split(":"), machine["user"], machine["password"]


class Cluster:
    def __init__(self, trial: Trial, config: str = "") -> None:
        command = [os.environ["CLUSTER"], "--dir", ".", "--programs", os.environ["PROGRAMS"], "--name", "bench"]
        for host in MEMBERS.values():
            addresses = {"member": f"{host}:7101", "api": f"{host}:7201", "heartbeat": f"{host}:7301"}
            command += ["--member", json.dumps({**addresses, "config": config})]
        starter = trial.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE))
        trial.callback(starter.terminate)
        if not (line := starter.stdout and starter.stdout.readline()):
            raise Failed("the cluster did not start; the reason is on standard error")
        self.pids: dict[int, int] = {member["id"]: member["pid"] for member in json.loads(line)["members"]}
        self.tls = ssl.create_default_context(cafile="m1/ca.pem")
        self.tls.load_cert_chain("m1/admin.pem", "m1/admin.key")
        self.rack = Rack(trial)
        run(f"{HACTL} apply -f rack/inventory.toml")
        until("node-1 to be healthy", lambda: self.node("node-1")["verdict"] == "healthy")

    def connect(self, n: int) -> HTTPSConnection:
        return HTTPSConnection(MEMBERS[n], 7201, context=self.tls, timeout=10)

    def leads(self, n: int, connection: HTTPConnection) -> bool:
        return bool(request(connection, "GET", "/healthz", accept=(200, 503))["leader"] == n)

    def commit(self, connection: HTTPConnection, serial: int) -> None:
        request(connection, "POST", "/v1/nodes/node-2/cordon?force=true", {"on": serial % 2 == 0})

    def node(self, name: str) -> Any:
        _, connection = leader(self, connect(self))
        return next(node for node in request(connection, "GET", "/v1/nodes") if node["name"] == name)
