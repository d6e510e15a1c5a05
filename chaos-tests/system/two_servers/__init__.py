"""Plays docs/two-servers.md in containers. `run` starts it."""
