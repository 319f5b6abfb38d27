"""The gRPC stream of one subscription, with its TLS and authentication settings."""

import base64
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc

from .machine import LEADER_WAIT, Attempt, StreamEnd
from .proto import scheduler_pb2 as scheduler
from .proto.scheduler_pb2 import Call

_CHANNEL_OPTIONS = [
    # A frozen master accepts data but never responds. Pings detect that long before heartbeats are missed.
    ("grpc.keepalive_time_ms", 2000),
    ("grpc.keepalive_timeout_ms", 3000),
    ("grpc.http2.ping_timeout_ms", 3000),
    ("grpc.http2.max_pings_without_data", 0),
    # Despite its name, this is the timeout of a connection attempt. It is short because another master may lead.
    ("grpc.min_reconnect_backoff_ms", 3000),
    # Masters before 0.2.0 do not split large OFFERS events.
    ("grpc.max_receive_message_length", 256 << 20),
    # The state machine decides when and where to connect, so channels share no connections and no backoff.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.enable_http_proxy", 0),
]


@dataclass(frozen=True)
class Credentials:
    """An account of the masters' `--credentials`."""

    principal: str
    secret: str = field(repr=False)


@dataclass(frozen=True)
class Tls:
    """PEM files: the CA that signed the masters' certificates, and optionally a client certificate with its key.

    They are read for each connection, so renewing them needs no restart.
    """

    ca_file: str | os.PathLike[str]
    cert_file: str | os.PathLike[str] | None = None
    key_file: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if (self.cert_file is None) != (self.key_file is None):
            raise ValueError("cert_file and key_file must be given together")
        self._load()

    def _load(self) -> grpc.ChannelCredentials:
        def read(name: str, label: str) -> bytes | None:
            if (path := getattr(self, name)) is None:
                return None
            if f"{label}-----".encode() not in (pem := Path(path).read_bytes()):
                raise ValueError(f"{name}: expected a {label.lower()} in PEM format in {path}")
            return pem

        return grpc.ssl_channel_credentials(
            read("ca_file", "CERTIFICATE"), read("key_file", "PRIVATE KEY"), read("cert_file", "CERTIFICATE")
        )


class Stream:
    """A `Connect` call on its own connection. gRPC consumes `calls` on one of its threads."""

    def __init__(
        self, attempt: Attempt, calls: Iterator[Call], credentials: Credentials | None, tls: Tls | None
    ) -> None:
        metadata = [("tepui-wait", str(LEADER_WAIT)), ("tepui-rejected-calls", "report")]
        if attempt.dead_leader:
            metadata.append(("tepui-not", attempt.dead_leader))
        if credentials:
            pair = f"{credentials.principal}:{credentials.secret}"
            metadata.append(("authorization", "Basic " + base64.b64encode(pair.encode()).decode()))
        target = f"dns:///{attempt.master}"
        if tls:
            self._channel = grpc.secure_channel(target, tls._load(), _CHANNEL_OPTIONS)
        else:
            self._channel = grpc.insecure_channel(target, _CHANNEL_OPTIONS)
        connect: Any = self._channel.stream_stream(
            "/tepui.scheduler.v1.Scheduler/Connect", Call.SerializeToString, scheduler.Event.FromString
        )
        self._rpc = connect(calls, metadata=metadata)

    def on_termination(self, callback: Callable[[], None]) -> None:
        """Calls back when the connection fails, even while events are not being read."""
        self._rpc.add_done_callback(lambda _: callback())

    def masters(self) -> list[str]:
        """Returns the masters that the leader knows. Call it after the first event."""
        return str(dict(self._rpc.initial_metadata() or ()).get("tepui-masters", "")).split(",")

    def read(self) -> scheduler.Event | StreamEnd:
        try:
            event: scheduler.Event = next(self._rpc)
            return event
        except (StopIteration, grpc.RpcError):
            trailers = dict(self._rpc.trailing_metadata() or ())
            leader, reason = trailers.get("tepui-leader"), trailers.get("tepui-close-reason")
            return StreamEnd(self._rpc.code().name, self._rpc.details() or "", leader, reason)

    def cancel(self) -> None:
        """Makes `read` return. Any thread may call it."""
        self._rpc.cancel()

    def close(self) -> None:
        self._rpc.cancel()
        self._channel.close()
