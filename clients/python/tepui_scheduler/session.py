"""`Session`, the I/O shell around the state machine.

One lock guards the machine. A timer thread runs its timeouts, a reader thread opens each subscription and reads its
events, and a thread of gRPC writes the calls. The framework's code runs only on the framework's own threads.
"""

import json
import logging
import random
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import Self

from .errors import SessionClosed, SessionError
from .events import Event, Rejected, Update
from .machine import Attempt, Machine, StreamEnd
from .proto import mesos_pb2 as mesos
from .proto import scheduler_pb2 as scheduler
from .proto.scheduler_pb2 import Call
from .transport import Credentials, Stream, Tls

_log = logging.getLogger("tepui_scheduler")

_TICK_INTERVAL = 0.1
# How long `close` waits for the master to confirm the queued calls.
_CLOSE_TIMEOUT = 10.0


class Session:
    """A framework's subscription, which follows the leader until `close`, `teardown` or a `SessionError`.

    One thread iterates over the events, and any thread may send calls. A call is queued, and waits only if the queue
    is full. It has no response: its outcome arrives as an `Update` or as `Rejected`.

    `masters` is `host:port` of some or all masters, as a list or separated by commas. If `framework` has no
    `failover_timeout`, it gets one week. With `auto_acknowledge`, an update is acknowledged when the next event is
    requested, or when the `with` block ends without an exception.
    """

    def __init__(
        self,
        masters: str | Sequence[str],
        framework: mesos.FrameworkInfo,
        *,
        credentials: Credentials | None = None,
        tls: Tls | None = None,
        auto_acknowledge: bool = True,
        suppressed_roles: Sequence[str] = (),
        offer_constraints: scheduler.OfferConstraints | None = None,
    ) -> None:
        subscribe = Call.Subscribe(
            framework_info=framework, suppressed_roles=suppressed_roles, offer_constraints=offer_constraints
        )
        self._machine = Machine(masters, subscribe, random.Random())
        self._credentials, self._tls, self._auto_acknowledge = credentials, tls, auto_acknowledge
        self._changed = threading.Condition()
        self._finished = threading.Event()
        self._stream: tuple[Attempt, Stream] | None = None
        # The update that the framework is handling, if it is to be acknowledged automatically.
        self._current_update: Update | None = None
        self._crash: SessionError | None = None
        self._threads = [
            threading.Thread(target=self._run_timer, name="tepui-timer", daemon=True),
            threading.Thread(target=self._run_reader, name="tepui-reader", daemon=True),
        ]
        for thread in self._threads:
            thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            with self._changed:
                self._acknowledge_current_update()
        self.close()

    def __iter__(self) -> Iterator[Event]:
        """Yields events until `close` or `teardown`. Raises a `SessionError` if the session ends otherwise."""
        while True:
            try:
                event = self.receive()
            except SessionClosed:
                return
            if event:
                yield event

    def receive(self, timeout: float | None = None) -> Event | None:
        """Returns the next event, or None after `timeout` seconds. Raises a `SessionError` if the session has ended."""
        machine = self._machine
        with self._changed:
            self._acknowledge_current_update()
            self._changed.wait_for(lambda: machine.has_events or machine.is_finished, timeout)
            event = machine.next_event()
            if not event and machine.is_finished:
                raise self._crash or machine.error or SessionClosed("the session was closed")
            if self._auto_acknowledge and isinstance(event, Update):
                self._current_update = event
            self._changed.notify_all()
        if isinstance(event, Rejected):
            _log.warning("the master rejected a call: %s", event.reason)
        return event

    def launch(self, offer: mesos.Offer, tasks: Iterable[mesos.TaskInfo], *, refuse_seconds: float = 5) -> None:
        """Launches any number of tasks on an offer. The rest of it is not offered again for `refuse_seconds`."""
        launch = mesos.Offer.Operation.Launch(task_infos=tasks)
        if not launch.task_infos:
            return self.decline(offer, refuse_seconds=refuse_seconds)
        for task in launch.task_infos:
            task.agent_id.CopyFrom(offer.agent_id)
        operation = mesos.Offer.Operation(type=mesos.Offer.Operation.LAUNCH, launch=launch)
        filters = mesos.Filters(refuse_seconds=refuse_seconds)
        self._submit(
            Call(type=Call.ACCEPT, accept=Call.Accept(offer_ids=[offer.id], operations=[operation], filters=filters))
        )

    def decline(self, offer: mesos.Offer, *, refuse_seconds: float = 5) -> None:
        """Declines an offer. Its resources are not offered again for `refuse_seconds`."""
        filters = mesos.Filters(refuse_seconds=refuse_seconds)
        self._submit(Call(type=Call.DECLINE, decline=Call.Decline(offer_ids=[offer.id], filters=filters)))

    def kill(self, task_id: str) -> None:
        """Kills a task. The call is repeated after each resubscription, until the task has ended."""
        self._submit(Call(type=Call.KILL, kill=Call.Kill(task_id=mesos.TaskID(value=task_id))))

    def suppress(self, *roles: str) -> None:
        """Stops offers for these roles, or for all, until `revive`."""
        self._submit(Call(type=Call.SUPPRESS, suppress=Call.Suppress(roles=roles)))

    def revive(self, *roles: str) -> None:
        """Resumes offers for these roles, or for all, including the resources that were declined."""
        self._submit(Call(type=Call.REVIVE, revive=Call.Revive(roles=roles)))

    def request(self, *workloads: Mapping[str, object]) -> None:
        """States the work that waits for room, in place of any earlier request. It ends with the subscription."""
        call = Call(type=Call.REQUEST, request=Call.Request())
        for workload in workloads:
            item = mesos.Value.Set(item=[json.dumps(dict(workload), allow_nan=False)])
            call.request.requests.add().resources.add(name="tepui.demand", type=mesos.Value.SET, set=item)
        self._submit(call)

    def reconcile(self, tasks: Mapping[str, str | None]) -> None:
        """Requests an update for each task, such as those that an earlier instance stored.

        `tasks` maps task IDs to agent IDs, where they are known. If it is empty, all active tasks are reported.
        """
        call = Call(type=Call.RECONCILE, reconcile=Call.Reconcile())
        for task_id, agent_id in tasks.items():
            agent = mesos.AgentID(value=agent_id) if agent_id else None
            call.reconcile.tasks.add(task_id=mesos.TaskID(value=task_id), agent_id=agent)
        self._submit(call)

    def acknowledge(self, update: Update) -> None:
        """Acknowledges an update. Without `auto_acknowledge`, a task's next update waits for this."""
        with self._changed:
            self._machine.acknowledge(update)
            self._changed.notify_all()

    def send(self, call: Call) -> None:
        """Sends any other call, with the framework ID filled in. Raises ValueError if a required field is missing."""
        copy = Call()
        copy.CopyFrom(call)
        self._submit(copy)

    def teardown(self, timeout: float | None = None) -> None:
        """Removes the framework and kills its tasks. Returns once the master has done so, or raises TimeoutError."""
        with self._changed:
            self._acknowledge_current_update()
            self._machine.teardown()
            self._changed.notify_all()
            if not self._changed.wait_for(lambda: self._machine.is_finished, timeout):
                raise TimeoutError(f"no master confirmed the teardown within {timeout} seconds")
            if self._machine.error:
                raise self._machine.error

    def close(self) -> None:
        """Sends the queued calls, if a master is connected, and disconnects. Tasks run on for `failover_timeout`."""
        with self._changed:
            self._machine.begin_close()
            self._changed.notify_all()
            try:
                self._changed.wait_for(lambda: self._machine.is_finished, _CLOSE_TIMEOUT)
            finally:
                self._machine.close()
                self._finished.set()
                self._changed.notify_all()
        for thread in self._threads:
            thread.join()

    def _submit(self, call: Call) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._machine.accepts_calls)
            self._machine.submit(time.monotonic(), call)
            self._changed.notify_all()

    def _acknowledge_current_update(self) -> None:
        if self._current_update:
            self.acknowledge(self._current_update)
            self._current_update = None

    def _run_timer(self) -> None:
        while True:
            with self._changed:
                self._machine.tick(time.monotonic())
                self._changed.notify_all()
                is_finished = self._machine.is_finished
                abandoned = self._stream[1] if self._stream and self._stream[0] is not self._machine.attempt else None
            # gRPC runs callbacks under its own locks, so it is never called under ours.
            if abandoned:
                abandoned.cancel()
            if is_finished:
                return
            self._finished.wait(_TICK_INTERVAL)

    def _run_reader(self) -> None:
        try:
            while attempt := self._wait_for_attempt():
                end = self._subscribe(attempt)
                with self._changed:
                    if end and attempt is self._machine.attempt:
                        self._machine.stream_ended(time.monotonic(), end)
                        self._changed.notify_all()
                    is_finished = self._machine.is_finished
                if not is_finished and not (end and end.leader):
                    cause = f"{end.code} {end.message.strip() or 'end of stream'}" if end else "timed out"
                    _log.warning("no subscription at %s, retrying: %s", attempt.master, cause)
        except Exception as error:
            # The framework would otherwise wait for events forever.
            with self._changed:
                self._crash = SessionError(f"the session failed: {error!r}")
                self._machine.close()
                self._changed.notify_all()
            raise

    def _wait_for_attempt(self) -> Attempt | None:
        with self._changed:
            self._changed.wait_for(lambda: self._machine.attempt or self._machine.is_finished)
            return self._machine.attempt

    def _subscribe(self, attempt: Attempt) -> StreamEnd | None:
        """Reads one subscription to its end. Returns None if the state machine abandons it first."""
        machine, terminated = self._machine, threading.Event()
        try:
            stream = Stream(attempt, self._outgoing_calls(attempt), self._credentials, self._tls)
        except (OSError, ValueError) as error:
            # A TLS file may be in the middle of its renewal.
            return StreamEnd("UNAVAILABLE", str(error))
        try:
            # The timer thread wakes the wait below.
            stream.on_termination(terminated.set)
            with self._changed:
                self._stream = (attempt, stream)
            while True:
                with self._changed:
                    self._changed.wait_for(lambda: machine.wants_events or terminated.is_set())
                    if attempt is not machine.attempt:
                        return None
                item = stream.read()
                masters = None
                if isinstance(item, scheduler.Event) and item.type == scheduler.Event.SUBSCRIBED:
                    masters = stream.masters()
                with self._changed:
                    if attempt is not machine.attempt:
                        return None
                    if isinstance(item, StreamEnd):
                        return item
                    if masters:
                        machine.stream_opened(masters)
                    machine.receive(time.monotonic(), item)
                    self._changed.notify_all()
        finally:
            stream.close()

    def _outgoing_calls(self, attempt: Attempt) -> Iterator[Call]:
        machine = self._machine
        call: Call | None = attempt.subscribe
        while call:
            yield call
            with self._changed:
                self._changed.wait_for(lambda: attempt is not machine.attempt or machine.has_calls)
                call = machine.next_call(time.monotonic()) if attempt is machine.attempt else None
                self._changed.notify_all()
