"""`make soak-faults`: the draws of the simulator's mode `sites`, played on real programs.

draw        a site and its faults, as `simulator draw` prints them
parts       the services, with their volumes and addresses
site        builds the site
neighbours  installs the services beside the first
machine     a machine with its power and its BMC, and the faults that it can have
cluster     sets our cluster up, and asks it
screen      what an operator sees of it
operator    the orders, and what an operator does on the machines
client      writes to one service, and looks for its rows
observer    reads the machines and the clients
judge       the six rules, for each service; it never sees the draw's faults
timeline    the clock, and what has happened
play        one draw from beginning to end
soak        all draws of a file, and the output

All times are in ms.
"""
