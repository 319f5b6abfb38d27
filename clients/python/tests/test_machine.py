"""The session's state machine and the builders, without a cluster."""

import random
import unittest

from tepui_scheduler import (
    Call,
    Disconnected,
    FailedOver,
    FrameworkRemoved,
    Rejected,
    Resources,
    SessionClosed,
    Subscribed,
    SubscriptionRefused,
    Update,
    framework,
    mesos,
    task,
)
from tepui_scheduler.machine import MAX_BACKOFF, MAX_PENDING_CALLS, MAX_PENDING_EVENTS, Machine, StreamEnd
from tepui_scheduler.proto.scheduler_pb2 import Event

BROKEN = StreamEnd("UNAVAILABLE", "connection reset")


def launch(task_id):
    info = {"name": "t", "task_id": {"value": task_id}, "agent_id": {"value": "agent"}}
    return Call(type="ACCEPT", accept={"operations": [{"type": "LAUNCH", "launch": {"task_infos": [info]}}]})


class MachineTest(unittest.TestCase):
    def setUp(self):
        self.start(framework("test", roles=["a", "b"]))

    def start(self, info):
        self.now = 0
        self.machine = Machine("a:1,b:2", Call.Subscribe(framework_info=info), random.Random(1))
        self.wait(0)

    def wait(self, seconds):
        self.now += seconds
        self.machine.tick(self.now)

    def receive(self, **fields):
        self.machine.receive(self.now, Event(**fields))

    def subscribe(self):
        self.machine.stream_opened(["a:1", "b:2", "c:3"])
        self.receive(type="SUBSCRIBED", subscribed={"framework_id": {"value": "f"}, "heartbeat_interval_seconds": 15})

    def resubscribe(self, end=BROKEN):
        self.wait(2)
        self.machine.stream_ended(self.now, end)
        self.subscribe()

    def update(self, task_id, state, uuid=None):
        status = {"task_id": {"value": task_id}, "agent_id": {"value": "agent"}, "state": state, "uuid": uuid}
        self.receive(type="UPDATE", update={"status": status})

    def submit(self, call):
        self.machine.submit(self.now, call)

    def events(self, kind=object):
        return [it for it in iter(self.machine.next_event, None) if isinstance(it, kind)]

    def calls(self):
        return list(iter(lambda: self.machine.next_call(self.now), None))

    def call_types(self):
        return [Call.Type.Name(it.type) for it in self.calls()]

    def reconciled(self):
        return [task.task_id.value for it in self.calls() for task in it.reconcile.tasks]

    def test_invalid_addresses(self):
        for masters in ["", [], "host", "host:", ":5050", "a:1,b:70000", "https://a:1", "zk://a:1/mesos"]:
            with self.assertRaisesRegex(ValueError, "masters: expected host:port"):
                Machine(masters, Call.Subscribe(framework_info=framework("test")), random.Random())

    def test_failover_timeout_defaults_to_a_week_and_zero_is_kept(self):
        self.assertEqual(self.machine.attempt.subscribe.subscribe.framework_info.failover_timeout, 604800)
        self.start(mesos.FrameworkInfo(user="", name="test", failover_timeout=0))
        self.assertEqual(self.machine.attempt.subscribe.subscribe.framework_info.failover_timeout, 0)

    def test_one_redirect_is_followed_at_once(self):
        self.machine.stream_ended(0, StreamEnd("UNAVAILABLE", leader="c:3"))
        self.assertEqual(self.machine.attempt.master, "c:3")
        self.machine.stream_ended(0, StreamEnd("UNAVAILABLE", leader="a:1"))
        self.assertIsNone(self.machine.attempt)

    def test_backoff_grows_to_its_limit(self):
        delays = []
        for _ in range(30):
            failed_at = self.now
            self.machine.stream_ended(self.now, BROKEN)
            while not self.machine.attempt:
                self.wait(0.01)
            delays.append(self.now - failed_at)
        self.assertLess(delays[0], 0.12)
        self.assertTrue(MAX_BACKOFF / 2 < max(delays) < MAX_BACKOFF + 0.02)

    def test_silent_masters_are_left_and_learned_ones_are_tried(self):
        self.wait(15)
        self.assertEqual((self.machine.attempt.master, self.machine.attempt.dead_leader), ("b:2", "a:1"))
        self.subscribe()
        self.wait(45)
        self.assertEqual(self.events(), [Subscribed("f", "b:2")])
        self.wait(1)
        self.assertEqual(self.events(), [Disconnected("the master missed three heartbeats")])
        self.assertEqual((self.machine.attempt.master, self.machine.attempt.dead_leader), ("c:3", "b:2"))
        self.assertEqual(self.machine.attempt.subscribe.framework_id.value, "f")

    def test_reconciliation_follows_queued_launches_and_repeats_until_answered(self):
        self.subscribe()
        self.submit(launch("sent"))
        self.calls()
        self.submit(launch("queued"))
        self.resubscribe()
        self.assertEqual(self.machine.next_call(self.now).type, Call.ACCEPT)
        self.assertEqual(self.reconciled(), ["queued", "sent"])
        self.update("queued", "TASK_LOST")
        self.wait(1)
        self.assertEqual(self.reconciled(), ["sent"])
        self.update("sent", "TASK_RUNNING")
        self.wait(30)
        self.assertEqual(self.calls(), [])

    def test_a_repeated_terminal_update_is_acknowledged_only_after_the_original(self):
        self.subscribe()
        self.update("t", "TASK_FINISHED")
        self.update("t", "TASK_FINISHED", b"1")
        [original] = self.events(Update)
        self.assertEqual(self.calls(), [])
        self.machine.acknowledge(original)
        self.assertEqual([it.acknowledge.uuid for it in self.calls()], [b"1"])
        self.resubscribe()
        self.update("t", "TASK_FINISHED", b"1")
        self.update("t", "TASK_LOST")
        self.assertEqual((self.events(Update), self.call_types()), ([], ["ACKNOWLEDGE"]))

    def test_a_lost_task_that_returns_is_killed_but_an_unreachable_one_is_not(self):
        self.subscribe()
        self.update("lost", "TASK_LOST")
        self.update("unreachable", "TASK_UNREACHABLE")
        for update in self.events(Update):
            self.machine.acknowledge(update)
        self.update("lost", "TASK_RUNNING", b"1")
        self.update("unreachable", "TASK_RUNNING", b"2")
        self.assertEqual([it.task_id for it in self.events()], ["unreachable"])
        self.assertEqual(self.call_types(), ["KILL", "ACKNOWLEDGE"])

    def test_a_kill_is_repeated_when_its_unreachable_task_returns(self):
        self.subscribe()
        self.submit(Call(type="KILL", kill={"task_id": {"value": "killed"}}))
        kill = self.calls()
        self.update("killed", "TASK_UNREACHABLE")
        self.assertEqual(self.calls(), [])
        for task_id in ["killed", "kept"]:
            status = {"task_id": {"value": task_id}, "state": "TASK_RUNNING", "reason": "REASON_AGENT_REREGISTERED"}
            self.receive(type="UPDATE", update={"status": status})
        self.assertEqual(self.calls(), kill)
        self.assertEqual([it.task_id for it in self.events(Update)], ["killed", "killed", "kept"])

    def test_a_disconnection_drops_offers_and_keeps_updates(self):
        self.subscribe()
        self.receive(type="OFFERS")
        self.update("t", "TASK_ERROR")
        self.resubscribe()
        self.assertEqual([type(it) for it in self.events()], [Update, Disconnected, Subscribed])

    def test_suppression_survives_a_resubscription(self):
        self.subscribe()
        self.submit(Call(type="SUPPRESS"))
        self.submit(Call(type="REVIVE", revive={"roles": ["a"]}))
        self.submit(Call(type="SUPPRESS", suppress={"roles": ["a", "foreign"]}))
        self.resubscribe()
        self.assertEqual(self.machine.attempt.subscribe.subscribe.suppressed_roles, ["b"])

    def test_a_rejected_launch_is_named_and_reconciled(self):
        self.subscribe()
        self.submit(launch("t"))
        self.submit(Call(type="REVIVE"))
        accept, _ = self.calls()
        self.receive(type="UNKNOWN", error={"message": "call 2 was rejected: no"})
        self.assertEqual(self.events(Rejected), [Rejected("no", accept)])
        self.wait(0)
        self.assertEqual(self.reconciled(), ["t"])

    def test_a_rejection_that_ends_the_stream_returns_to_the_same_master(self):
        self.subscribe()
        self.resubscribe(StreamEnd("INVALID_ARGUMENT", "no"))
        self.assertEqual(self.events(), [Rejected("no", None), Disconnected("no"), Subscribed("f", "a:1")])

    def test_invalid_calls_are_refused_before_they_are_queued(self):
        self.subscribe()
        self.submit(launch("t"))
        self.calls()
        for call, message in [
            (launch("t"), "task_id: 't' is in use"),
            (Call(type="KILL", kill={}), "missing: kill.task_id"),
            (Call(type="UPDATE_FRAMEWORK"), "start a new session"),
            (launch("x" * (64 << 20)), "expected at most"),
        ]:
            with self.assertRaisesRegex(ValueError, message):
                self.submit(call)
        self.assertEqual(self.calls(), [])

    def test_fatal_ends_with_and_without_a_close_reason(self):
        for message, end, error in [
            (None, StreamEnd("OK", reason="framework-removed"), FrameworkRemoved),
            ("Framework has been removed", StreamEnd("INVALID_ARGUMENT"), FrameworkRemoved),
            ("reworded", StreamEnd("ABORTED", reason="failed-over"), FailedOver),
            ("Framework failed over", BROKEN, FailedOver),
            ("bad role", StreamEnd("INVALID_ARGUMENT"), SubscriptionRefused),
            (None, StreamEnd("UNAUTHENTICATED"), SubscriptionRefused),
        ]:
            self.setUp()
            if message:
                self.receive(type="ERROR", error={"message": message})
            self.machine.stream_ended(0, end)
            self.assertIsInstance(self.machine.error, error)
            self.assertRaises(error, self.submit, Call(type="REVIVE"))

    def test_a_lost_or_rejected_teardown_is_repeated(self):
        self.subscribe()
        self.machine.teardown()
        self.assertEqual(self.call_types(), ["TEARDOWN"])
        self.resubscribe()
        self.assertEqual((self.call_types(), self.events()), (["TEARDOWN"], []))
        self.wait(2)
        self.receive(type="UNKNOWN", error={"message": "call 2 was rejected: rate limit exceeded"})
        self.subscribe()
        self.assertEqual(self.call_types(), ["TEARDOWN"])
        self.machine.stream_ended(self.now, StreamEnd("OK"))
        self.assertEqual((self.machine.is_finished, self.machine.error), (True, None))
        self.assertRaises(SessionClosed, self.submit, Call(type="REVIVE"))

    def test_full_queues_apply_backpressure_and_still_notice_a_dead_master(self):
        self.subscribe()
        for _ in range(MAX_PENDING_EVENTS):
            self.receive(type="OFFERS")
        self.assertFalse(self.machine.wants_events)
        self.wait(1000)
        self.assertTrue(self.machine.is_subscribed)
        for _ in range(MAX_PENDING_CALLS):
            self.submit(Call(type="REVIVE"))
        self.assertFalse(self.machine.accepts_calls)
        self.wait(46)
        self.assertFalse(self.machine.is_subscribed)
        self.assertTrue(self.machine.wants_events)


class BuildersTest(unittest.TestCase):
    def test_scalars_are_exact_and_unreserved_ones_go_first(self):
        cpus = {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.15}}
        free = Resources(mesos.Offer(resources=[cpus | {"role": "a"}, cpus, cpus | {"revocable": {}}]))
        self.assertIsNone(free.take(cpus=0.1, mem=1))
        taken = [[(it.role, it.scalar.value) for it in free.take(cpus=0.1)] for _ in range(3)]
        self.assertEqual(taken, [[("*", 0.1)], [("*", 0.05), ("a", 0.05)], [("a", 0.1)]])
        self.assertIsNone(free.take(cpus=0.001))
        self.assertRaisesRegex(ValueError, "cpus: expected", free.take, cpus=-1)

    def test_each_port_is_taken_once(self):
        ranges = {"range": [{"begin": 1, "end": 2}, {"begin": 9, "end": 9}]}
        free = Resources(mesos.Offer(resources=[{"name": "ports", "type": "RANGES", "ranges": ranges}]))
        taken = [(port, [(it.begin, it.end) for it in res.ranges.range]) for port, res in iter(free.take_port, None)]
        self.assertEqual(taken, [(1, [(1, 1)]), (2, [(2, 2)]), (9, [(9, 9)])])

    def test_a_container_gets_its_program_once(self):
        info = task("t", ["echo", "a b"], [], image="alpine")
        self.assertEqual((info.command.value, info.command.arguments), ("echo", ["a b"]))
        self.assertEqual(info.container.docker.image, "alpine")
