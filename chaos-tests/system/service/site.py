"""Servers in two networks, each with a BMC, a view of one volume, and Debian's PostgreSQL. No cluster runs on them yet."""

import re
import shutil
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

from rig.bmc import Bmc
from rig.commands import shell

from .disk import DEVICE, Disk
from .network import CLIENTS, HEARTBEATS
from .server import Server
from .storage_path import StoragePath

REPOSITORY = Path(__file__).parents[3]
MOUNT_POINT = "/var/lib/postgresql"
UNIT = "postgresql@15-main.service"


def stage_programs(programs: Path, usr: Path) -> Path:
    """Lays the programs and their units out as the packages do."""
    for directory in ("bin", "lib/systemd/system", "lib/sysusers.d", "lib/tmpfiles.d"):
        (usr / directory).mkdir(parents=True)
    for program in ("ha-supervisord", "hactl", "ha-agent"):
        shutil.copy(programs / program, usr / "bin")
    for crate in ("supervisor", "agent"):
        for unit in REPOSITORY.glob(f"{crate}/systemd/ha-*"):
            (usr / "lib/systemd/system" / unit.name).write_text(re.sub("=/usr/local/bin/", "=/usr/bin/", unit.read_text()))
        for kind in ("sysusers", "tmpfiles"):
            for file in REPOSITORY.glob(f"{crate}/systemd/{kind}.conf"):
                shutil.copy(file, usr / f"lib/{kind}.d/ha-{crate}.conf")
    return usr


class Site(ExitStack):
    """Servers n1, n2 and so on. Their files are in a new directory in `work`; their journals go to `logs` at the end.

    With `storage_can_fail`, each server reaches the volume through one of `storage_paths`, which slows its I/O down.
    """

    def __init__(self, count: int, usr: Path, work: Path, logs: Path, storage_can_fail: bool = False) -> None:
        super().__init__()
        self.dir, self.usr, self.logs = Path(tempfile.mkdtemp(prefix="site-", dir=work)), usr, logs
        self.servers: dict[str, Server] = {}
        self.bmcs: dict[str, Bmc] = {}
        self.storage_paths: dict[str, StoragePath] = {}
        try:
            self._build(count, storage_can_fail)
            self._prepare_service()
        except BaseException:
            self.close()
            raise

    def _build(self, count: int, storage_can_fail: bool) -> None:
        self.callback(shutil.rmtree, self.dir)
        image = self.dir / "volume"
        shell(f"truncate -s 512M {image}; mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 {image}")
        for network in (HEARTBEATS, CLIENTS):
            network.create()
            self.callback(network.delete)

        for number in range(1, count + 1):
            name = f"n{number}"
            if storage_can_fail:
                self.storage_paths[name] = self.enter_context(closing(StoragePath(image, self.dir / f"{name}-volume")))
            disk = self.enter_context(closing(Disk(self.storage_paths.get(name, image))))

            server = self.servers[name] = Server(self.dir, name, number, disk, self.usr)
            self.callback(self._save_logs, server)
            self.enter_context(closing(server))
            server.power_on()

        for number, server in enumerate(self.servers.values(), 101):
            self.bmcs[server.name] = self.enter_context(closing(self._new_bmc(server, HEARTBEATS.address(number))))
            server.wait_for_boot()

    def _new_bmc(self, server: Server, address: str) -> Bmc:
        return Bmc(server, address)

    def _prepare_service(self) -> None:
        """Creates the database on the volume."""
        first = next(iter(self.servers.values()))
        first.run(f"""mkdir -p {MOUNT_POINT}; mount {DEVICE} {MOUNT_POINT}; chown postgres: {MOUNT_POINT}
            pg_createcluster 15 main --start-conf manual -o listen_addresses='*' -o ssl=off \
                -o recovery_init_sync_method=syncfs -- --no-sync
            echo host all postgres {CLIENTS.address(0)}/24 trust >> /etc/postgresql/15/main/pg_hba.conf
            runuser -u postgres -- /usr/lib/postgresql/15/bin/postgres --single -D /etc/postgresql/15/main postgres \
                <<< 'create table rows (n int primary key)'
            umount {MOUNT_POINT}""")
        for server in self.servers.values():
            if server is not first:
                shell(f"cp -a {first.root}/etc/postgresql {server.root}/etc")
            server.run(f"""install -d -o postgres -g postgres {MOUNT_POINT}
                pg_conftool 15 main set cluster_name {server.name}""")

    def _save_logs(self, server: Server) -> None:
        self.logs.mkdir(parents=True, exist_ok=True)
        files = [server.console, *server.root.glob("var/log/*/*.log")]
        text = "".join(f"\n==> {file.name}\n{file.read_text(errors='replace')}" for file in files if file.exists())
        (self.logs / f"{server.name}.log").write_text(server.journal() + text)
