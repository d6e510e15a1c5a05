"""One server's view of the shared volume: a loop device of its own, and so a page cache of its own."""

import errno
import fcntl
import os
import struct
from pathlib import Path

from .commands import require, shell, until

WWID = "6001405a1b2c3d4e5f60718293a4b5c6"
DEVICE = f"/dev/disk/by-id/wwn-0x{WWID}"
# linux/fs.h and linux/ext4.h
BLKFLSBUF = 0x1261
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Disk:
    def __init__(self, image: Path) -> None:
        self.path = Path(shell(f"losetup --find --show {image}").strip())
        # While it is open, the device keeps its page cache, as under multipathd. The kernel detaches it when this process ends.
        self.descriptor = os.open(self.path, os.O_RDONLY)
        shell(f"losetup --detach {self.path}")
        self.number = os.fstat(self.descriptor).st_rdev

    def close(self) -> None:
        os.close(self.descriptor)

    def is_mounted(self) -> bool:
        """In any mount namespace."""
        return Path("/sys/fs/ext4", self.path.name).exists()

    def sectors_written(self) -> int:
        return int(Path("/sys/block", self.path.name, "stat").read_text().split()[6])

    def fill_cache(self) -> None:
        """Reads the metadata, so that this server's copy of it goes stale."""
        shell(f"dumpe2fs {self.path}; debugfs -c -R 'cat <8>' {self.path} > /dev/null")

    def shut_down(self, init: int) -> None:
        """Stops the file system that this process sees on the device, without writing its journal or its data."""
        device = f"{os.major(self.number)}:{os.minor(self.number)}"
        for fields in map(str.split, Path(f"/proc/{init}/mountinfo").read_text().splitlines()):
            if fields[2] == device:
                directory = os.open(f"/proc/{init}/root{fields[4]}", os.O_RDONLY | os.O_DIRECTORY)
                try:
                    # Anything else would be a file system of the host.
                    require(os.fstat(directory).st_dev == self.number, f"{fields[4]} is no longer on {self.path}")
                    fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
                finally:
                    os.close(directory)

    def drop_cache(self) -> None:
        """Waits until the kernel has let go of the file system. Nothing is written afterwards."""
        until(f"{self.path} is free", self._is_free, every=0.001)
        fcntl.ioctl(self.descriptor, BLKFLSBUF)

    def _is_free(self) -> bool:
        try:
            os.close(os.open(self.path, os.O_RDONLY | os.O_EXCL))
        except OSError as error:
            if error.errno != errno.EBUSY:
                raise
            return False
        return True
