"""docs/recipes/mariadb-on-lvm.md, and failovers under a client that inserts rows."""

import time
from contextlib import closing
from typing import Any

import pymysql  # type: ignore[import-untyped]
from rig.checks import Failed, require
from rig.wait import until
from service.client import Client, Commit

from . import recipe
from .site import Site, by_turns

ADDRESS, TARGET, TABLES = "10.0.0.51", "db", {"db-data"}


def connect(answer_seconds: float) -> Any:
    limits = {"connect_timeout": 1, "read_timeout": answer_seconds, "write_timeout": answer_seconds}
    return pymysql.connect(host=ADDRESS, user="shop", password="CHANGE-ME", database="shop", autocommit=True, **limits)


def query(sql: str) -> list[Any]:
    try:
        with connect(answer_seconds=60) as connection, connection.cursor() as cursor:
            cursor.execute(sql)
            return [value for (value,) in cursor]
    except pymysql.MySQLError as error:
        raise Failed(f"`{sql}` at {ADDRESS}: {error}") from error


class Inserter(Client):
    def lost_rows(self) -> list[int]:
        committed = {it.row for it in self.commits[:]}
        return sorted(committed - set(until("the rows are read", lambda: query("SELECT n FROM numbers UNION ALL SELECT 0"))))

    def _write(self) -> None:
        while not self._stop.wait(self._pause_seconds):
            try:
                with connect(self._answer_seconds) as connection, connection.cursor() as cursor:
                    self._insert(cursor)
            except pymysql.MySQLError as error:
                self.last_error = str(error)

    def _insert(self, cursor: Any) -> None:
        while not self._stop.wait(self._pause_seconds):
            self._row += 1
            cursor.execute(f"INSERT INTO numbers VALUES ({self._row}) RETURNING @@hostname")
            [(server,)] = cursor
            self.commits.append(Commit(self._row, server, started="", at=time.time()))


def set_up(site: Site) -> None:
    site.nas.export(TARGET, luns=2, mib=256)
    site.on_both("systemctl enable --no-reload mariadb mariadb.socket")
    recipe.play(site, "mariadb-on-lvm")

    active, _ = site.wait_until_healthy()
    disks = active.run("dmsetup deps db-data")
    require(disks.startswith("2 dependencies"), f"the logical volume should lie on both volumes: {disks}")
    query("CREATE TABLE numbers (n INT PRIMARY KEY)")


def fail_over(site: Site, count: int) -> None:
    with closing(Inserter(answer_seconds=5, pause_seconds=0.2)) as client:
        site.expect_no_alarm(backed_up="/var/lib/mysql")
        for number, fault in enumerate(by_turns(count), 1):
            outage = site.fail_over(fault, client, TARGET, TABLES)
            print(f"ok: MariaDB, failover {number}, {fault.value}: no commit for {outage:.0f} s, then on {client.commits[-1].server}")
        print(f"ok: MariaDB has all {len(client.commits)} committed rows, and the group was never active on two nodes")


def play(site: Site, failovers: int) -> None:
    set_up(site)
    fail_over(site, failovers)
    site.delete_instance(TARGET)
