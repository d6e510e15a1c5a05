"""What is done to the cluster, and what must hold after each step."""

import re
import time
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from rig.checks import Failed, require
from rig.wait import until
from service.client import SERVICE_ADDRESS, Client, query
from service.cluster import INSTANCE

from .cluster import PROVIDER, Cluster
from .judge import LateWrite, Verdict, Writer
from .machine import SAN, Node
from .storage import Ceph, Storage

# The heading in `hactl coverage`.
NEEDS_A_HUMAN = "dies together with its BMC"


@dataclass
class Failover:
    old: Node
    new: Node
    fault: float
    # When the step that cuts the old node off began and ended. The fence is complete only later, so this is the stricter limit.
    fence_begun: float
    proof: float
    first_commit: float


@dataclass
class Trial:
    cluster: Cluster[Node]
    storage: Storage
    client: Client
    failovers: int = 0

    def set_up(self) -> None:
        """Starts the instance. `hactl coverage` must name what is missing until nothing is."""
        cluster = self.cluster
        if isinstance(self.storage, Ceph):
            for node in cluster.nodes.values():
                cluster.set_storage_address(node, node.storage_address)
        cluster.add_instance(self.storage.provider)
        self.client.next_commit()
        cluster.wait_until_protected()
        cluster.hactl("arm --reason test")
        undrilled = f"hactl provider check {PROVIDER}"
        self._expect_coverage({NEEDS_A_HUMAN: True, "addresses.unproven=accept": True, undrilled: not isinstance(self.storage, Ceph)})
        print(cluster.hactl(f"provider check {PROVIDER} -o wide"))
        self._expect_coverage({NEEDS_A_HUMAN: True, "addresses.unproven=accept": True, undrilled: False})
        cluster.hactl("policy set quick addresses.unproven=accept --reason test")
        self._expect_coverage({NEEDS_A_HUMAN: False})
        self.client.check_rows()

    def find_wrong_storage_addresses(self) -> None:
        """A fence of that address would leave the node writing."""
        cluster, wrong = self.cluster, f"{SAN}.77"
        active, spare = cluster.active_and_spare()
        cluster.set_storage_address(active, wrong)
        found = cluster.hactl(f"provider check {PROVIDER} -o wide", check=False)
        require(active.storage_address in found, f"`hactl provider check` does not name the real address of {active.name}:\n{found}")
        self._expect_coverage({active.storage_address: True})
        cluster.set_storage_address(active, active.storage_address)
        print(found, cluster.hactl(f"provider check {PROVIDER} -o wide"), sep="")

        # A restart makes it check at once. By its slow clock, the next check is minutes away.
        cluster.set_storage_address(spare, wrong)
        spare.run("systemctl restart ha-agent-hold")
        until(f"`hactl coverage` names the real address of {spare.name}", lambda: spare.storage_address in cluster.coverage(), every=1)
        print(cluster.coverage())
        cluster.set_storage_address(spare, spare.storage_address)
        spare.run("systemctl restart ha-agent-hold")
        cluster.wait_until_protected()
        self._expect_coverage({SAN: False, NEEDS_A_HUMAN: False})

    def fail_over(self) -> tuple[Failover, Verdict]:
        """One round. It ends with the old node as the warm spare."""
        old, _ = self.cluster.active_and_spare()
        with closing(Writer(old, self.storage, f"failover {self.failovers + 1} write")) as writer:
            failover = self._cut_off(old)
            self._check_blocklist(old, expected=True)
            # The writer goes on until the holder has heard that its node is fenced.
            old.reconnect()
            until(f"{old.name} gives up the address", lambda: SERVICE_ADDRESS not in old.run("ip -4 -brief address"), every=1)
            writer.stop_writing()
            self._release(old)
            verdict = writer.judge(failover.fault, failover.proof)
        self._check_rows(failover.new)
        return failover, verdict

    def move(self) -> None:
        old, new = self.cluster.active_and_spare()
        self.cluster.hactl(f"instance move {INSTANCE} --to {new.name} --reason test --wait=5m")
        self.failovers += 1
        self._check_blocklist(old, expected=False)
        self.cluster.wait_until_protected()
        self._check_rows(new)

    def back_up(self) -> tuple[str, set[int], int]:
        """The backup's name, the rows that it must have, and a row that it must not have."""
        self.cluster.hactl("policy set quick backups.kept=1 --reason test")
        before = {it.row for it in self.client.commits[:]}
        self.cluster.hactl(f"instance backup {INSTANCE} --reason test --wait=5m")
        later = self.client.next_commit(self.client.next_commit().at).row
        return re.findall(r"\bb\d+\b", self.cluster.hactl(f"instance show {INSTANCE}"))[-1], before, later

    def restore(self, backup: str, before: set[int], later: int) -> None:
        """This fence has a working BMC."""
        old, new = self.cluster.active_and_spare()
        self.cluster.hactl(f"instance restore {INSTANCE} {backup} --reason test --yes {INSTANCE} --wait=5m")
        require(not old.is_on(), f"{old.name} is still on")
        require(self.client.next_commit().server == new.name, f"{new.name} does not answer")
        rows = set(map(int, query("select n from rows")))
        require(before <= rows, f"the backup lacks {len(before - rows)} rows that were committed before it")
        require(later not in rows, f"row {later} is there, although it was written after the backup")

    def remove_fence(self) -> tuple[Node, LateWrite]:
        """Shows that the checks can fail. This may damage the file system."""
        old, _ = self.cluster.active_and_spare()
        with closing(Writer(old, self.storage, "unfenced write")) as writer:
            failover = self._cut_off(old)
            writer.judge(failover.fault, failover.proof)

            # A running leader would put a blocklist entry back, perhaps before the write.
            with self.cluster.members_stopped():
                self.storage.remove_fence(old, failover.new)
                until(f"{old.name} writes without the fence", lambda: self.storage.try_again(old))

            writer.stop_writing()
            try:
                writer.judge(failover.fault, failover.proof)
            except LateWrite as found:
                return old, found
        raise Failed("the judge has missed a write after the proof")

    def take_back(self, node: Node) -> None:
        node.reconnect()
        self._release(node)

    def _cut_off(self, old: Node) -> Failover:
        """Until the spare has taken over. Meanwhile the fenced node tries to get back in."""
        self.client.next_commit()
        self.cluster.kill_bmc(old)
        old.cut_off()
        fault = time.time()
        until(f"{old.name} is fenced", lambda: self.cluster.active_and_spare()[1] is old, every=2)
        require(not self.storage.try_again(old), f"{old.name} has connected again and written")
        commit = self.client.next_commit(fault, not_on=old.name)
        self.failovers += 1
        events = self.cluster.wait_for_failover(self.failovers)
        steps = [it for it in events if it["code"].startswith("step_") and it["values"]["action"]["do"] == self.storage.action]
        [fenced] = (it for it in events if it["code"] == "node_fenced")
        proof = self.cluster.proof(fenced["values"]["failover"])
        require("isolation_alone" in proof["accepted"], f"the storage alone has not proven the fence: {fenced['text']}")
        require(steps and steps[-1]["code"] == "step_ended", f"no step has cut {old.name} off: {events}")
        failover = Failover(old, self.cluster.nodes[commit.server], fault, seconds(steps[0]), seconds(steps[-1]), commit.at)
        require(fault < failover.proof <= seconds(fenced) < commit.at, f"the times are out of order: {failover}, {fenced}")
        return failover

    def _release(self, node: Node) -> None:
        """Before the BMC is back, because the cluster powers a quarantined node off as soon as it can."""
        # On Ceph this is refused until the holder has reported that nothing is mapped.
        until(f"{node.name} is released", lambda: self.cluster.hactl(f"node release {node.name} --reason test"), every=1)
        self.cluster.revive_bmc(node)
        self.cluster.wait_until_protected()
        self._check_blocklist(node, expected=False)

    def _check_rows(self, node: Node) -> None:
        """Also that no machine was ever switched or has restarted: QEMU would have ended."""
        require(self.client.next_commit().server == node.name, f"{node.name} does not answer")
        self.client.check_rows()
        commands = {name: bmc.commands for name, bmc in self.cluster.bmcs.items() if bmc.commands}
        require(not commands and all(it.is_on() for it in self.cluster.nodes.values()), f"a node was off: {commands}")

    def _check_blocklist(self, node: Node, expected: bool) -> None:
        if isinstance(self.storage, Ceph):
            require(self.storage.is_blocklisted(node) == expected, f"{node.name} is {'not' if expected else 'still'} on the blocklist")

    def _expect_coverage(self, texts: dict[str, bool]) -> None:
        coverage = self.cluster.coverage()
        for text, expected in texts.items():
            require((text in coverage) == expected, f"`hactl coverage` {'lacks' if expected else 'has'} `{text}`:\n{coverage}")


def seconds(event: Any) -> float:
    return int(event["at"]) / 1000
