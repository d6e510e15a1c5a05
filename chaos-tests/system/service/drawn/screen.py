"""What an operator sees of the cluster: `hactl status --check`, `node list` and `failover list`, each asked again and again."""

import re
import threading
from collections.abc import Callable
from typing import Any

from rig.wait import until

from .cluster import DrawnCluster
from .judge.observation import Status
from .parts import Service
from .timeline import Timeline

PAUSE_SECONDS = 1
# Exit codes of `hactl status --check`.
CRITICAL, UNKNOWN = 2, 3


class Screen:
    def __init__(self, cluster: DrawnCluster, services: list[Service], timeline: Timeline) -> None:
        self._cluster, self._services, self._timeline = cluster, services, timeline
        # The last list that a quorum has given.
        self.nodes: list[Any] = until("the nodes are listed", cluster.node_list)
        self.status = self._ask_status()
        # A move or a failover is under way. A node's state does not show that if the node runs another service.
        self.has_running_plan = False
        # What stopped one of its threads.
        self.error: Exception | None = None

        self._stop = threading.Event()
        refreshes = self.refresh_nodes, self.refresh_status, self._refresh_plans
        self._threads = [threading.Thread(target=self._repeat, args=[it], daemon=True) for it in refreshes]

    def start(self) -> None:
        self.refresh_status()
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        self._stop.set()
        for thread in self._threads:
            if thread.is_alive():
                thread.join()

    def home(self, service: Service) -> int:
        """The node that the cluster names as the service's."""
        return next(number for number, it in enumerate(self.nodes) if service.name in it["instances"])

    def refresh_nodes(self) -> None:
        nodes = self._cluster.node_list()
        if nodes and all(any(service.name in it["instances"] for it in nodes) for service in self._services):
            self.nodes = nodes

    def refresh_status(self) -> None:
        self.status = self._ask_status()

    def _refresh_plans(self) -> None:
        has_running_plan = self._cluster.has_running_plan()
        if has_running_plan is not None:
            self.has_running_plan = has_running_plan

    def _ask_status(self) -> Status:
        asked_at = self._timeline.now()
        ended = self._cluster.hactl("status --check")
        headline = (ended.stdout or ended.stderr).partition("\n")[0].partition(" | ")[0]

        is_protected = re.match(r"\w+ - PROTECTED", headline) is not None
        return Status(asked_at, ended.returncode == CRITICAL, ended.returncode == UNKNOWN, is_protected, headline)

    def _repeat(self, refresh: Callable[[], None]) -> None:
        try:
            while not self._stop.wait(PAUSE_SECONDS):
                refresh()
        except Exception as error:
            self.error = error
