"""Packs the given programs in every format, and checks the packages without installing them.

    lint.py PROGRAMS

lintian must find no error in the .deb files. Each package must have the manual and no developers' page, and every link of its pages must
lead to a file and a heading of that same package. The example inventory must be well formed.
"""

import os
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

SOURCE = Path(__file__).resolve().parents[2]
PACKAGES = ["ha-supervisor", "ha-agent", "ha-storage"]
UNPACK = {".deb": 'dpkg-deb --extract "$0" .', ".rpm": 'rpm2cpio "$0" | cpio --extract --make-directories --quiet', ".gz": 'tar -xf "$0"'}
# Inline links and images, definitions of reference links, and HTML.
LINK = re.compile(r'\]\(<?([^)\s>]+)|^ {0,3}\[[^]^]+\]: +<?([^\s>]+)|\b(?:href|src)="([^"]+)"', re.MULTILINE)


def prose(page: Path) -> str:
    """The page without its blocks of code."""
    return re.sub(r"^ *(`{3,}).*?^ *\1 *$", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    """The anchors that GitHub gives the page's headings, and those of its HTML."""
    text = prose(page)
    found = set(re.findall(r'<a (?:id|name)="([^"]+)"', text))
    for heading in re.findall(r"^#+ +(.*?) *$", text, re.MULTILINE):
        name = re.sub(r"\]\([^)]*\)|[^\w -]", "", heading.lower()).replace(" ", "-")
        anchor, repeats = name, 0
        while anchor in found:
            repeats += 1
            anchor = f"{name}-{repeats}"
        found.add(anchor)
    return found


def broken_links(manual: Path) -> Iterator[str]:
    for page in sorted(manual.rglob("*.md")):
        for match in LINK.finditer(re.sub(r"(`+).+?\1", "", prose(page))):
            link = "".join(match.groups(""))
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (page.parent / unquote(url.path)).resolve() if url.path else page
            if not (target.is_relative_to(manual) and target.exists()):
                yield f"{page.relative_to(manual)}: {link} is not in the package"
            elif url.fragment and target.suffix == ".md" and unquote(url.fragment) not in anchors(target):
                yield f"{page.relative_to(manual)}: {link} names no heading"


def wrong_files(manual: Path) -> Iterator[str]:
    for file in [SOURCE / "README.md", SOURCE / "CONTRIBUTING.md", *sorted((SOURCE / "docs").rglob("*"))]:
        name = file.relative_to(SOURCE).as_posix()
        belongs = not name.startswith(("CONTRIBUTING.md", "docs/development", "docs/alerts_test.yml"))
        if file.is_file() and (manual / name).exists() != belongs:
            yield f"{name} is missing" if belongs else f"{name} is for developers"


def missing_documentation(prefix: Path) -> Iterator[str]:
    """Finds files that a unit's `Documentation=` names, and that are not in its package."""
    for unit in sorted(prefix.glob("lib/systemd/system/*")):
        for path in re.findall(r"\bfile:/+usr/(?:local/)?(\S+)", unit.read_text()):
            if not (prefix / path).exists():
                yield f"{unit.name}: {path} is not in the package"


def stray_keys(prefix: Path) -> Iterator[str]:
    """Finds keys of the example inventory that `hactl apply` refuses, because they are in no object."""
    for example in prefix.glob("share/ha-supervisor/inventory.toml"):
        for key in tomllib.loads(example.read_text()).keys() - {"provider", "node", "instance", "policy"}:
            yield f"{example.name}: {key} belongs to no object"


def faults(package: Path, root: Path) -> Iterator[str]:
    root.mkdir()
    subprocess.run(["bash", "-o", "pipefail", "-c", UNPACK[package.suffix], package], cwd=root, check=True)
    [prefix] = root.iterdir()
    for name in PACKAGES:
        if package.suffix == ".gz" or package.name.startswith(name):
            yield from wrong_files(prefix / "share/doc" / name)
            yield from broken_links(prefix / "share/doc" / name)
    yield from missing_documentation(prefix)
    yield from stray_keys(prefix)


def main(programs: str) -> int:
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder).resolve()
        # The quickest level that lintian accepts.
        settings = os.environ | {"FORMATS": "deb rpm tar", "COMPRESSION": "1"}
        subprocess.run([SOURCE / "supervisor/packaging/build", programs, programs, work], env=settings, stdout=subprocess.DEVNULL, check=True)
        packages = sorted(work.glob("ha-*"))
        assert len(packages) == 2 * len(PACKAGES) + 1, packages
        found: dict[str, set[str]] = {}
        for number, package in enumerate(packages):
            for fault in faults(package, work / str(number)):
                found.setdefault(fault, set()).add(package.name)
        for fault, names in found.items():
            print(f"error: {fault} ({'all packages' if len(names) == len(packages) else ', '.join(sorted(names))})", flush=True)
        lintian = subprocess.run(["lintian", "--no-cfg", "--allow-root", "--fail-on", "error", "--tag-display-limit", "0", *sorted(work.glob("*.deb"))])
    if found or lintian.returncode:
        return 1
    print(f"{len(packages)} packages pass.")
    return 0


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.exit(main(sys.argv[1]))
