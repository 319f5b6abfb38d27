"""Images for agents without Docker, as the archives that `docker save` writes."""

import gzip
import hashlib
import json
import platform
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path

from .system import run, write

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def publish(directories: Iterable[Path], image: str, megabytes: int = 0) -> None:
    """Puts an image of busybox and `megabytes` of padding into agents' registry directories."""
    with tempfile.TemporaryDirectory() as scratch:
        root, parts = Path(scratch, "root"), Path(scratch)
        (root / "bin").mkdir(parents=True)
        shutil.copy(shutil.which("busybox") or "busybox", root / "bin")
        for applet in "sh", "sleep":
            (root / "bin" / applet).symlink_to("busybox")
        (root / "padding").write_bytes(b"x" * (megabytes << 20))
        run("tar", "-C", root, "-czf", parts / "layer", ".")
        digest = hashlib.sha256(gzip.decompress((parts / "layer").read_bytes())).hexdigest()
        config = {
            "os": "linux",
            "architecture": ARCHITECTURES[platform.machine()],
            "config": {"Env": ["PATH=/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
        }
        text = json.dumps(config)
        name = write(parts / f"{hashlib.sha256(text.encode()).hexdigest()}.json", text).name
        write(parts / "manifest.json", json.dumps([{"Config": name, "RepoTags": [image], "Layers": ["layer"]}]))
        for directory in directories:
            run("tar", "-C", parts, "-cf", directory / f"{image}.tar", "manifest.json", name, "layer")
