"""How a rig fails."""


class Failed(Exception):
    """A command, a wait or a check failed."""


def require(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)
