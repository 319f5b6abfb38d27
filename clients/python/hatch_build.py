"""The build hooks, which generate `tepui_scheduler.proto`. Run this file to generate it without a build."""

import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

ROOT = Path(__file__).resolve().parent
# A source distribution has its own copy of the files.
PROTO_DIR = ROOT / "proto" if (ROOT / "proto").is_dir() else ROOT.parent.parent / "proto/proto"
PROTO_FILES = ["mesos/v1/mesos.proto", "mesos/v1/scheduler/scheduler.proto", "tepui/task/v1/probe.proto"]


def compile_protos() -> dict[str, str]:
    """Returns the generated modules and their type stubs, by file name.

    They import each other from one package. protoc's own layout would claim the top-level name `mesos`, which belongs
    to `mesos.interface` and to the stubs that a program generates for other services.
    """
    if not PROTO_DIR.is_dir():
        raise FileNotFoundError(f"{PROTO_DIR} is missing: build this package inside a checkout of Tepui")
    with tempfile.TemporaryDirectory() as out:
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"--python_out={out}", f"--pyi_out={out}"]
        subprocess.run([*protoc, *PROTO_FILES], cwd=PROTO_DIR, check=True)
        files = {}
        for path in Path(out).rglob("*_pb2.py*"):
            text = re.sub(r"(?m)^from (mesos|tepui)\.[\w.]+ import", "from . import", path.read_text("utf-8"))
            # pickle imports a message's class by this name.
            text = re.sub(r"'(?:mesos|tepui)\.[\w.]+\.(\w+_pb2)'", r"'tepui_scheduler.proto.\1'", text)
            files[path.name] = "# mypy: ignore-errors\n" + text
        return files


def generate() -> None:
    package = ROOT / "tepui_scheduler/proto"
    package.mkdir(exist_ok=True)
    for name, text in {"__init__.py": "", **compile_protos()}.items():
        (package / name).write_text(text, "utf-8")


class MetadataHook(MetadataHookInterface):
    def update(self, metadata: dict[str, Any]) -> None:
        version = re.findall(r"Protobuf Python Version: ([\d.]+)", compile_protos()["mesos_pb2.py"])[0]
        metadata["dependencies"] = ["grpcio>=1.86.1", f"protobuf>={version}"]


class BuildHook(BuildHookInterface):  # type: ignore[type-arg]  # Its parameters differ between versions.
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if self.target_name == "sdist":
            build_data["force_include"].update({str(PROTO_DIR / it): f"proto/{it}" for it in PROTO_FILES})
        else:
            generate()


if __name__ == "__main__":
    generate()
