"""`make soak-faults`: the draws of the simulator's mode `sites`, played on real programs.

draw        a site and its faults, as `simulator draw` prints them
parts       the instance's volumes and addresses
site        builds the site
machine     a machine with its power and its BMC, and the faults that it can have
cluster     sets our cluster up, and asks it
screen      what an operator sees of it
operator    the orders, and what an operator does on the machines
observer    reads the machines and the client
judge       the five rules; it never sees the draw's faults
timeline    the clock, and what has happened
play        one draw from beginning to end
soak        all draws of a file, and the output

All times are in ms.
"""
