"""docs/recipes/redis.md. The client appends to a list, with Redis's inline commands."""

import socket

from ..client import SERVICE_ADDRESS
from ..site import Site
from .recipe import Recipe

# As on the page.
PASSWORD = "CHANGE-ME"
ANSWER_SECONDS = 2


class Redis(Recipe):
    name = "redis"
    # Its script creates the user.
    dependencies = ("redis-tools",)

    def prepare(self, site: Site) -> None:
        """The page needs only the volume."""

    def write(self, number: int) -> None:
        ask(f"RPUSH numbers {number}")

    def stored(self) -> set[int]:
        # An array is its length, and then a length and a value for each element.
        return set(map(int, ask("LRANGE numbers 0 -1")[2::2]))


def ask(command: str) -> list[str]:
    """The lines of the answer."""
    with socket.create_connection((SERVICE_ADDRESS, 6379), ANSWER_SECONDS) as connection, connection.makefile() as answers:
        connection.sendall(f"AUTH {PASSWORD}\r\n{command}\r\nQUIT\r\n".encode())
        lines = answers.read().splitlines()

    match lines:
        case ["+OK", *answer, "+OK"] if answer and not answer[0].startswith("-"):
            return answer
        case _:
            raise ConnectionError(f"Redis answers {lines}")
