"""A server's BMC: ipmi_sim, with a record of the commands that it gets."""

import os
import time
from dataclasses import dataclass
from typing import cast

from packages import machines

from .commands import shell
from .server import Server

USER, PASSWORD = "ha", machines.PASSWORD


@dataclass
class Command:
    text: str
    received: float
    done: float


class Bmc(machines.Bmc):
    def __init__(self, server: Server, address: str) -> None:
        self.server, self.address = server, address
        self.commands: list[Command] = []
        # The base class uses only its `name` and `dir` outside `serve`.
        super().__init__(cast(machines.Machine, server), address)

    def serve(self) -> None:
        server = self.server
        while asked := (server.dir / "ask").read_text().strip():
            answer, received = "", time.time()
            with server.power:
                if asked == "get power":
                    answer = f"power:{server.is_on():d}\n"
                elif asked == "set power 1":
                    server.power_on()
                elif asked == "set power 0":
                    server.power_off()
                if asked.startswith("set"):
                    self.commands.append(Command(asked, received, time.time()))
            (server.dir / "answer").write_text(answer)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

        # With this pipe open, an answer that nobody reads does not block `serve`.
        with open(self.server.dir / "answer", "r+b", buffering=0):
            machines.until(f"the BMC at {self.address} has stopped", self._end_serving)
        shell(f"ip address delete {self.address}/32 dev lo")

    def _end_serving(self) -> bool:
        # An empty question ends `serve`, but only reaches it while it waits for one.
        os.close(os.open(self.server.dir / "ask", os.O_RDWR))
        self.thread.join(timeout=1)
        return not self.thread.is_alive()
