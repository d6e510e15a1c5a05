"""Drops packets in a server's network namespace."""

from collections.abc import Iterator
from contextlib import contextmanager

from rig.commands import output_of, shell
from rig.wait import until

from .server import Server

HOLDER_PORT = 7301


@contextmanager
def dropping(server: Server, table: str, hook: str, match: str) -> Iterator[None]:
    """Drops the packets that match, and requires that there is one."""
    nft = f"ip netns exec {server.name} nft"
    rules = f"""table ip {table} {{
        chain {hook} {{
            type filter hook {hook} priority 0
            {match} counter drop
        }}
    }}\n"""
    output_of([*nft.split(), "--file", "-"], rules)
    yield

    until(f"{server.name} drops {table}", lambda: "packets 0 " not in shell(f"{nft} list table ip {table}"))
    shell(f"{nft} delete table ip {table}")
