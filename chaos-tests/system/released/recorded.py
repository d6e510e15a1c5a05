"""Holds this tree's programs against what was recorded from a release. Each function yields its findings."""

import json
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

from common import HERE, LEVEL, Release, Site, ask, get, level, run, until

API = "https://127.55.0.1:7201"
LASTING = """node-list instance-list policy-list policy-get-gold policy-history-gold policy-effective-web-1 provider-list
    failover-list node-show-node-1 node-show-node-3 instance-show-web-1""".split()
# What members observe rather than store. The recorded rack does not run here, so these differ.
OBSERVED = set("""seen age since heard silent age_ms power health verdict waiting reports readings sights found evidence blocked
    attention checks judged now""".split())


def differences(old: object, new: object, at: str) -> Iterator[str]:
    """Keys may be added. None may go, and what is stored keeps its value."""
    if at.endswith(".view.fence"):  # the last check of the node's BMC
        return
    # Members notice that their data is a copy, and then distrust all earlier readings of DRBD.
    if re.search(r"\.replications\.[^.]+\.version$", at) and isinstance(old, int) and isinstance(new, int) and new > old:
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for key in sorted(old.keys() - OBSERVED):
            if key in new:
                yield from differences(old[key], new[key], f"{at}.{key}")
            else:
                yield f"{at}.{key} is gone"
    elif isinstance(old, list) and isinstance(new, list) and len(new) >= len(old):
        for index, item in enumerate(old):
            yield from differences(item, new[index], f"{at}[{index}]")
    elif old != new:
        yield f"{at} was {old!r}, and is {new!r}"


def version_is_higher(release: Release, new: Path) -> Iterator[str]:
    version = tomllib.loads((HERE / "../../../Cargo.toml").read_text())["workspace"]["package"]["version"]
    for program in "ha-supervisord", "hactl", "ha-agent", "ha-storage":
        if (said := run(new / program, "--version").stdout.strip()) != f"{program} {version}":
            yield f"{said} is not version {version}"
    if run("dpkg", "--compare-versions", version, "gt", release.version, check=False).returncode:
        yield f"version {version} is not above {release.version}; raise it in Cargo.toml"


def names_stay(new: Path, calls: Path) -> Iterator[str]:
    def flags(text: str) -> set[str]:
        return set(re.findall(r"^ +(?:-\w, )?(--[a-z-]+)", text, re.M))

    for page in sorted(calls.glob("help,*.txt")):
        program, *verb = filter(None, page.stem.split(",")[1:])
        gone = flags(page.read_text()) - flags(run(new / program, *verb, "--help").stdout)
        yield from (f"{program} {' '.join(verb)} {flag} is gone" for flag in sorted(gone))
    # Some metrics appear only with their first event, so their names are looked for in the program.
    daemon = (new / "ha-supervisord").read_bytes()
    metrics = (line.split()[2] for line in (calls / "metrics.txt").read_text().splitlines())
    yield from (f"metric {name} is gone" for name in metrics if name.encode() not in daemon)


def data_opens(site: Site, release: Release, new: Path, calls: Path) -> Iterator[str]:
    run("tar", "-xJf", HERE / release.commit / "data.tar.xz")
    for number in 1, 2, 3:
        site.member(number, new)
    until(f"the recorded members start and reach level {LEVEL}", lambda: level(new) == LEVEL)
    yield from answers_stay(new, calls, LASTING)
    yield from answers_stay(new, calls, [f"instance-show-{name}" for name in release.instances])
    routes = json.loads(get(f"{API}/openapi.json")[1])["paths"]
    for path, methods in json.loads((calls / "openapi.json").read_text())["paths"].items():
        yield from (f"route {method} {path} is gone" for method in methods if method not in routes.get(path, {}))
    if release.has_users:
        yield from answers_stay(new, calls, ["user-list"])
        yield from credentials_stay(new)
        yield from backup_restores(site, new, calls)


def answers_stay(new: Path, calls: Path, names: list[str], *options: str) -> Iterator[str]:
    verbs = {words[1]: words[3:] for words in map(str.split, (calls / "exit-codes.txt").read_text().splitlines())}
    for name in names:
        answer = run(new / "hactl", *options, *verbs[f"{name}.json"]).stdout
        yield from differences(json.loads((calls / f"{name}.json").read_text()), json.loads(answer), name)


def credentials_stay(new: Path) -> Iterator[str]:
    for file, expected in ("reader.token", 200), ("removed.token", 401):
        if (status := get(f"{API}/metrics", Path(file).read_text().strip())[0]) != expected:
            yield f"{file} gets the status {status}, not {expected}"
    order = run(new / "hactl", "--context", "anna/hactl.toml", "node", "cordon", "node-6", "--force", check=False)
    if order.returncode:
        yield f"an operator's certificate no longer works: {order.stderr}"


def backup_restores(site: Site, new: Path, calls: Path) -> Iterator[str]:
    for number in 1, 2, 3:
        site.stop(f"m{number}")
    daemon, context = new / "ha-supervisord", ("--context", "restored/hactl.toml")
    run(daemon, "restore", "cluster.backup", "--dir", "restored", "--key", "m1/seal.key", "--host", "127.55.0.9", "--gone", "1,2,3")
    site.start("restored", daemon)
    until(f"the restored member reaches level {LEVEL}", lambda: (ask(new, *context, "status") or {}).get("level") == LEVEL)
    stored = ["policy-history-gold", "provider-list", "failover-list", "user-list"]
    yield from (f"after a restore, {finding}" for finding in answers_stay(new, calls, stored, *context))
    for kind, key in ("node", "state"), ("instance", "node"):
        recorded, restored = json.loads((calls / f"{kind}-list.json").read_text()), ask(new, *context, kind, "list")
        yield from differences([{"name": it["name"], key: it[key]} for it in recorded], restored, f"after a restore, {kind}-list")
