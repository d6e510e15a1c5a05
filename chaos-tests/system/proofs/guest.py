"""Runs inside a node, and takes the trial's requests over the storage network: a line of JSON for each connection."""

import json
import mmap
import os
import socket
import socketserver
import subprocess
import sys
import threading

BLOCK_BYTES = 4096
# By the node's slow clock.
PAUSE_SECONDS = 0.03


def write_until(stop: threading.Event, device: str, offset: int, label: str, reports: tuple[str, int]) -> None:
    """Overwrites one block with numbered texts, past every cache, and reports the result of each write. No error ends it."""
    descriptor, block, number = os.open(device, os.O_WRONLY | os.O_DIRECT | os.O_DSYNC), mmap.mmap(-1, BLOCK_BYTES), 0
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        while not stop.wait(PAUSE_SECONDS):
            number, error = number + 1, 0
            block[:] = f"{label} {number}".encode().ljust(BLOCK_BYTES, b"\0")
            try:
                os.pwrite(descriptor, block, offset)
            except OSError as refusal:
                error = refusal.errno or -1
            sender.sendto(f"{offset} {number} {error}".encode(), reports)
    os.close(descriptor)


class Request(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        request = json.loads(self.rfile.readline())
        answer = self.run(**request["run"]) if "run" in request else self.write(**request["write"])
        self.wfile.write(json.dumps(answer).encode())

    def run(self, script: str) -> tuple[int, str]:
        done = subprocess.run(["bash", "-ec", script], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
        return done.returncode, done.stdout.decode(errors="replace")

    def write(self, mount_point: str, offsets: list[int], label: str, port: int) -> tuple[int, str]:
        """Writes to the device of that mount until the trial closes its side of the connection."""
        number, stop = os.stat(mount_point).st_dev, threading.Event()
        device = "/dev/" + os.path.basename(os.readlink(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}"))
        reports = (self.client_address[0], port)
        writers = [threading.Thread(target=write_until, args=(stop, device, offset, label, reports)) for offset in offsets]
        for writer in writers:
            writer.start()
        self.rfile.read()
        stop.set()
        for writer in writers:
            writer.join()
        return 0, ""


if __name__ == "__main__":
    socketserver.ThreadingTCPServer((sys.argv[1], int(sys.argv[2])), Request).serve_forever()
