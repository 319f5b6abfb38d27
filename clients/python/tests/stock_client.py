"""A subscription with gRPC's default options, on the stubs that the manual's protoc command generates."""

import importlib
import queue
import sys
import tempfile
import unittest
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import grpc
from local_cluster import TIMEOUT, run_protoc_command

with tempfile.TemporaryDirectory() as _directory:
    run_protoc_command("--grpc_python_out", Path(_directory))
    sys.path.append(_directory)
    _messages = importlib.import_module("mesos.v1.scheduler.scheduler_pb2")
    _service = importlib.import_module("tepui.scheduler.v1.scheduler_pb2_grpc")
    sys.path.remove(_directory)


class Connection:
    def __init__(
        self,
        test: unittest.TestCase,
        address: str,
        metadata: Sequence[tuple[str, str]] = (),
        compression: grpc.Compression | None = None,
        **info: Any,
    ) -> None:
        channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)], compression)
        self.id = info.get("id")
        self.calls: queue.Queue[Any] = queue.Queue()
        test.addCleanup(self.calls.put, None)
        test.addCleanup(channel.close)
        self.send(
            "SUBSCRIBE", subscribe={"framework_info": {"user": "", "name": "test", "failover_timeout": 600} | info}
        )
        stub = _service.SchedulerStub(channel)
        self.events = stub.Connect(iter(self.calls.get, None), metadata=metadata, timeout=5 * TIMEOUT)

    def send(self, kind: str, **fields: Any) -> None:
        self.calls.put(_messages.Call(type=kind, **{"framework_id": self.id} | fields))

    def expect(self, kind: str) -> Any:
        return next(it for it in self.events if it.type == _messages.Event.Type.Value(kind))

    def subscribed(self) -> Connection:
        self.id = self.expect("SUBSCRIBED").subscribed.framework_id
        return self

    def end(self) -> tuple[str, str | None]:
        """Reads the stream to its end, and returns the status code and the close reason."""
        try:
            list(self.events)
        except grpc.RpcError:
            pass
        return self.events.code().name, dict(self.events.trailing_metadata()).get("tepui-close-reason")
