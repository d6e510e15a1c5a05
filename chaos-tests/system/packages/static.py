"""Checks that static programs look hosts and users up without loading a name service module of the system.

    static.py STATIC_PROGRAMS

Such a module crashes a program that was linked with another glibc. Here nsswitch.conf names one that crashes every program which
loads it. Needs root and a C compiler. It runs in namespaces of its own, whose only network is `lo`.
"""

import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

HOST, ADDRESS = "member.example", "127.0.0.7"
NOBODY = 65534
MODULE = "__attribute__((constructor)) static void loaded(void) { __builtin_trap(); }\n"
# A static program without the precaution. It shows that the module is found.
CONTROL = f'#include <netdb.h>\nint main(void) {{ struct addrinfo *found; return getaddrinfo("{HOST}", 0, 0, &found); }}\n'
WAIT_SECONDS = 30


def replace_system_files(work: Path) -> None:
    (work / "module.c").write_text(MODULE)
    (work / "control.c").write_text(CONTROL)
    (work / "nsswitch.conf").write_text("".join(f"{database}: foreign files\n" for database in ["hosts", "passwd", "group", "services"]))
    (work / "hosts").write_text(f"{ADDRESS} {HOST}\n")
    (work / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    script = """cc -shared -fPIC -nostdlib -o libnss_foreign.so.2 module.c
        cc -static -Wl,--no-warnings -o control control.c
        ip link set lo up
        for file in nsswitch.conf hosts resolv.conf; do mount --bind $file /etc/$file; done"""
    subprocess.run(["sh", "-ec", script], cwd=work, check=True)


def make_ram_disk(work: Path, agent: Path) -> Path:
    """The root of a hot spare, which resolves the names of its boot services. It has the module at the same path."""
    root = work / "spare"
    script = """mkdir spare; mount -t tmpfs -o mode=755 none spare; mkdir -p spare/etc spare/proc "spare/$PWD"
        cp "$0" control spare; cp nsswitch.conf hosts resolv.conf spare/etc; cp libnss_foreign.so.2 "spare/$PWD"
        mount -t proc none spare/proc"""
    subprocess.run(["sh", "-ec", script, agent], cwd=work, check=True, umask=0o022)

    config = root / "agent.toml"
    config.write_text(f"""node = "n1"\nkey = "{"ab" * 32}"\ninventory = false\nboot_services = ["http://{HOST}:7480"]
        [[paths]]\nname = "a"\nmembers = ["{ADDRESS}:7301"]\n""")
    config.chmod(0o600)
    os.chown(config, NOBODY, NOBODY)
    return root


def start(work: Path, *command: str | Path) -> subprocess.Popen[str]:
    # Without HOME, hactl has to look its user up.
    environment = {"PATH": os.environ["PATH"], "LD_LIBRARY_PATH": str(work)}
    return subprocess.Popen(command, cwd=work, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def expect_output(work: Path, text: str, *command: str | Path) -> None:
    process = start(work, *command)
    output, _ = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode >= 0, f"{command} has crashed"
    assert text in output, f"{command} has ended with {process.returncode}: {output}"


def expect_connection(work: Path, port: int, *command: str | Path) -> None:
    """The command must find the address of HOST, and connect to it."""
    with socket.create_server((ADDRESS, port)) as server, start(work, *command) as process:
        server.settimeout(WAIT_SECONDS)
        try:
            server.accept()[0].close()
        except TimeoutError:
            sys.exit(f"{command} has not connected; its exit status is {process.poll()}, and a negative one is a crash")
        finally:
            process.kill()


def check(programs: Path, work: Path) -> None:
    # lint.py checks that ha-storage looks nothing up.
    agent, hactl, member = (programs / name for name in ["ha-agent", "hactl", "ha-supervisord"])
    for program in [agent, hactl, member]:
        headers = subprocess.check_output(["readelf", "--program-headers", program], text=True)
        assert "INTERP" not in headers, f"{program} is not static"

    replace_system_files(work)
    # Without privileges, the spare can neither start a kernel nor power off. With `+`, chroot does not look the numbers up.
    chroot = ["chroot", f"--userspec=+{NOBODY}:+{NOBODY}", f"--groups=+{NOBODY}", str(make_ram_disk(work, agent))]
    for control in [["./control"], [*chroot, "/control"]]:
        assert start(work, *control).wait() < 0, f"{control} does not load the module, so this test would show nothing"

    expect_output(work, "", member, "init", "--dir", "m1", "--cluster", "lab", "--host", HOST)
    expect_connection(work, 7201, hactl, "--context", "m1/hactl.toml", "status")
    expect_output(work, "there is no user nobody-here", member, "fix-owner", "--dir", "m1", "--user", "nobody-here")
    expect_connection(work, 7480, *chroot, "/ha-agent", "spare", "--config", "/agent.toml")
    print("3 static programs load no name service module.")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv])
    static_programs = Path(sys.argv[1]).resolve()
    # The namespace's mounts, and with them all files, go when this process ends.
    subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)
    check(static_programs, Path(tempfile.mkdtemp(dir="/run")))
