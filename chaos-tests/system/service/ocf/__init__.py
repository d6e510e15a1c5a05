"""Runs agents of Debian's resource-agents through ha-ocf@.service: alone.py on one server, held.py in a cluster."""
