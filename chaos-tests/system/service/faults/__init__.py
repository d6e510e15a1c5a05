"""`make soak-faults`: faults drawn from table.py by a seed, and judged by judges.py."""
