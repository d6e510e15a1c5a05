"""What the rigs in Python and shell share. A rig's entry script puts chaos-tests/support into PYTHONPATH.

start       what a rig does first in its namespaces
checks      `Failed` and `require`
wait        `until`, and the time limits
commands    running a command to its end
container   a machine as a systemd-nspawn container
qemu        a machine in QEMU; also `python3 -m rig.qemu`
bmc         a machine's BMC as ipmi_sim; also `python3 -m rig.bmc`
slow_bmc    a BMC and firmware that take as long as real ones

It uses only Python's standard library, and knows no rig.
"""
