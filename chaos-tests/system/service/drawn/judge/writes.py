"""No acknowledged write is lost. No order of these sites accepts a loss."""

from .observation import Observation


def check_writes(now: Observation) -> str | None:
    return f"{now.lost_writes} acknowledged writes are lost" if now.lost_writes else None
