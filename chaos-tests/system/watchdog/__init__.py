"""The watchdog as a fence, in QEMU."""
