"""`make soak-scripted`: faults from table.py in the order of a seed, and judged by judges.py."""
