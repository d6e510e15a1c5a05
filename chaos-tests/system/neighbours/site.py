"""The pair with both services, their clients, and what must hold after each fault. The third machine is the NFS client."""

from collections.abc import Iterator
from contextlib import contextmanager

from drbd.faults import RESOURCE_FILE
from drbd.pair import Machine, Pair
from drbd.reader import Reader
from drbd.trials import change_policy, let_client_in
from guide.page import commands_of
from rig.checks import require
from rig.wait import until
from service.client import SERVICE_ADDRESS, Client
from sites import nas, nfs
from sites.server import HERE
from watchdog.site import DrbdPair, LunPair

ORDERS, FILES = "orders", "files"
MOUNT_POINTS = {ORDERS: "/srv/orders", FILES: "/srv/nfs"}
ADDRESSES = {ORDERS: SERVICE_ADDRESS, FILES: nfs.ADDRESS}
MAKE_FILE_SYSTEM = "mkdir -p /tmp/files/state; mkdir -m 1777 /tmp/files/share; mkfs.ext4 -q -d /tmp/files"


def set_up(pair: LunPair | DrbdPair) -> None:
    """PostgreSQL on node-1 as in the guide, and the recipe's NFS server on node-2, without LVM."""
    pair.set_up()
    let_client_in(pair)
    change_policy(pair)

    Reader(pair).follow([line for line in commands_of("recipes/nfs-server.md") if line.prompt == "both"])
    volume = add_lun(pair) if isinstance(pair, LunPair) else add_drbd_resource(pair)
    pair.on_both("sync")

    pair.hactl("node share node-1 node-2")
    pair.hactl(
        f"instance add {FILES} --node node-2 --volume {volume} --mount {FILES}:{MOUNT_POINTS[FILES]} --address {nfs.ADDRESS}/24 "
        "--unit nfsdcld.service --unit nfs-server.service --addresses-after nfs-server.service --check tcp:2049"
    )
    pair.wait_for_text("status", f"{FILES} node-2 healthy node-1")

    pair.third.put("/nfs_client.py", (HERE / "nfs_client.py").read_text())
    pair.third.run(f"mount -t nfs4 {nfs.ADDRESS}:/ /mnt")


def add_lun(pair: LunPair) -> str:
    pair.nas.export(FILES, luns=1, mib=32)
    pair.nodes[1].run(f"{nas.log_in(FILES)}; {MAKE_FILE_SYSTEM} {nas.device(FILES, 1)}; {nas.log_out(FILES)}")
    pair.hactl(f"provider add-volume nas {FILES} --url {nas.url(FILES, 1)}")
    return f"nas/{FILES}"


def add_drbd_resource(pair: DrbdPair) -> str:
    pair.on_both(f"""sed 's/orders/{FILES}/; s/drbd0/drbd1/; s/7789/7790/' {RESOURCE_FILE} > /etc/drbd.d/{FILES}.res
        drbdadm create-md {FILES}; systemctl enable --now drbd@{FILES}.target""")
    pair.nodes[1].run(f"""drbdadm wait-connect {FILES}; drbdadm primary --force {FILES}
        {MAKE_FILE_SYSTEM} /dev/drbd1; drbdsetup wait-sync 1; drbdadm secondary {FILES}""")
    pair.hactl(f"provider add-volume disks {FILES} --drbd {FILES}")
    return f"disks/{FILES}"


class Site:
    def __init__(self, pair: Pair) -> None:
        self.pair = pair
        self.database = Client(connect_seconds=1, answer_seconds=30, pause_seconds=0.2)
        self.files = self._new_writer()

    def close(self) -> None:
        self.database.close()
        self.files.close()

    def node_of(self, instance: str) -> Machine:
        return next(self.pair.machines[it["node"]] for it in self.pair.read("instance list") if it["name"] == instance)

    def other_than(self, node: Machine) -> Machine:
        [other] = (it for it in self.pair.nodes if it is not node)
        return other

    def power_offs(self, node: Machine) -> int:
        return sum(it.text == "set power 0" for it in self.pair.bmcs[node.name].commands)

    @contextmanager
    def without_harm_to(self, neighbour: str) -> Iterator[None]:
        """The neighbour's client gets no error, its service is not restarted, and no node is powered off."""
        node, client = self.node_of(neighbour), self.database if neighbour == ORDERS else self.files
        unit = "postgresql@15-main" if neighbour == ORDERS else "nfs-server"

        def read() -> tuple[str, list[int]]:
            return node.run(f"systemctl show --property InvocationID {unit}"), [self.power_offs(it) for it in self.pair.nodes]

        client.next_commit()
        before, client.last_error = read(), ""
        yield

        self.check()
        require(not client.last_error, f"the client of {neighbour} got an error: {client.last_error}")
        require(read() == before, f"{neighbour} was restarted, or a node was powered off")

    def move(self, instance: str, to: Machine) -> None:
        if self.node_of(instance) is not to:
            with self.without_harm_to(FILES if instance == ORDERS else ORDERS):
                self.pair.hactl(f"instance move {instance} --to {to.name} --reason test --wait=10m")

    def gather(self) -> Machine:
        """Brings both services onto one node, and returns it."""
        node = self.node_of(FILES)
        self.move(ORDERS, node)
        return node

    def replace_writer(self) -> None:
        """The NFS client ends at its first error. What it has written until then must be there."""
        old, self.files = self.files, self._new_writer()
        old.close()

        stored = self.node_of(FILES).run(f"cat {nfs.SHARE}/{old.file}")
        lost = {it.row for it in old.commits} - set(map(int, stored.split()))
        require(not lost, f"{len(lost)} synced lines are lost: {sorted(lost)[:20]}")

    def wait_until_protected(self) -> None:
        self.pair.wait_for_text("status", ": 2 of 2 instances can fail over")
        self.wait_for_failovers()

    def wait_for_failovers(self) -> None:
        until("the failovers are done", lambda: all(it["phase"] == "done" for it in self.pair.read("failover list")), every=2)

    def check(self) -> None:
        """Both services are protected and take writes, each is on one node only, and neither has lost a write."""
        self.wait_until_protected()
        for client in (self.database, self.files):
            client.next_commit()
            client.check_rows()

        for instance, path in MOUNT_POINTS.items():
            parts = f"mountpoint -q {path} && echo mount; ip address | grep -qF ' {ADDRESSES[instance]}/' && echo address; true"
            found = [it.split() for it in self.pair.on_both(f"set +e; {parts}")]
            expected = [["mount", "address"] if it is self.node_of(instance) else [] for it in self.pair.nodes]
            require(found == expected, f"of {instance}, the nodes have {found}, and should have {expected}")

    def _new_writer(self) -> nfs.Writer:
        return nfs.Writer(self.pair.third, lambda: self.node_of(FILES))
