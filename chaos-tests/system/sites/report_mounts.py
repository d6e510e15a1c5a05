"""Runs inside a node. Whenever its mounts change, sends the node's name and its mounted NFS shares to HOST PORT."""

import select
import socket
import sys


def main(host: str, port: str) -> None:
    with open("/proc/self/mounts") as table, socket.socket(type=socket.SOCK_DGRAM) as sender:
        # The kernel announces a change as an exceptional condition (proc_pid_mounts(5)).
        changes = select.poll()
        changes.register(table, select.POLLPRI)

        while True:
            table.seek(0)
            shares = [source for source, _, kind, *_ in map(str.split, table) if kind in ("nfs", "nfs4")]
            sender.sendto(" ".join([socket.gethostname(), *shares]).encode(), (host, int(port)))
            changes.poll()


if __name__ == "__main__":
    main(*sys.argv[1:])
