"""Plays docs/from-pacemaker.md: a running service goes from Pacemaker to our cluster and back."""
