#!/usr/bin/python3
"""An `exec` provider that handles a whole failover on one host with tgt and Open vSwitch. The protocol is in ../devices/exec.md.

Settings, in the inventory's [provider.settings]:

    dir = "/srv/site"
    iqn = "iqn.2026-01.org.example"

* The volume NAME is the file NAME.img in `dir`, exported as the target IQN:NAME.
* A port is an Open vSwitch port with one link. A closed port is blocked, and in VLAN 4000.
* The image NAME is the iPXE script NAME.image. With {instance} and {epoch} filled in, it becomes boot/NODE.ipxe, for your web server.

Install it on that host as /usr/local/sbin/site. Members elsewhere run it through a script in their `providers/` directory:

    exec ssh -o BatchMode=yes HOST timeout 20 /usr/local/sbin/site

Keep that timeout below `fencing.provider_effect_max`.

It refuses instance backups, because a copy of a file in use is inconsistent. It has no CHAP, and does not restore targets when tgtd
restarts. In production, use the providers `iscsi` and `ovsdb`.

Any exception ends it with exit code 1, which means "cannot tell".
"""

import fcntl
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

PARK_VLAN = 4000

# The request, as parsed from JSON.
Request = dict[str, Any]


def respond(**fields: object) -> NoReturn:
    print(json.dumps(fields))
    sys.exit()


def refuse(why: str, **fields: object) -> NoReturn:
    """Promises that nothing has happened at the device, and nothing will."""
    respond(refused={"why": why, **fields})


def absent(request: Request, text: str) -> NoReturn:
    if request["op"] == "check":
        respond(finding="absent", text=text)
    refuse("not_configured", text=text)


def run(*words: object) -> str:
    return subprocess.check_output([str(word) for word in words], text=True).strip()


def load(path: str, default: str) -> str:
    return Path(path).read_text() if Path(path).exists() else default


def save(path: str, text: object) -> None:
    Path(f"{path}.new").write_text(str(text))
    run("sync", f"{path}.new")
    os.rename(f"{path}.new", path)
    run("sync", Path(path).parent)


def existing(request: Request, name: str) -> Path:
    if "/" in name or not Path(name).exists():
        absent(request, f"there is no {name}")
    return Path(name)


def lock(name: str) -> None:
    """Locks an object until this process exits, so that reading it, comparing its token and changing it are one step."""
    fcntl.flock(os.open(f"{name}.lock", os.O_CREAT | os.O_WRONLY), fcntl.LOCK_EX)


def respond_unless_change_is_due(request: Request, name: str, holds: bool, reading: str, unprovable: str | None = None) -> None:
    """Answers a `look`. For an `act`, stores its token, and returns only if the token is new enough and there is something to change."""
    newest = int(load(f"{name}.token", "0"))
    if request["op"] == "look":
        respond(holds=holds, reading=reading, newest=newest, unprovable=unprovable)
    if request["token"] < newest:
        refuse("token_too_old", newest=newest)
    save(f"{name}.token", request["token"])
    if holds:
        respond(accepted={})


class Target(NamedTuple):
    tid: str
    allowed: list[str]
    sessions: list[str]


def tgtadm(mode: str, verb: str, *words: object) -> str:
    return run("tgtadm", "--lld", "iscsi", "--mode", mode, "--op", verb, *words)


def targets_of(disk: Path, iqn: str) -> list[Target]:
    """Every target that offers this file, under whatever name."""
    targets = []
    for text in re.split(r"(?m)^Target ", tgtadm("target", "show"))[1:]:
        tid, name = text.splitlines()[0].split(": ")
        paths = re.findall(r"Backing store path: (.*)", text)
        if name == iqn or any(path != "None" and disk.samefile(path) for path in paths):
            targets.append(Target(tid, text.split("ACL information:")[1].split(), re.findall(r"Initiator: (\S+)", text)))
    return targets


def revoke(disk: Path, iqn: str, targets: list[Target]) -> None:
    for target in targets:
        for initiator in target.allowed:
            tgtadm("target", "unbind", "--tid", target.tid, "--initiator-name", initiator)
        for sid, cid in re.findall(r"Session: (\d+)\s+Connection: (\d+)", tgtadm("conn", "show", "--tid", target.tid)):
            tgtadm("conn", "delete", "--tid", target.tid, "--sid", sid, "--cid", cid)
    while any(target.sessions for target in targets_of(disk, iqn)):
        time.sleep(0.01)
    # A login that has begun survives an unbind. So the target is deleted, and its number is not used again.
    for target in targets:
        tgtadm("target", "delete", "--tid", target.tid)


def attach(name: str, disk: Path, iqn: str, initiator: str) -> None:
    lock("tid")
    tid = int(load("tid", "1000")) + 1
    save("tid", tid)
    tgtadm("target", "new", "--tid", tid, "-T", iqn)
    tgtadm("logicalunit", "new", "--tid", tid, "--lun", 1, "-b", disk.absolute())
    tgtadm("logicalunit", "update", "--tid", tid, "--lun", 1, "--params", f"scsi_id={name},scsi_sn={name}")
    tgtadm("target", "bind", "--tid", tid, "--initiator-name", initiator)


def snapshot(request: Request, disk: Path) -> None:
    wish = request["wish"]
    copy = Path(f"{disk}@{wish['name']}")
    respond_unless_change_is_due(request, disk.name, copy.exists(), f"{copy} exists: {copy.exists()}")
    numbers = [path.name.removeprefix(f"{disk}@ha-f") for path in Path().glob(f"{disk}@ha-f*")]
    newest_first = sorted(filter(str.isdigit, numbers), key=int, reverse=True)
    run("cp", "--reflink=auto", disk, f"{disk}.new")
    run("sync", f"{disk}.new")
    os.rename(f"{disk}.new", copy)
    for number in newest_first[wish["keep"] - 1 :]:
        os.unlink(f"{disk}@ha-f{number}")


def volume(request: Request, name: str) -> None:
    disk, iqn = existing(request, f"{name}.img"), f"{request['settings']['iqn']}:{name}"
    if request["op"] != "check":
        lock(disk.name)
    targets = targets_of(disk, iqn)
    holders = sorted({initiator for target in targets for initiator in target.allowed + target.sessions})
    if request["op"] == "check":
        respond(finding="fine", holders=holders)

    # A snapshot's wish names no initiator, so every holder is another one.
    want, initiator = request["wish"]["want"], request["wish"].get("initiator")
    if set(holders) - {initiator}:
        refuse("held_by_other", text=" ".join(holders))
    if want == "snapshot":
        snapshot(request, disk)
        return
    wanted = [[initiator]] if want == "attached" else []
    respond_unless_change_is_due(request, disk.name, [target.allowed for target in targets] == wanted, f"targets {targets}")
    revoke(disk, iqn, targets)
    if want == "attached":
        attach(name, disk, iqn, initiator)


def port(request: Request, name: str) -> None:
    if name not in run("ovs-vsctl", "--bare", "--columns=name", "list", "interface").split():
        absent(request, f"there is no port {name}")
    bridge = run("ovs-vsctl", "port-to-br", name)
    control = run("ovs-vsctl", "get-controller", bridge, "--", "get-fail-mode", bridge)
    unprovable = f"the controller of {bridge} can unblock the port" if re.search(r"(?m)^(tcp|ssl|unix|secure)", control) else None
    if request["op"] == "check":
        if unprovable:
            respond(finding="unprovable", text=unprovable)
        respond(finding="fine")

    lock(f"{name}.port")
    wish = request["wish"]
    closed, tagged = wish["want"] == "port_closed", wish.get("tagged", [])
    row = {"tag": str(wish.get("vlan", PARK_VLAN)), "trunks": str(tagged), "vlan_mode": "native-untagged" if tagged else "access"}
    vlans = run("ovs-vsctl", "get", "port", name, *row).splitlines()
    flags = re.findall(rf"\({re.escape(name)}\).*\n *config:(.*)", run("ovs-ofctl", "show", bridge))[0].split()
    holds = vlans == list(row.values()) and ("NO_RECV" in flags) == ("NO_FWD" in flags) == closed
    respond_unless_change_is_due(request, f"{name}.port", holds, f"{vlans} {flags}", unprovable)
    run("ovs-vsctl", "set", "port", name, *(f"{key}={value}" for key, value in row.items()))
    for flag in "receive", "forward":
        run("ovs-ofctl", "mod-port", bridge, name, f"no-{flag}" if closed else flag)


def image(request: Request, name: str) -> None:
    template = existing(request, f"{name}.image").read_text()
    if request["op"] == "check":
        respond(finding="fine")

    wish = request["wish"]
    script = template.replace("{instance}", wish["instance"]).replace("{epoch}", str(wish["epoch"]))
    node, path = f"{wish['node']}.node", f"boot/{wish['node']}.ipxe"
    lock(node)
    respond_unless_change_is_due(request, node, Path(path).exists() and Path(path).read_text() == script, path)
    os.makedirs("boot", exist_ok=True)
    save(path, script)


def main() -> None:
    request: Request = json.loads(sys.stdin.readline())
    settings = request["settings"]
    # Optional settings, for daemons whose sockets are not in the usual places.
    os.environ.update({key: settings[key] for key in ("TGT_IPC_SOCKET", "OVS_RUNDIR") if key in settings})
    os.chdir(settings["dir"])

    if request["op"] == "check":
        kind, fields = next(iter(request["object"].items()))
    else:
        kind, fields = request["wish"]["want"], request["wish"]
    if kind in ("volume", "revoked", "attached", "snapshot"):
        volume(request, fields["volume"])
    elif kind in ("port", "port_closed", "port_open"):
        port(request, fields["port"])
    elif kind in ("boot", "boots"):
        image(request, fields["image"])
    else:
        absent(request, f"this program does not support {kind}")
    respond(accepted={})


if __name__ == "__main__":
    main()
