"""The two kinds of storage. Each has one volume: a file system with a small database, and behind it the blocks of the judge."""

import errno
import os
import shutil
from pathlib import Path
from typing import Protocol

from rig.checks import require
from rig.commands import shell
from rig.wait import until
from service.site import REPOSITORY

from .guest import BLOCK_BYTES
from .machine import CLOCK_SLOWDOWN, HERE, HOST_ON_SAN, LAN, POSTGRESQL, SAN, WORK, Diskless, Node

MIB = 1 << 20
FILE_SYSTEM_MIB, VOLUME_MIB = 120, 128
# In two objects on Ceph. On LIO the second is on the slow part of the disk.
OFFSETS = [FILE_SYSTEM_MIB * MIB, (VOLUME_MIB - 1) * MIB]
# Prints the result of one write to $device.
WRITE_AGAIN = f"""if echo again | dd of=$device bs={BLOCK_BYTES} seek={OFFSETS[0] // BLOCK_BYTES} conv=sync,notrunc,nocreat oflag=direct,dsync
    then echo written; fi"""
SETTINGS = """listen_addresses = '*'
unix_socket_directories = ''
recovery_init_sync_method = syncfs
shared_buffers = 4MB
max_connections = 30
max_wal_size = 16MB
autovacuum = off
jit = off
max_logical_replication_workers = 0"""


def create_image() -> Path:
    image, tree = WORK / "volume", WORK / "database"
    shell(f"""install -d -o postgres {tree}; cd {tree}
        runuser -u postgres -- {POSTGRESQL}/initdb --no-sync --no-locale --wal-segsize 1 --data-checksums main
        echo "{SETTINGS}" >> main/postgresql.conf; echo host all postgres {LAN}.0/24 trust >> main/pg_hba.conf
        runuser -u postgres -- {POSTGRESQL}/postgres --single -D main postgres <<< 'create table rows (n int primary key)'
        truncate -s {VOLUME_MIB}M {image}
        mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 -d . {image} {FILE_SYSTEM_MIB}M""")
    shutil.rmtree(tree)
    return image


class Storage(Protocol):
    # The keys of its provider, and the action of the step that cuts a node off.
    provider: str
    action: str
    # How a node's kernel reports the refusal of a write.
    refusal: int

    def read(self, offset: int) -> bytes:
        """One block, as the storage has it now."""

    def try_again(self, node: Node) -> bool:
        """Has the node connect anew and write. False if the storage refuses that; any other failure is an error."""

    def remove_fence(self, old: Node, new: Node) -> None:
        """Behind the cluster's back."""


class Lio:
    TARGET = "iqn.2026-01.example:orders"
    provider = f'kind = "shared"\nreservations = true\nvolumes.orders = {{ url = "iscsi://{SAN}.20/{TARGET}/0" }}'
    action = "preempt"
    refusal = errno.EBADE

    def __init__(self, logs: Path) -> None:
        image, machine = create_image(), Diskless("lio", 20, logs)
        shutil.copy(HERE / "lio", machine.files / "start")
        machine.options += ["-drive", f"file={image},format=raw,if=virtio"]
        machine.power_on()
        self._image = os.open(image, os.O_RDONLY)
        until(f"LIO starts (see {machine.console})", lambda: machine.console.exists() and b"LIO is ready" in machine.console.read_bytes())

    def read(self, offset: int) -> bytes:
        return os.pread(self._image, BLOCK_BYTES, offset)

    def try_again(self, node: Node) -> bool:
        # Registering is enough to write under the reservation type that fence_scsi uses.
        output = self._in_new_session(node, f"""sg_persist -n --out --register-ignore --param-sark 1 --param-aptpl $device
            {WRITE_AGAIN}
            sg_persist -n --out --register-ignore --param-sark 0 --param-aptpl $device""")
        require("written" in output or os.strerror(self.refusal) in output, f"the write of {node.name} failed for another reason:\n{output}")
        return "written" in output

    def remove_fence(self, old: Node, new: Node) -> None:
        # The holder would reserve the volume again.
        new.run("systemctl stop ha-agent-hold")
        self._in_new_session(new, "sg_persist -n --out --register-ignore --param-sark 1 $device; sg_persist -n --out --clear --param-rk 1 $device")

    def _in_new_session(self, node: Node, script: str) -> str:
        """At the second portal, so that the holder does not take the session for its own."""
        record = f"iscsiadm --mode node --targetname {self.TARGET} --portal {SAN}.21:3260,1"
        return node.run(f"""{record} --op new; {record} --login
            trap '{record} --logout; {record} --op delete' EXIT
            portal=$(grep -lx {SAN}.21 /sys/class/iscsi_connection/*/persistent_address); id=${{portal#*/connection}}
            until disk=$(ls /sys/class/iscsi_session/session${{id%%:*}}/device/target*/*/block) && [ -b /dev/$disk ]; do sleep 0.02; done
            device=/dev/$disk; until sg_turs $device; do :; done
            {script}""")


class Ceph:
    action = "revoke"
    refusal = errno.EIO

    def __init__(self, logs: Path) -> None:
        import rados  # type: ignore[import-not-found]
        import rbd  # type: ignore[import-not-found]

        folder, image = WORK / "ceph", create_image()
        self._conf = folder / "ceph.conf"
        shell(f"""mkdir {folder} {logs}/ceph; ln -s {logs}/ceph {folder}/log
            {REPOSITORY}/chaos-tests/system/ceph/cluster {folder} {HOST_ON_SAN}
            # A node renews its watch every 5 s of its slow clock.
            ceph --conf {self._conf} config set osd osd_client_watch_timeout {30 * CLOCK_SLOWDOWN}
            rbd --conf {self._conf} import --no-progress {image} vols/orders""")
        key, self._node_key = ((folder / f"{name}.key").read_text().strip() for name in ("ha", "ha-node"))
        self.provider = f"""kind = "ceph"
            monitors = ["{HOST_ON_SAN}"]
            pool = "vols"
            user = "ha"
            node_user = "ha-node"
            secrets = {{ key = "{key}", node_key = "{self._node_key}" }}"""
        self._client = rados.Rados(conffile=str(self._conf), conf={"rbd_cache": "false"})
        self._client.connect()
        self._pool = self._client.open_ioctx("vols")
        self._image = rbd.Image(self._pool, "orders", read_only=True)

    def read(self, offset: int) -> bytes:
        return bytes(self._image.read(offset, BLOCK_BYTES))

    def try_again(self, node: Node) -> bool:
        # `noshare` makes a new client, which an entry for the old one would not stop.
        options = f"name=ha-node,secret={self._node_key},noshare"
        output = node.run(f"""before=$(ls /sys/bus/rbd/devices)
            echo -n '{HOST_ON_SAN}:6789 {options} vols orders -' > /sys/bus/rbd/add_single_major || exit 0
            id=$(ls /sys/bus/rbd/devices | grep -vxF "$before"); device=/dev/rbd$id
            {WRITE_AGAIN}
            echo $id force > /sys/bus/rbd/remove_single_major""")
        # The kernel's name for "blocklisted".
        require("written" in output or os.strerror(errno.ESHUTDOWN) in output, f"{node.name} failed for another reason:\n{output}")
        return "written" in output

    def remove_fence(self, old: Node, new: Node) -> None:
        shell(f"ceph --conf {self._conf} osd blocklist rm {old.storage_address}")

    def is_blocklisted(self, node: Node) -> bool:
        """By its whole address. Ceph itself lists single clients whose lock was broken."""
        status, listed, error = self._client.mon_command('{"prefix": "osd blocklist ls"}', b"")
        require(status == 0, f"cannot read the blocklist: {error}")
        return f"{node.storage_address}:0/0 ".encode() in listed
