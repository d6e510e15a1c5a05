"""The site of docs/two-servers.md, its faults, and how long a client waits after each. No wait is shortened.

site     the servers, with BMCs and firmware that take their time
guide    our cluster, set up with the guide's commands
play     one fault under a writing client and the watcher
faults   the table of faults
suite    what we promise for each
jam      a program that keeps processes from running, as a deadlock does

`make test-outages` plays the suite. `make bench-peers PART=outages` plays all faults, for us and for Pacemaker.
"""
