"""What the player needs to know of a recipe beyond its page."""

from abc import ABC, abstractmethod

from guide import page

from ..site import REPOSITORY, Site


class Recipe(ABC):
    # The page is a page in docs/recipes.
    name: str
    # Dependencies that must be installed again even if the host has them, because the servers lack their files in /etc or /var.
    dependencies: tuple[str, ...] = ()

    def lines(self) -> list[page.Line]:
        return page.lines((REPOSITORY / f"docs/recipes/{self.name}.md").read_text())

    @abstractmethod
    def prepare(self, site: Site) -> None:
        """Provides what the page says that its reader has already. `site` is an ExitStack, which can clean that up."""

    @abstractmethod
    def write(self, number: int) -> None:
        """Stores the number through SERVICE_ADDRESS. Raises OSError unless the service acknowledges it."""

    @abstractmethod
    def stored(self) -> set[int]:
        """The numbers that the service has, read through SERVICE_ADDRESS."""
