"""Types the commands of docs/several-servers.md as they are written, and looks at the machines to see that they did what it says.

play.py play FIRST_LINE STAGES
play.py ssh MACHINE [COMMAND]
"""

import os
import re
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from rig.bmc import PASSWORD
from rig.checks import Failed, require

import page
import several_servers
from machines import ADDRESSES, RUN, SERVERS, ask, console, is_on
from terminal import Ended, attempt, run, ssh, succeeds, type_in, until

SERVICE, ROW = "10.0.0.50", "written before the crash"
CRASH = "echo c > /proc/sysrq-trigger"
# All that the commands have printed. It is a file, so that a run can go on where another ended.
TRANSCRIPT = RUN / "transcript.log"
STARTED = time.monotonic()


def say(text: str) -> None:
    print(f"[{time.monotonic() - STARTED:4.0f} s] {text}")


def wait_for_boot(names: list[str]) -> None:
    for name in names:
        until(f"{name} boots (see {console(name)})", partial(succeeds, name, "systemctl is-active multi-user.target"))


def start_site() -> None:
    for name in ADDRESSES:
        ask(name, "set", "power", "1")
    wait_for_boot(list(ADDRESSES))
    run("nas", "sh", Path(__file__).with_name("nas").read_text())


def pasted(name: str, command: str) -> str:
    """The guide writes `ha-agent join ...` for the command that was printed for this node."""
    if "ha-agent join ..." not in command:
        return command
    printed = re.findall(rf"^\s*(ha-agent join {name} .*)", TRANSCRIPT.read_text(), re.MULTILINE)
    require(bool(printed), f"no join command was printed for {name}")
    return command.replace("ha-agent join ...", printed[-1])


def crash(name: str) -> Ended:
    before = console(name).stat().st_size
    return type_in(name, CRASH, lambda: b"Kernel panic" in console(name).read_bytes()[before:])


def repeat(name: str, command: str, wanted: str) -> Ended:
    tries: list[Ended] = []

    def shows() -> bool:
        tries.append(type_in(name, command))
        (RUN / "last-try.log").write_text(tries[-1].output)
        return tries[-1].code == 0 and wanted in " ".join(tries[-1].output.split())

    until(f"{command} (see {RUN}/last-try.log)", shows)
    return tries[-1]


def enter(name: str, command: str) -> Ended:
    if command == CRASH:
        return crash(name)
    if wanted := re.search(r"# repeat until it shows: (.*)", command):
        return repeat(name, command, wanted[1])
    if device := re.search(r"/dev/disk/\S+", command):
        # udev is faster than a reader, but not than this test.
        until(f"{device[0]} appears", lambda: succeeds(name, f"test -b {device[0]}"))
    if file := re.search(r"apply -f (\S+)", command):
        run(name, f"cat > {file[1]}", several_servers.inventory())
    return type_in(name, pasted(name, command))


def play(line: page.Line) -> None:
    typed = line.typed(SERVERS)
    # The servers install side by side. Commands that reach the cluster come one by one, as a reader's would.
    with ThreadPoolExecutor(1 if line.command.startswith("ha") else len(typed)) as pool:
        for (name, command), ended in zip(typed.items(), pool.map(enter, typed, typed.values()), strict=True):
            text = f"{name}# {command}\n{ended.output}"
            print(text, end="")
            with TRANSCRIPT.open("a") as transcript:
                transcript.write(text)
            require(ended.code == 0, f"exit code {ended.code} on {name}")


def parts_on(name: str) -> list[str]:
    """What a node has of the service, by its own account rather than the cluster's."""
    script = f"""ip -o address | grep -qF ' {SERVICE}/' && echo address
        mountpoint -q /srv/orders && echo mount
        pgrep -x postgres > /dev/null && echo postgres
        true"""
    return run(name, script).split()


def expect_holder(holder: str) -> None:
    for name in filter(is_on, SERVERS):
        parts = parts_on(name)
        require(parts == (["address", "mount", "postgres"] if name == holder else []), f"{holder} should hold all, and {name} has {parts}")


def expect_fenced(names: list[str]) -> None:
    fenced = set(re.findall(r"(\S+) set power 0", (RUN / "power.log").read_text()))
    require(fenced == set(names), f"powered off: {sorted(fenced)}; expected: {names}")


def wait_for_row() -> None:
    query = f"PGPASSWORD={PASSWORD} psql -h {SERVICE} -U shop -c 'TABLE orders'"
    until("the row is read", lambda: ROW in attempt("node-3", query).output)


def wait_for_protection() -> None:
    print(repeat("node-1", "hactl status", "PROTECTED: 1 of 1").output, end="")


def check_after(command: str) -> None:
    if command.startswith("hactl status"):
        expect_holder("node-1")
    elif command.startswith("hactl instance move"):
        expect_holder("node-2")
        expect_fenced([])
    elif ROW in command and "# repeat" in command:
        require(not is_on("node-2"), "node-2 is still on")
        expect_holder("node-4")
        expect_fenced(["node-2"])
        say("the spare has answered with the row")


def rejoin() -> None:
    """After the guide's last command, the fenced node is a member and a spare again, and has started nothing."""
    until("node-2 is powered on", lambda: is_on("node-2"))
    wait_for_boot(["node-2"])
    wait_for_protection()
    expect_holder("node-4")
    play(page.Line("node-2", "hactl instance move orders --to node-2 --reason 'the way back' --wait"))
    wait_for_row()
    expect_holder("node-2")
    expect_fenced(["node-2"])


def power_cut() -> None:
    """All servers and BMCs lose power. Nobody types anything."""
    [holder] = [name for name in filter(is_on, SERVERS) if parts_on(name)]
    ask("cut-power")
    wait_for_boot(list(filter(is_on, SERVERS)))
    wait_for_row()
    wait_for_protection()
    expect_holder(holder)
    expect_fenced(["node-2"])


STAGES: dict[str, Callable[[], None]] = {"rejoin": rejoin, "power-cut": power_cut}


def main(first: int, stages: list[str]) -> None:
    require(set(stages) <= set(STAGES), f"STAGES takes: {' '.join(STAGES)}")
    lines = several_servers.commands()
    count = sum(line.count() for line in lines)
    say(f"the guide has {count} commands in {len(lines)} lines; typed on each machine, the lines are {sum(len(it.typed(SERVERS)) for it in lines)}")
    require(count <= several_servers.COMMANDS_MAX, f"the limit is {several_servers.COMMANDS_MAX} commands")
    if not is_on("nas"):
        start_site()
    for number, line in enumerate(lines[first - 1 :], first):
        say(f"=== line {number}")
        play(line)
        check_after(line.command)
    require(first > 1 or "node-2 set power 0" in (RUN / "power.log").read_text(), "the guide has no failover")
    for stage in stages:
        say(f"=== {stage}")
        STAGES[stage]()
    say("all passed")


def save_journals() -> None:
    for name in filter(is_on, SERVERS):
        (RUN / name / "journal.log").write_text(attempt(name, "journalctl --output short-precise").output)


if __name__ == "__main__":
    if sys.argv[1] == "ssh":
        os.execvp("ssh", [*ssh(sys.argv[2]), *sys.argv[3:]])
    try:
        main(int(sys.argv[2]), sys.argv[3].split())
    except Failed as failure:
        print(f"FAILED: {failure}\nConsoles and journals are in {RUN}")
        save_journals()
        sys.exit(1)
