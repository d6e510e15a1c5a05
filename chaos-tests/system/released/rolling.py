"""Upgrades a cluster of a release one member at a time while nodes fail. The nodes run that release's agents throughout."""

import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from common import LEVEL, SERVICES_LEVEL, Release, Site, ask, get, level, run, until


def addresses(n: int) -> list[str]:
    return f"--member-addr 127.56.0.{n}:7101 --api-addr 127.56.0.{n}:7201 --heartbeat-addr 127.56.0.{n}:7301".split()


def armed_cluster(site: Site, programs: Path) -> None:
    daemon, hactl = programs / "ha-supervisord", programs / "hactl"
    run(daemon, "init", "--dir", "m1", "--id", 1, "--cluster", "upgrade", *addresses(1))
    site.member(1, programs)
    until("the first member leads", lambda: ask(programs, "node", "list") == [])
    for n in 2, 3:
        run(daemon, "invite", "--dir", "m1", "--id", n, *addresses(n), "--out", f"{n}.bundle")
        run(daemon, "join", "--dir", f"m{n}", "--bundle", f"{n}.bundle")
        site.member(n, programs)
        run(hactl, "member", "add", n, *addresses(n)[:4], "--wait=30s")
    members = ",".join(addresses(n)[5] for n in (1, 2, 3))
    run(programs / "rack", "init", "--dir", "rack", "--machines", 6, "--spares", 2, "--members", members, "--address", "127.56.0.100")
    site.start("rack", programs / "rack")
    run(hactl, "apply", "-f", "rack/inventory.toml")
    run(hactl, "arm", "--reason", "upgrade")
    until("four nodes are healthy", lambda: sum(node["verdict"] == "healthy" for node in ask(programs, "node", "list") or []) == 4)


def hactl_at_member_2(new: Path, *verb: str, stdin: str = "", check: bool = False) -> subprocess.CompletedProcess[str]:
    """Member 2 is upgraded. An old member would refuse a new key as unknown."""
    Path("m1/second.toml").write_text('endpoints = ["https://127.56.0.2:7201"]\nca = "ca.pem"\ncert = "admin.pem"\nkey = "admin.key"\n')
    return run(new / "hactl", "--context", "m1/second.toml", *verb, stdin=stdin, check=check)


def use_service_keys(new: Path) -> Iterator[tuple[str, subprocess.CompletedProcess[str]]]:
    """Makes valid changes that need level 3, each for one key alone."""
    instance = json.loads(hactl_at_member_2(new, "export", "instance/web-1", "-o", "json", check=True).stdout)["instance"][0]
    del instance["boot"], instance["volumes"]
    documents = {
        "units": {"instance": [instance | {"units": ["web.service"]}]},
        "member": {"node": [{"name": "small", "member": 3}]},
        "shared": {"provider": [{"name": "nas", "kind": "shared", "volumes": {"web": {"url": "nfs://127.56.0.200/web"}}}]},
    }
    for key, document in documents.items():
        yield key, hactl_at_member_2(new, "apply", "--force", "-f", "-", stdin=json.dumps(document))
    yield "restarts_max", hactl_at_member_2(new, "policy", "set", "patient", "services.restarts_max=5", "--reason", "upgrade")


def service_keys_are_refused(new: Path) -> Iterator[str]:
    """While member 1 alone is old."""
    for key, done in use_service_keys(new):
        said = " ".join(done.stderr.split())
        if not done.returncode or f"needs cluster level {SERVICES_LEVEL}" not in said or not said.endswith("ha-supervisord on m1"):
            yield f"`{key}` is not refused with the member to upgrade: {done.stdout}{said}"


def service_keys_are_accepted(new: Path) -> Iterator[str]:
    for key, done in use_service_keys(new):
        if done.returncode or f'"{key}"' not in run(new / "hactl", "export", "-o", "json").stdout:
            yield f"`{key}` is not stored at level {LEVEL}: {done.stderr}"


def agents_are_heard() -> bool:
    """By every member, on the four nodes that run."""
    pages = [get(f"https://127.56.0.{n}:7201/metrics")[1] for n in (1, 2, 3)]
    return all(f'ha_agent_silent{{node="node-{node}"}} 0' in page for page in pages for node in (1, 4, 5, 6))


def upgrade(site: Site, release: Release, old: Path, new: Path) -> Iterator[str]:
    def in_step(since: float) -> bool:
        """Every follower has the whole log, and has reported since that moment."""
        ago = int((time.monotonic() - since) * 1000)
        members = (ask(new, "status") or {}).get("members", [])
        return sum(bool(it["leader"] or it["behind"] == 0 and it["report_age_ms"] in range(ago)) for it in members) == 3

    def replace(number: int, programs: Path = new) -> None:
        site.member(number, programs)
        started = time.monotonic()
        until(f"member {number} is back", lambda: in_step(started))

    def moved(programs: Path) -> list[tuple[str, str]]:
        return sorted((it["instance"], it["phase"]) for it in ask(programs, "failover", "list") or [])

    armed_cluster(site, old)
    token = run(old / "ha-supervisord", "token", "create", "--dir", "m1", "--name", "old", "--role", "reader").stdout.split()[0]
    began = time.monotonic()
    replace(3)
    run(old / "rack", "do", "--dir", "rack", "hang", "node-2")
    replace(2)
    until("web-2 moves, once, while members are upgraded", lambda: moved(new) == [("web-2", "done")])
    # The old member must be able to read all that a new leader writes.
    run(new / "hactl", "member", "transfer", 2)
    run(old / "rack", "do", "--dir", "rack", "hang", "node-3")
    both = [("web-2", "done"), ("web-3", "done")]
    until("web-3 moves under a new leader, and the old member follows", lambda: moved(new) == both and in_step(began))
    if not release.has_services:
        yield from service_keys_are_refused(new)
    until(f"the level stays {release.level} while an old member runs", lambda: level(new) == release.level)

    # The way back: the old program goes on with the store of a member that has led under the new one, and leads.
    replace(2, old)
    run(new / "hactl", "member", "transfer", 2)
    run(old / "hactl", "disarm", "--reason", "downgraded")
    until("the downgraded member knows both failovers", lambda: moved(old) == both and in_step(began))
    run(old / "hactl", "arm", "--reason", "upgrade")

    replace(2)
    replace(1)
    until(f"the level rises to {LEVEL}", lambda: level(new) == LEVEL and in_step(began))
    until("the old hactl reads the same two failovers", lambda: moved(old) == both)
    until("the released agents are heard", agents_are_heard)
    Path("token").write_text(token)
    Path("token.toml").write_text('endpoints = ["https://127.56.0.1:7201"]\nca = "m1/ca.pem"\ntoken_file = "token"\n')
    run(new / "hactl", "--context", "token.toml", "events")
    downgraded = site.member(3, old)
    until("the old program refuses a raised store", lambda: downgraded.poll() not in (None, 0))
    if "store" not in (said := Path("m3.log").read_text()):
        yield f"the old program ended for another reason than its store: {said}"
    replace(3)
    # These nodes have no holder.
    run(new / "hactl", "disarm", "--reason", "new keys")
    yield from service_keys_are_accepted(new)
