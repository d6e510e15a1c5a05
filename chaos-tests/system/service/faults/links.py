"""Faults of the clients' network. Every node is still heard and can stop the service, so none may lose power."""

from collections.abc import Callable
from contextlib import ExitStack

from ..network import CLIENTS
from ..server import Server
from .play import Play


def unplug(play: Play, server: Server) -> None:
    server.clients_port.unplug()
    play.undo.callback(server.clients_port.plug)


def set_down(play: Play, server: Server) -> None:
    play.change(server, f"ip link set {CLIENTS.interface} down", f"ip link set {CLIENTS.interface} up")


def block(play: Play, server: Server) -> None:
    server.clients_port.block()
    play.undo.callback(server.clients_port.unblock)


def fail_on_active_node(fault: Callable[[Play, Server], None], play: Play) -> None:
    play.shorten_fault_limits()
    fault(play, play.active)
    play.expect_service(not_on=play.active)


def switch_fails(play: Play) -> None:
    """When it returns, the active node's port is the last to come up."""
    play.shorten_fault_limits()
    with play.undisturbed():
        for server in [*play.spares, play.active]:
            server.clients_port.unplug()
        play.expect_alarm()
        play.watch()

        for spare in play.spares:
            spare.clients_port.plug()
        play.watch()
        play.active.clients_port.plug()


def gateway_fails(play: Play) -> None:
    play.shorten_fault_limits()
    with play.undisturbed():
        CLIENTS.delete_rig_address()
        play.outlast_deadlines()
        play.expect_alarm()
        CLIENTS.add_rig_address()


def fault_follows_instance(play: Play) -> None:
    """Each node loses its link once it has the instance. That goes back to the repaired first node, and stays there for the third fault."""
    first, second = play.active, play.spare
    play.shorten_fault_limits()

    with ExitStack() as cordons:
        play.leave_one_spare(cordons)
        for server in (first, second):
            server.clients_port.unplug()
            play.expect_service(not_on=server)
            server.clients_port.plug()
            wait_until_ready(play, server)

    unplug_in_vain(play, first)
    first.clients_port.plug()


def wait_until_ready(play: Play, spare: Server) -> None:
    def is_ready() -> bool:
        return not play.open_failovers() and not any(play.cluster.readiness(spare).values())

    play.until(f"{spare.name} is a fit spare", is_ready, every=1)


def unplug_in_vain(play: Play, server: Server) -> None:
    """The instance must stay on the server, and a person must be told."""
    with play.judges.in_place(server):
        server.clients_port.unplug()
        play.expect_alarm()
        play.watch()


def link_fails_while_moves_are_off(play: Play) -> None:
    play.shorten_fault_limits()
    play.set_policy({"services.move_on_node_fault": "false"})
    with play.undisturbed():
        unplug_in_vain(play, play.active)
        play.active.clients_port.plug()
