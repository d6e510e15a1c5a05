"""Further units with checks of their own. Whatever happens to those, the database must go on."""

from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from ..client import SERVICE_ADDRESS
from ..cluster import CHECK_ENTRY, INSTANCE
from ..site import UNIT
from ..watcher import held_by
from . import web
from .judges import RETURN_SECONDS, Finding, Judge
from .play import Play
from .service import ONE_SHOT, ONE_SHOT_CHECK, REMOVE_TUNNEL_ADDRESS, WEB

# No server knows this name, so the check passes only if it connects to the instance's address.
WEB_URL = f"http://shop.example:{web.PORT}/"


def add_checked_unit(play: Play, unit: str, check: str) -> None:
    """Each failure of the check counts."""
    entry = f'checks."{unit}" = {{ {check}, interval = "500ms", failures = 1 }}'
    play.describe({f'"{UNIT}"': f'"{UNIT}", "{unit}"', CHECK_ENTRY: f"{CHECK_ENTRY}\n{entry}"})


def web_process() -> str | None:
    """The process that serves a client's request, if one does."""
    try:
        with closing(HTTPConnection(SERVICE_ADDRESS, web.PORT, timeout=2 * web.SLOW_SECONDS)) as connection:
            connection.request("GET", "/")
            response = connection.getresponse()
            return response.read().decode() if response.status == HTTPStatus.OK else None
    except (OSError, HTTPException):
        return None


def add_web_server(play: Play) -> str | None:
    """Returns its process."""
    add_checked_unit(play, WEB, f'http = "{WEB_URL}"')
    play.until("the web server answers and has passed its check", lambda: web_process() and play.condition() == "running")
    return web_process()


def expect_new_web_process(play: Play, old: str | None) -> None:
    if not play.within(RETURN_SECONDS, lambda: web_process() not in (None, old)):
        raise Finding(Judge.RETURN, f"no new web server has answered for {RETURN_SECONDS} s")


def http_check_is_slow(play: Play) -> None:
    """The answer takes half of the check's default time limit."""
    with play.undisturbed():
        first = add_web_server(play)
        play.active.run(f"touch {web.SLOW}")
        play.watch(web.SLOW_SECONDS + 2)
        play.active.run(f"rm -f {web.SLOW}")

        if web_process() != first:
            raise Finding(Judge.NO_NEEDLESS_STEP, f"a web server that answers in {web.SLOW_SECONDS} s was restarted")


def check_of_one_unit_fails(play: Play) -> None:
    """The holder restarts that unit, and then an operator does."""
    with play.undisturbed():
        first = add_web_server(play)
        play.active.run(f"touch {web.BROKEN}")
        expect_new_web_process(play, first)

        second = web_process()
        play.order(f"instance restart {INSTANCE} --unit {WEB} --wait={RETURN_SECONDS}s")
        expect_new_web_process(play, second)


def one_shot_unit_loses_its_work(play: Play) -> None:
    """It has no process, so only its check shows that. The move shows that it is stopped like any other unit."""

    def has_address() -> bool:
        return "tunnel address" in held_by(play.active)

    with play.undisturbed():
        add_checked_unit(play, ONE_SHOT, f'unit = "{ONE_SHOT_CHECK}", grace = "1s"')
        play.until(f"{ONE_SHOT} has run", lambda: has_address() and play.condition() == "running")

        play.active.run(REMOVE_TUNNEL_ADDRESS)
        if not play.within(RETURN_SECONDS, has_address):
            raise Finding(Judge.RETURN, f"{ONE_SHOT} has failed its check, and was not restarted for {RETURN_SECONDS} s")

    play.until("the spares are ready for it", play.cluster.is_protected)
    play.move()
