"""The site of docs/two-servers.md, its faults, and how long a client waits after each. No wait is shortened.

site     the servers, with BMCs and firmware that take their time
guide    our cluster, set up with the guide's commands
play     one fault under a writing client and the watcher
faults   the table of faults
jam      a program that keeps processes from running, as a deadlock does

A test plays a fault like this, in the namespaces that `run` makes:

    with GuideSite(usr, work, logs, fault.needs_storage_paths) as site, playing(site, GuideCluster.start) as play:
        outage = play.measure(fault)

`make bench-peers PART=outages` does so for us and for Pacemaker.
"""
