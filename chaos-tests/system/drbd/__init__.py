"""docs/own-disks.md in QEMU, and the faults of docs/devices/drbd.md."""
