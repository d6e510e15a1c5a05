"""An OCF resource on the rig's servers."""

import json
from dataclasses import dataclass, field

from ..server import Server


@dataclass(frozen=True)
class Resource:
    name: str
    # Of the provider `heartbeat`.
    agent: str
    parameters: dict[str, str] = field(default_factory=dict)
    limits: dict[str, str] = field(default_factory=dict)

    @property
    def unit(self) -> str:
        return f"ha-ocf@{self.name}.service"

    @property
    def file(self) -> str:
        return f"/etc/ha-agent/ocf/{self.name}.toml"

    def install(self, server: Server) -> None:
        keys = {"agent": f"ocf:heartbeat:{self.agent}", "monitor_every": "1s", **self.limits}
        server.run(f"install -D -m 600 /dev/stdin {self.file}", f"{toml_lines(keys)}[parameters]\n{toml_lines(self.parameters)}")

    def call(self, server: Server, action: str) -> None:
        """Runs the agent outside our unit, as Pacemaker would."""
        variables = {"OCF_ROOT": "/usr/lib/ocf", "OCF_RESOURCE_INSTANCE": self.name}
        variables |= {f"OCF_RESKEY_{name}": value for name, value in self.parameters.items()}
        server.write("/root/environment", "".join(f"{name}={value}\n" for name, value in variables.items()))

        options = "--wait --property KillMode=process --property EnvironmentFile=/root/environment"
        server.run(f"systemd-run {options} /usr/lib/ocf/resource.d/heartbeat/{self.agent} {action}")

    def show(self, server: Server, name: str) -> str:
        return server.run(f"systemctl show --value --property {name} {self.unit}").strip()

    def has_failed_stop(self, server: Server) -> bool:
        """By the exit status of `ExecStopPost=`, which the holder reads."""
        return "code=exited ; status=1" in self.show(server, "ExecStopPost")


def toml_lines(values: dict[str, str]) -> str:
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items())


def remove_pacemaker(server: Server) -> None:
    """The host may have its tools, and no agent shall depend on them unnoticed."""
    server.run("rm -f /usr/sbin/{crm*,attrd_updater,cibadmin,pacemaker*}")
