"""docs/recipes/ocf-agent.md. The client inserts rows."""

from contextlib import closing

from ..client import Connection, query
from ..disk import DEVICE
from ..network import CLIENTS
from ..ocf.agents import POSTGRESQL
from ..ocf.resource import remove_pacemaker
from ..site import Site
from .recipe import Recipe

ANSWER_SECONDS = 2


class OcfAgent(Recipe):
    name = "ocf-agent"

    def prepare(self, site: Site) -> None:
        """The page begins with a database on the volume."""
        for server in site.servers.values():
            remove_pacemaker(server)
        site.servers["n1"].run(f"""mkfs.ext4 -q {DEVICE}; mkdir /mnt/db -p; mount {DEVICE} /mnt/db; cd /
            install -d -o postgres -g postgres /mnt/db/data
            runuser -u postgres -- {POSTGRESQL}/initdb --no-sync --auth trust /mnt/db/data
            echo "listen_addresses = '*'" >> /mnt/db/data/postgresql.conf
            echo host all postgres {CLIENTS.address(0)}/24 trust >> /mnt/db/data/pg_hba.conf
            runuser -u postgres -- {POSTGRESQL}/postgres --single -D /mnt/db/data postgres <<< 'create table rows (n int)'
            umount /mnt/db""")

    def write(self, number: int) -> None:
        with closing(Connection(ANSWER_SECONDS, ANSWER_SECONDS)) as connection:
            connection.log_in()
            connection.query(f"insert into rows values ({number})")

    def stored(self) -> set[int]:
        return set(map(int, query("select n from rows")))
