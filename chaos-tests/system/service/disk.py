"""One server's view of the shared volume: a loop device of its own, and so a page cache of its own."""

import errno
import fcntl
import os
import struct
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path

from rig.checks import require
from rig.commands import shell
from rig.wait import until

from .storage_path import StoragePath

WWID = "6001405a1b2c3d4e5f60718293a4b5c6"
DEVICE = f"/dev/disk/by-id/wwn-0x{WWID}"
# linux/fs.h and linux/ext4.h
BLKFLSBUF = 0x1261
FIFREEZE = 0xC0045877
FITHAW = 0xC0045878
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Disk:
    def __init__(self, source: Path | StoragePath) -> None:
        """`source` is the volume's image, or a path to it that can fail."""
        self._storage_path = source if isinstance(source, StoragePath) else None
        self._is_frozen = False

        image = source.file if isinstance(source, StoragePath) else source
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

    def cut_off(self) -> AbstractContextManager[None]:
        """Fails the I/O that waits for a hanging path, and all that follows meanwhile."""
        return self._storage_path.cut() if self._storage_path else nullcontext()

    def freeze(self, init: int) -> None:
        """As `fsfreeze`: writes wait until `thaw`, and their processes cannot be killed."""
        self._is_frozen = self._control_file_system(init, FIFREEZE)
        require(self._is_frozen, f"{self.path} is not mounted")

    def thaw(self, init: int) -> None:
        if self._is_frozen:
            self._is_frozen = False
            is_thawed = self._control_file_system(init, FITHAW)
            require(is_thawed, f"{self.path} was unmounted while it was frozen; mount it and run `fsfreeze --unfreeze`")

    def shut_down(self, init: int) -> None:
        """Stops the file system, if it is mounted, without writing its journal or its data."""
        self._control_file_system(init, EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH)

    def drop_cache(self) -> None:
        """Waits until the kernel has let go of the file system. Nothing is written afterwards."""
        until(f"{self.path} is free", self._is_free, every=0.001)
        fcntl.ioctl(self.descriptor, BLKFLSBUF)

        # The kernel keeps a write error until one caller has seen it. That must not be the next boot's e2fsck.
        with suppress(OSError):
            os.fsync(self.descriptor)

    def _control_file_system(self, init: int, request: int, argument: int = 0) -> bool:
        """Sends an ioctl to the file system that this process sees on the device. False if it sees none."""
        device = f"{os.major(self.number)}:{os.minor(self.number)}"
        mounts = map(str.split, Path(f"/proc/{init}/mountinfo").read_text().splitlines())
        mount_point = next((fields[4] for fields in mounts if fields[2] == device), None)
        if mount_point is None:
            return False

        directory = os.open(f"/proc/{init}/root{mount_point}", os.O_RDONLY | os.O_DIRECTORY)
        try:
            # Anything else would be a file system of the host.
            require(os.fstat(directory).st_dev == self.number, f"{mount_point} is no longer on {self.path}")
            fcntl.ioctl(directory, request, struct.pack("I", argument))
        finally:
            os.close(directory)
        return True

    def _is_free(self) -> bool:
        try:
            os.close(os.open(self.path, os.O_RDONLY | os.O_EXCL))
        except OSError as error:
            if error.errno != errno.EBUSY:
                raise
            return False
        return True
