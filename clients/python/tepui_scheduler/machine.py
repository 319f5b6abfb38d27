"""The state machine of a session: resubscription, timeouts, queues and reconciliation.

It has no I/O, clock or lock. `session` keeps a stream open for `Machine.attempt`, reports what happens on it, and
drains the two queues. The master rejects the calls of an earlier subscription, so a call that was lost with one never
takes effect after the next one has begun.
"""

import math
import random
import re
import uuid
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from .errors import FailedOver, FrameworkRemoved, SessionClosed, SessionError, SubscriptionRefused
from .events import Disconnected, Event, Offers, Other, Rejected, Rescind, Subscribed, Update
from .leader import MasterSelector
from .proto import mesos_pb2 as mesos
from .proto import scheduler_pb2 as scheduler
from .proto.scheduler_pb2 import Call
from .task_table import TaskTable

# All times are in seconds.
# With the protocol's default of 0, the first disconnection would kill every task.
DEFAULT_FAILOVER_TIMEOUT = 7 * 24 * 3600
# How long a follower holds a subscription while it waits for a leader. It is longer than an election.
LEADER_WAIT = 2
SUBSCRIBE_TIMEOUT = 15
# A subscription that ends sooner counts as a failed attempt, and is retried with backoff.
MIN_STABLE_SUBSCRIPTION = 1
MIN_BACKOFF, MAX_BACKOFF = 0.1, 10.0
# The master does not answer for a task whose agent has not found the new leader yet, so reconciliation is repeated.
MIN_RECONCILE_INTERVAL, MAX_RECONCILE_INTERVAL = 1.0, 30.0
# Beyond this the stream is not read (backpressure). It is small, because one event can have megabytes of offers.
MAX_PENDING_EVENTS = 64
# Beyond this callers wait. The session's own calls do not, but at twice the number the stream is not read.
MAX_PENDING_CALLS = 1024
# A rejection names its call by number. It normally arrives long before this many further calls were sent.
MAX_REMEMBERED_CALLS = 1024
# The master's limit is 64 MiB, and it ends the stream after a larger call. The rest is for the framework ID.
MAX_CALL_BYTES = (64 << 20) - 1024

_REFUSAL_CODES = ("INVALID_ARGUMENT", "PERMISSION_DENIED", "UNAUTHENTICATED", "UNIMPLEMENTED")


@dataclass(frozen=True, eq=False)
class Attempt:
    """One subscription, from its request to its end."""

    master: str
    dead_leader: str | None
    subscribe: Call
    started_at: float


@dataclass(frozen=True)
class StreamEnd:
    """The final status of a stream, with its `tepui-leader` and `tepui-close-reason` metadata."""

    code: str
    message: str = ""
    leader: str | None = None
    reason: str | None = None


class Machine:
    def __init__(self, masters: str | Sequence[str], subscribe: Call.Subscribe, rng: random.Random) -> None:
        _check_complete(Call(subscribe=subscribe))
        self._masters = MasterSelector(masters)
        # The body of the next SUBSCRIBE. It mirrors the master's view of the framework.
        self._subscribe = Call.Subscribe()
        self._subscribe.CopyFrom(subscribe)
        self._info = self._subscribe.framework_info
        if not self._info.HasField("failover_timeout"):
            self._info.failover_timeout = DEFAULT_FAILOVER_TIMEOUT
        self._rng = rng
        self._tasks = TaskTable()
        # An earlier instance may have launched tasks, which only implicit reconciliation finds.
        self._reconciles_implicitly = self._info.HasField("id")
        self._events: deque[Event] = deque()
        self._calls: deque[Call] = deque()
        self._sent: deque[Call] = deque(maxlen=MAX_REMEMBERED_CALLS)
        self._sent_count = 0
        self._backoff = MIN_BACKOFF
        self._retry_at = 0.0
        self._reconcile_at, self._reconcile_interval = math.inf, MIN_RECONCILE_INTERVAL
        self._progress_at, self._silence_timeout = 0.0, 0.0
        self._error_event: str | None = None
        self._is_tearing_down = False
        self._close_marker: str | None = None

        self.attempt: Attempt | None = None
        self.is_subscribed = False
        self.is_finished = False
        self.error: SessionError | None = None

    # The framework's side

    @property
    def accepts_calls(self) -> bool:
        return len(self._calls) < MAX_PENDING_CALLS or self.is_finished or self._is_leaving

    @property
    def has_events(self) -> bool:
        return bool(self._events)

    @property
    def _is_leaving(self) -> bool:
        return self._is_tearing_down or self._close_marker is not None

    def next_event(self) -> Event | None:
        return self._events.popleft() if self._events else None

    def submit(self, now: float, call: Call) -> None:
        """Queues a call of the framework, and takes ownership of it."""
        self._check_open()
        if call.type in (Call.SUBSCRIBE, Call.UPDATE_FRAMEWORK):
            raise ValueError("type: to change the framework's info, start a new session with the same framework ID")
        if call.type == Call.TEARDOWN:
            return self.teardown()
        _check_complete(call)
        self._tasks.record_call(call)
        self._calls.append(call)
        if call.type in (Call.SUPPRESS, Call.REVIVE):
            self._record_suppression(call)
        elif call.type == Call.RECONCILE:
            self._reconciles_implicitly |= not call.reconcile.tasks
            self._reconcile_at = min(self._reconcile_at, now + self._reconcile_interval)

    def acknowledge(self, update: Update) -> None:
        calls = self._tasks.acknowledge(update)
        # Without a subscription, the update is sent again to the next one.
        if self.is_subscribed and not self._is_leaving:
            self._calls.extend(calls)

    def teardown(self) -> None:
        if self._is_tearing_down:
            return
        self._check_open()
        self._is_tearing_down = True
        self._events.clear()
        if self.is_subscribed:
            self._calls.append(Call(type=Call.TEARDOWN))

    def begin_close(self) -> None:
        """Finishes once the master has processed the queued calls.

        Calls have no responses, but they are processed in order. The reply about a task that does not exist thus
        confirms all earlier ones.
        """
        if not self.is_subscribed:
            return self.close()
        if not self._is_leaving:
            self._close_marker = marker = f"close-{uuid.UUID(int=self._rng.getrandbits(128))}"
            task = Call.Reconcile.Task(task_id=mesos.TaskID(value=marker), agent_id=mesos.AgentID(value=marker))
            self._calls.append(Call(type=Call.RECONCILE, reconcile=Call.Reconcile(tasks=[task])))
            self._events.clear()

    def close(self) -> None:
        self._events.clear()
        if not self.is_finished:
            self._finish(SessionClosed("the session was closed") if self._is_tearing_down else None)

    def _check_open(self) -> None:
        if self.is_finished or self._is_leaving:
            raise self.error or SessionClosed("the session was closed")

    def _record_suppression(self, call: Call) -> None:
        own = set(self._info.roles or [self._info.role])
        named = set(call.suppress.roles if call.type == Call.SUPPRESS else call.revive.roles) or own
        # The master drops a call that names another role, and would refuse a subscription with it.
        if named <= own:
            suppressed = set(self._subscribe.suppressed_roles)
            suppressed = suppressed | named if call.type == Call.SUPPRESS else suppressed - named
            self._subscribe.suppressed_roles[:] = sorted(suppressed)

    # The stream's side

    @property
    def wants_events(self) -> bool:
        has_room = len(self._events) < MAX_PENDING_EVENTS and len(self._calls) < 2 * MAX_PENDING_CALLS
        return has_room or not self.is_subscribed

    @property
    def has_calls(self) -> bool:
        return self.is_subscribed and bool(self._calls)

    def next_call(self, now: float) -> Call | None:
        if not self.has_calls:
            return None
        if not self.wants_events:
            # Heartbeats are not being read, so the master shows that it is alive by taking calls.
            self._progress_at = now
        call = self._calls.popleft()
        call.framework_id.CopyFrom(self._info.id)
        self._sent.append(call)
        self._sent_count += 1
        return call

    def tick(self, now: float) -> None:
        """Handles timeouts. Call it several times a second."""
        if self.is_finished:
            return
        if not self.attempt:
            if now >= self._retry_at:
                self._open(now)
        elif not self.is_subscribed:
            if now >= self.attempt.started_at + SUBSCRIBE_TIMEOUT:
                self.stream_ended(now, StreamEnd("DEADLINE_EXCEEDED", "the subscription timed out"))
        elif not self.wants_events and not self._calls:
            self._progress_at = now
        elif now >= self._progress_at + self._silence_timeout:
            self.stream_ended(now, StreamEnd("DEADLINE_EXCEEDED", "the master missed three heartbeats"))
        elif now >= self._reconcile_at and self.wants_events and not self._is_leaving:
            self._reconcile(now)

    def stream_opened(self, masters: Sequence[str]) -> None:
        self._masters.found_leader(masters)

    def receive(self, now: float, event: scheduler.Event) -> None:
        self._progress_at = now
        match event.type:
            case scheduler.Event.SUBSCRIBED:
                self._handle_subscribed(now, event.subscribed)
            case scheduler.Event.ERROR:
                # The end of the stream follows, and tells what kind of error it is.
                self._error_event = event.error.message
            case scheduler.Event.UPDATE:
                self._handle_update(Update(event.update.status))
            case scheduler.Event.OFFERS:
                self._deliver(Offers(event.offers.offers))
            case scheduler.Event.RESCIND:
                self._deliver(Rescind(event.rescind.offer_id.value))
            case scheduler.Event.UNKNOWN:
                if match := re.fullmatch(r"call (\d+) was rejected: (.*)", event.error.message, re.DOTALL):
                    self._handle_rejection(now, int(match[1]), match[2])
            case scheduler.Event.HEARTBEAT:
                pass
            case _:
                self._deliver(Other(event))

    def stream_ended(self, now: float, end: StreamEnd) -> None:
        assert self.attempt
        age = now - self.attempt.started_at
        if error := self._fatal_error(end):
            self._finish(None if self._is_tearing_down and isinstance(error, FrameworkRemoved) else error)
        elif self._close_marker:
            self._finish(None)
        elif self.is_subscribed:
            self._handle_disconnect(now, age, end)
        elif end.leader and self._masters.follow_redirect(end.leader):
            self._open(now)
        else:
            self._masters.advance(is_dead=not end.leader and not end.message.startswith("no leader"))
            # No backoff is needed if the master has already held the request.
            self._retry(now, immediately=age >= LEADER_WAIT)

    def _fatal_error(self, end: StreamEnd) -> SessionError | None:
        # Masters before 0.2.0 give no reason, but the same messages.
        message = self._error_event or end.message.strip()
        is_teardown_confirmed = self._is_tearing_down and self.is_subscribed and end.code == "OK"
        if end.reason == "framework-removed" or message == "Framework has been removed" or is_teardown_confirmed:
            return FrameworkRemoved(
                f"framework {self._info.id.value} was torn down, or its failover timeout expired; "
                "subscribe without an ID to start a new one"
            )
        if end.reason == "failed-over" or message == "Framework failed over":
            return FailedOver(f"another instance has taken over framework {self._info.id.value}")
        if self._error_event is not None or (not self.is_subscribed and end.code in _REFUSAL_CODES):
            remedy = {
                "UNAUTHENTICATED": "; check the session's credentials",
                "UNIMPLEMENTED": "; check that the address is that of a Tepui master",
            }
            return SubscriptionRefused(f"the master refused the subscription: {message}{remedy.get(end.code, '')}")
        return None

    def _open(self, now: float) -> None:
        call = Call(type=Call.SUBSCRIBE, subscribe=self._subscribe)
        if self._info.HasField("id"):
            call.framework_id.CopyFrom(self._info.id)
        self.attempt = Attempt(self._masters.current, self._masters.dead_leader, call, now)
        self._sent.clear()
        self._sent_count = 1

    def _retry(self, now: float, immediately: bool) -> None:
        if immediately:
            return self._open(now)
        # Full jitter spreads out the frameworks that lost the same leader.
        self.attempt, self._retry_at = None, now + self._rng.uniform(0, self._backoff)
        self._backoff = min(2 * self._backoff, MAX_BACKOFF)

    def _handle_subscribed(self, now: float, subscribed: scheduler.Event.Subscribed) -> None:
        assert self.attempt
        self.is_subscribed, self._backoff = True, MIN_BACKOFF
        self._silence_timeout = 3 * (subscribed.heartbeat_interval_seconds or 15) + 1
        self._info.id.CopyFrom(subscribed.framework_id)
        self._deliver(Subscribed(subscribed.framework_id.value, self.attempt.master))
        if self._is_tearing_down:
            self._calls.append(Call(type=Call.TEARDOWN))
            return
        # These calls are derived from the task table again.
        self._calls = deque(it for it in self._calls if not it.HasField("reconcile") and not it.HasField("kill"))
        self._calls.extend(self._tasks.kill_calls())
        if self._reconciles_implicitly:
            self._calls.append(Call(type=Call.RECONCILE, reconcile=Call.Reconcile()))
        self._tasks.doubt_all()
        self._reconcile_interval = MIN_RECONCILE_INTERVAL
        self._reconcile(now)

    def _reconcile(self, now: float) -> None:
        # At the back of the queue: a task whose launch is still waiting would be reported as lost.
        self._calls.extend(self._tasks.reconcile_calls())
        if self._tasks.in_doubt:
            self._reconcile_at = now + self._reconcile_interval
            self._reconcile_interval = min(2 * self._reconcile_interval, MAX_RECONCILE_INTERVAL)
        else:
            self._reconcile_at, self._reconcile_interval = math.inf, MIN_RECONCILE_INTERVAL

    def _handle_update(self, update: Update) -> None:
        if update.task_id == self._close_marker:
            self._finish(None)
        elif not self._is_leaving:
            is_new, calls = self._tasks.record_update(update)
            self._calls.extend(calls)
            if is_new:
                self._deliver(update)

    def _handle_rejection(self, now: float, number: int, reason: str) -> None:
        age = self._sent_count - number
        call = self._sent[-1 - age] if 0 <= age < len(self._sent) else None
        self._deliver(Rejected(reason, call))
        if call is not None and call.type == Call.TEARDOWN:
            # Only a rate limit rejects it. The next subscription repeats it.
            self.stream_ended(now, StreamEnd("UNAVAILABLE", reason, reason="rejected-call"))
        elif call is None or call.type == Call.ACCEPT:
            self._tasks.doubt_launches()
            self._reconcile_at = now

    def _handle_disconnect(self, now: float, age: float, end: StreamEnd) -> None:
        self.is_subscribed = False
        self._events = deque(it for it in self._events if not isinstance(it, Offers | Subscribed | Disconnected))
        self._calls = deque(it for it in self._calls if it.type not in (Call.ACKNOWLEDGE, Call.TEARDOWN))
        is_rejection = end.reason == "rejected-call" or (not end.reason and end.code in _REFUSAL_CODES)
        if is_rejection:
            self._deliver(Rejected(end.message.strip(), None))
        else:
            self._masters.advance(is_dead=True)
        self._deliver(Disconnected(end.message.strip() or "the master closed the stream"))
        # The other masters hold the request until a leader is elected.
        self._retry(now, immediately=age >= MIN_STABLE_SUBSCRIPTION)

    def _deliver(self, event: Event) -> None:
        if not self._is_leaving:
            self._events.append(event)

    def _finish(self, error: SessionError | None) -> None:
        self.attempt, self.is_subscribed, self.is_finished, self.error = None, False, True, error
        self._calls.clear()
        self._events = deque(it for it in self._events if not isinstance(it, Offers))


def _check_complete(call: Call) -> None:
    if missing := call.FindInitializationErrors():  # type: ignore[attr-defined]  # Missing from the type stubs.
        raise ValueError(f"required fields are missing: {', '.join(missing)}")
    if call.ByteSize() > MAX_CALL_BYTES:
        raise ValueError(f"the call has {call.ByteSize()} bytes; expected at most {MAX_CALL_BYTES}")
