"""The client of the recipes that serve notes.py."""

from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from ..client import SERVICE_ADDRESS
from .recipe import Recipe

ANSWER_SECONDS = 2


class WebRecipe(Recipe):
    port: int

    def write(self, number: int) -> None:
        self._ask("PUT", f"/{number}")

    def stored(self) -> set[int]:
        return set(map(int, self._ask("GET", "/").split()))

    def _ask(self, method: str, path: str) -> bytes:
        with closing(HTTPConnection(SERVICE_ADDRESS, self.port, ANSWER_SECONDS)) as connection:
            try:
                connection.request(method, path)
                response = connection.getresponse()
                body = response.read()
            except HTTPException as error:
                raise ConnectionError(f"{method} {path}: {error!r}") from error

        if response.status != HTTPStatus.OK:
            raise ConnectionError(f"{method} {path}: status {response.status}")
        return body
