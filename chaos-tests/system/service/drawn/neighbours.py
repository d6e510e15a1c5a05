"""Installs the services beside the first.

Each is a PostgreSQL server with a user, a port and a unit of its own, so that no fault of the first service is its fault too. Debian's
`postgresql@.service` would not do: it needs the mount of /var/lib/postgresql, which is the first service's.
"""

from ..network import CLIENTS
from ..server import Server
from .parts import Service

PROGRAMS = "/usr/lib/postgresql/15/bin"


def install(service: Service, nodes: list[Server]) -> None:
    [volume] = service.volumes
    user, data = f"postgres-{service.name}", f"{volume.path}/data"
    # The files on the volume need the same id on all nodes.
    user_id = 10_000 + service.port

    for node in nodes:
        node.run(f"""echo {user}:x:{user_id}:{user_id}::/nonexistent:/usr/sbin/nologin >> /etc/passwd
            echo {user}:x:{user_id}: >> /etc/group; mkdir -p {volume.path}""")
        node.write(f"/etc/systemd/system/{service.unit}", unit_file(service, user, data))

    as_user = f"setpriv --reuid {user_id} --regid {user_id} --clear-groups"
    nodes[0].run(f"""mount {volume.device} {volume.path}; chown {user}: {volume.path}
        {as_user} {PROGRAMS}/initdb --pgdata {data} --username postgres --auth trust --no-locale --no-sync
        echo host all postgres {CLIENTS.address(0)}/24 trust >> {data}/pg_hba.conf
        {as_user} {PROGRAMS}/postgres --single -D {data} postgres <<< 'create table rows (n int primary key)'
        umount {volume.path}""")


def unit_file(service: Service, user: str, data: str) -> str:
    """After PostgreSQL's manual, "Starting the Database Server". The client learns the node's name from `cluster_name`."""
    settings = "--listen_addresses=* --unix_socket_directories= --cluster_name=%H --recovery_init_sync_method=syncfs"
    return f"""[Service]
Type=notify
User={user}
ExecStart={PROGRAMS}/postgres -D {data} -p {service.port} {settings}
KillMode=mixed
KillSignal=SIGINT
TimeoutSec=infinity
"""
