"""docs/recipes/podman.md. The image is built from this host's Python and notes.py; nothing is pulled."""

import hashlib
import json
import re
from pathlib import Path

from rig.commands import shell

from ..site import Site
from . import notes
from .web import WebRecipe

PYTHON = "/usr/bin/python3"
# systemd-nspawn gives its containers no kernel keyring.
NESTED = "[containers]\nkeyring = false\n"


class Podman(WebRecipe):
    name = "podman"
    port = 8080
    # They have its files in /etc/containers.
    dependencies = ("golang-github-containers-common", "golang-github-containers-image")

    def prepare(self, site: Site) -> None:
        image = build_image(site.dir / "image", self.port)
        for server in site.servers.values():
            (server.root / "root/shop.tar").hardlink_to(image)
            server.write("/etc/containers/containers.conf", NESTED)


def build_image(directory: Path, port: int) -> Path:
    """An archive as `docker save` writes it, with one layer."""
    libraries = " ".join(re.findall(r"/\S+", shell(f"ldd {PYTHON}")))
    modules = shell(f"{PYTHON} -c 'import sysconfig; print(sysconfig.get_path(\"stdlib\"))'").strip()
    shell(f"""mkdir {directory}; cd {directory}; cp {notes.__file__} .
        tar --create --file layer.tar --dereference --exclude 'config-*' --exclude sitecustomize.py notes.py {PYTHON} {libraries} {modules}""")

    layer = hashlib.sha256((directory / "layer.tar").read_bytes()).hexdigest()
    config = {
        "os": "linux",
        "architecture": shell("dpkg --print-architecture").strip(),
        "config": {"User": "1000:1000", "Cmd": [PYTHON, "/notes.py", "0.0.0.0", str(port), "/data"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": ["localhost/shop:1"], "Layers": ["layer.tar"]}]
    (directory / "config.json").write_text(json.dumps(config))
    (directory / "manifest.json").write_text(json.dumps(manifest))

    shell(f"cd {directory}; tar --create --file shop.tar manifest.json config.json layer.tar")
    return directory / "shop.tar"
