"""Checks that static programs look hosts and users up without loading a name service module of the system.

    static.py STATIC_PROGRAMS

Such a module crashes a program that was linked with another glibc. Here nsswitch.conf names one that ends every static program which
loads it. Needs root and a C compiler. It runs in namespaces of its own, whose only network is `lo`.
"""

import os
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

HOST, ADDRESS = "member.example", "127.0.0.7"
LOADED = 99
MODULE = f"#include <unistd.h>\n__attribute__((constructor)) static void loaded(void) {{ _exit({LOADED}); }}\n"
# glibc's functions that read nsswitch.conf.
LOOKUP = re.compile(r" (getaddrinfo|getnameinfo|gethostby\w+|getpw\w+|getgr(?:nam|gid|ent|ouplist)\w*|initgroups|getserv\w+)$", re.MULTILINE)
WAIT_SECONDS = 30


def replace_system_files(work: Path) -> None:
    (work / "module.c").write_text(MODULE)
    (work / "nsswitch.conf").write_text("".join(f"{database}: foreign files\n" for database in ["hosts", "passwd", "group", "services"]))
    (work / "hosts").write_text(f"{ADDRESS} {HOST}\n")
    (work / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    script = """cc -shared -fPIC -o libnss_foreign.so.2 module.c
        ip link set lo up
        for file in nsswitch.conf hosts resolv.conf; do mount --bind $file /etc/$file; done"""
    subprocess.run(["sh", "-ec", script], cwd=work, check=True)


def start(work: Path, *command: str | Path) -> subprocess.Popen[str]:
    # Without HOME, hactl has to look its user up.
    environment = {"PATH": os.environ["PATH"], "LD_LIBRARY_PATH": str(work)}
    return subprocess.Popen(command, cwd=work, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def expect_output(work: Path, text: str, *command: str | Path) -> None:
    process = start(work, *command)
    output, _ = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode != LOADED, f"{command} has loaded the module"
    assert text in output, f"{command} has ended with {process.returncode}: {output}"


def expect_connection(work: Path, port: int, *command: str | Path) -> None:
    """The command must find the address of HOST, and connect to it."""
    with socket.create_server((ADDRESS, port)) as server, start(work, *command) as process:
        server.settimeout(WAIT_SECONDS)
        try:
            server.accept()[0].close()
        except TimeoutError:
            sys.exit(f"{command} has not connected; its exit status is {process.poll()}, and {LOADED} means that it has loaded the module")
        finally:
            process.kill()


def check(programs: Path, work: Path) -> None:
    agent, hactl, member, storage = (programs / name for name in ["ha-agent", "hactl", "ha-supervisord", "ha-storage"])
    for program in [agent, hactl, member, storage]:
        headers = subprocess.check_output(["readelf", "--program-headers", program], text=True)
        assert "INTERP" not in headers, f"{program} is not static"

    symbols = subprocess.check_output(["nm", storage], text=True)
    assert " main\n" in symbols, f"{storage} is stripped"
    assert not LOOKUP.search(symbols), "ha-storage now looks names up: call static_glibc::use_built_in_name_services, and test it here"

    replace_system_files(work)
    assert start(work, "getent", "hosts", HOST).wait() == LOADED, "the module is not in use, so this test would show nothing"

    expect_output(work, "", member, "init", "--dir", "m1", "--cluster", "lab", "--host", HOST)
    expect_connection(work, 7201, hactl, "--context", "m1/hactl.toml", "status")
    expect_output(work, "there is no user nobody-here", member, "fix-owner", "--dir", "m1", "--user", "nobody-here")

    (work / "agent.toml").write_text(f"""node = "n1"\nkey = "{"ab" * 32}"\nboot_services = ["http://{HOST}:7480"]
        [[paths]]\nname = "a"\nmembers = ["{ADDRESS}:7301"]\n""")
    (work / "agent.toml").chmod(0o600)
    expect_connection(work, 7480, agent, "spare", "--config", "agent.toml")
    print("4 static programs load no name service module.")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv])
    with tempfile.TemporaryDirectory() as folder:
        check(Path(sys.argv[1]).resolve(), Path(folder))
