"""The machines, switches, BMCs and volumes of a drawn site.

The two switches are one bridge, which drops the frames between them while their uplink is down. The clients, the gateway, the operator and
the BMCs are on the bridges themselves, and so reach both switches.
"""

import os
import shutil
from contextlib import closing
from pathlib import Path

from rig.bmc import Bmc
from rig.commands import shell

from ..disk import Disk
from ..network import CLIENTS, HEARTBEATS
from ..server import Server
from ..site import Site
from ..storage_path import StoragePath
from . import neighbours
from .draw import SitePlan, name_of
from .machine import Machine
from .parts import LOGS
from .timeline import Timeline

# The place and the value of ext4's magic number (the kernel's "ext4 Data Structures and Algorithms", Super Block).
MAGIC_OFFSET, MAGIC = 1080, b"\x53\xef"


class DrawnSite(Site):
    def __init__(self, plan: SitePlan, usr: Path, work: Path, logs: Path, timeline: Timeline) -> None:
        self.plan, self._timeline = plan, timeline
        self.machines: list[Machine] = []
        self.volumes = [volume for service in plan.services for volume in service.volumes]
        self.is_uplink_down = False
        super().__init__(len(plan.machines), usr, work, logs, storage_can_fail=True)

    @property
    def nodes(self) -> list[Machine]:
        return self.machines[: self.plan.nodes]

    def set_uplink(self, is_down: bool) -> None:
        if is_down == self.is_uplink_down:
            return

        commands = ["flush chain bridge switches uplink"]
        if is_down:
            for one in self.machines:
                others = [it.server.heartbeats_port.name for it in self.machines if it.plan.switch != one.plan.switch]
                commands += [f"add rule bridge switches uplink iifname {one.server.heartbeats_port.name} oifname {it} drop" for it in others]

        shell(f"nft '{'; '.join(commands)}'")
        self.is_uplink_down = is_down

    def set_second_volume(self, is_blank: bool) -> None:
        """Takes its file system away, or gives it back."""
        image = os.open(self.dir / LOGS.name, os.O_WRONLY)
        try:
            os.pwrite(image, bytes(len(MAGIC)) if is_blank else MAGIC, MAGIC_OFFSET)
        finally:
            os.close(image)

    def _build(self, count: int, storage_can_fail: bool) -> None:
        self.callback(shutil.rmtree, self.dir)
        for volume in self.volumes:
            image = self.dir / volume.name
            shell(f"truncate -s {volume.mebibytes}M {image}; mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 {image}")

        for network in (HEARTBEATS, CLIENTS):
            network.create()
            self.callback(network.delete)
        shell("nft 'add table ip bmcs; add table bridge switches; add chain bridge switches uplink { type filter hook forward priority 0; }'")
        self.callback(shell, "nft 'delete table ip bmcs; delete table bridge switches'")

        for number in range(count):
            self._add_machine(number)
        for machine in self.nodes:
            self.bmcs[machine.name] = self.enter_context(closing(Bmc(machine.chassis, machine.bmc_address)))
        for machine in self.machines:
            machine.server.wait_for_boot()

    def _prepare_service(self) -> None:
        super()._prepare_service()
        for service in self.plan.services[1:]:
            neighbours.install(service, [it.server for it in self.nodes])

    def _add_machine(self, number: int) -> None:
        name = name_of(number)
        shell(f"nft 'add chain ip bmcs {name} {{ type filter hook input priority 0; }}'")

        # Each path costs a process, so a machine that is no node gets only the volume that every `Server` has.
        volumes = self.volumes if number < self.plan.nodes else self.volumes[:1]
        paths = [self.enter_context(closing(StoragePath(self.dir / it.name, self.dir / f"{name}-{it.name}"))) for it in volumes]
        data, *more_disks = (self.enter_context(closing(Disk(path))) for path in paths)

        server = self.servers[name] = Server(self.dir, name, number + 1, data, self.usr)
        self.callback(self._save_logs, server)
        self.enter_context(closing(server))
        server.has_default_router = self.plan.has_default_router
        for volume, disk in zip(volumes[1:], more_disks, strict=True):
            server.more_disks.append(disk)
            server.write(f"/etc/tmpfiles.d/volume-{volume.name}.conf", f"L {volume.device} - - - - {disk.path}\n")

        self.machines.append(self.enter_context(closing(Machine(self.plan, number, server, paths, self._timeline))))
        server.power_on()
