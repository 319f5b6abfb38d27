"""The installed package against real clusters."""

import signal
import ssl
import subprocess
import sys
import time

from local_cluster import EXAMPLE, TIMEOUT, ClusterTest, wait_for
from tepui_scheduler import (
    Call,
    Credentials,
    FailedOver,
    FrameworkRemoved,
    Offers,
    Rejected,
    Resources,
    Session,
    SessionClosed,
    Subscribed,
    SubscriptionRefused,
    Tls,
    Update,
    framework,
    task,
)

# Every master rejects it, because it lacks its body.
BAD_CALL = Call(type=Call.DECLINE)


class Framework(Session):
    """A session that keeps its events, so that a test can wait for them in any order."""

    def __init__(self, test, info=None, masters=None, **options):
        super().__init__(masters or test.addresses, info or framework("test"), **options)
        test.addCleanup(self.close)
        self.seen, self.offers, self.subscription = [], [], None

    def until(self, probe):
        deadline = time.monotonic() + TIMEOUT
        while not (result := probe()):
            assert time.monotonic() < deadline, f"timed out after {self.seen}"
            self.seen.append(event := self.receive(deadline - time.monotonic()))
            if isinstance(event, Subscribed):
                self.subscription, self.offers = event, []
            elif isinstance(event, Offers):
                self.offers += event.offers
        return result

    def events(self, kind, **fields):
        return [it for it in self.seen if isinstance(it, kind) and all(getattr(it, k) == v for k, v in fields.items())]

    def expect(self, kind, **fields):
        return self.until(lambda: self.events(kind, **fields))[-1]

    def offer(self):
        return self.until(lambda: self.offers).pop()

    def start(self, command="sleep 1000", offer=None):
        offer = offer or self.offer()
        info = task("test", command, Resources(offer).take(cpus=0.1, mem=32))
        self.launch(offer, [info], refuse_seconds=0)
        return info.task_id.value

    def run(self):
        task_id = self.start()
        self.expect(Update, task_id=task_id, state="TASK_RUNNING")
        return task_id


class SessionTest(ClusterTest):
    def test_the_tutorial_retries_a_failure_and_tears_down(self):
        self.start_cluster()
        command = f"if mkdir {self.dir}/failed; then exit 1; fi; echo >>{self.dir}/ran"
        example = self.start("example", [sys.executable, EXAMPLE, self.addresses, "3", command])
        self.assertEqual(example.wait(TIMEOUT), 0)
        self.assertEqual((self.dir / "ran").read_text(), "\n" * 3)
        self.assertEqual(self.log("example", r"retrying after (\w+)"), ["TASK_FAILED"])
        wait_for("the teardown", lambda: self.state()["completed_frameworks"])

    def test_a_launch_and_a_kill_that_a_frozen_leader_swallows(self):
        self.start_cluster(masters=3)
        # One address is enough, since the leader names the others.
        session = Framework(self, masters=list(self.masters)[:1])
        kept, killed, offer = session.run(), session.run(), session.offer()
        frozen = session.subscription.master
        self.masters.pop(frozen).send_signal(signal.SIGSTOP)
        lost = session.start(offer=offer)
        session.kill(killed)
        session.expect(Update, task_id=lost, state="TASK_LOST")
        session.expect(Update, task_id=killed, state="TASK_KILLED")
        self.assertNotEqual(session.subscription.master, frozen)
        # Keepalive pings found it, not the much longer heartbeat timeout.
        self.assertNotIn("heartbeats", str(session.seen))
        session.expect(Update, task_id=session.start(["sh", "-c", 'test "$0" = "a b"', "a b"]), state="TASK_FINISHED")
        self.assertEqual(len(session.events(Update, terminal=True)), 3)
        wait_for("the remaining task", lambda: self.tasks().get(kept) == "TASK_RUNNING")

    def test_a_rejected_call_kills_no_task(self):
        self.start_cluster()
        session = Framework(self)
        running = session.run()
        session.send(BAD_CALL)
        self.assertIn("decline", session.expect(Rejected).reason)
        # The first launch may use an offer that an older master voided with the stream.
        session.expect(Update, task_id=session.start("true"), terminal=True)
        session.expect(Update, task_id=session.start("true"), state="TASK_FINISHED")
        wait_for("the first task", lambda: self.tasks().get(running) == "TASK_RUNNING")

    def test_teardown_by_an_operator(self):
        self.start_masters()
        session = Framework(self)
        framework_id = session.expect(Subscribed).framework_id
        self.tear_down(framework_id)
        self.assertRaisesRegex(FrameworkRemoved, framework_id, session.until, lambda: False)
        self.assertRaises(FrameworkRemoved, session.revive)
        self.assertRaises(FrameworkRemoved, Framework(self, framework("test", id=framework_id)).expect, Subscribed)

    def test_a_second_instance_takes_over_tasks_and_unacknowledged_updates(self):
        self.start_cluster()
        first = Framework(self, auto_acknowledge=False)
        running, done = first.start(), first.start("true")
        for task_id, state in [(running, "TASK_RUNNING"), (done, "TASK_FINISHED")]:

            def acknowledge_until_state(task_id=task_id, state=state):
                for update in first.events(Update, terminal=False):
                    first.acknowledge(update)
                return first.events(Update, task_id=task_id, state=state)

            first.until(acknowledge_until_state)

        second = Framework(self, framework("test", id=first.subscription.framework_id), auto_acknowledge=False)
        self.assertRaises(FailedOver, first.until, lambda: False)
        second.reconcile({"never-launched": None})
        second.expect(Update, task_id="never-launched", state="TASK_LOST")
        second.expect(Update, task_id=running, state="TASK_RUNNING")
        finished = second.expect(Update, task_id=done, state="TASK_FINISHED")
        self.assertEqual(self.tasks("completed_tasks"), {})
        second.acknowledge(finished)
        wait_for("the acknowledgement", lambda: self.tasks("completed_tasks") == {done: "TASK_FINISHED"})

    def test_an_update_whose_handler_fails_is_not_acknowledged(self):
        self.start_cluster()
        with self.assertRaises(ZeroDivisionError), Framework(self) as first:
            task_id = first.start("true")
            first.expect(Update, state="TASK_FINISHED")
            raise ZeroDivisionError
        with Framework(self, framework("test", id=first.subscription.framework_id)) as second:
            second.expect(Update, task_id=task_id, state="TASK_FINISHED")
            wait_for("the acknowledgement", lambda: second.receive(0) is None and self.tasks("completed_tasks"))

    def test_close_delivers_queued_calls_and_leaves_tasks_running(self):
        self.start_cluster()
        with Framework(self) as session:
            offer = session.offer()
            for _ in range(1100):
                session.send(Call(type=Call.REQUEST, request=Call.Request()))
            task_id = session.start(offer=offer)
        self.assertRaises(SessionClosed, session.revive)
        self.assertEqual(list(session), [])
        wait_for("the task", lambda: self.tasks() == {task_id: "TASK_RUNNING"})

    def test_an_invalid_framework_is_refused(self):
        self.start_masters()
        session = Framework(self, framework("test", roles=["a//b"]))
        self.assertRaisesRegex(SubscriptionRefused, "a//b", session.expect, Subscribed)

    def certificate(self, name, issuer=None):
        """Writes NAME.pem and NAME.key. Without an issuer, it is a CA."""
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        command += ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
        if issuer:
            command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key", "-addext", "subjectAltName=IP:127.0.0.1"]
            command += ["-addext", "basicConstraints=critical,CA:FALSE"]
        else:
            command += ["-addext", "keyUsage=critical,keyCertSign"]
        subprocess.run(command, cwd=self.dir, check=True, capture_output=True)
        return self.dir / f"{name}.pem", self.dir / f"{name}.key"

    def test_tls_with_passwords_and_client_certificates(self):
        ca, _ = self.certificate("ca")
        cert, key = self.certificate("master", "ca")
        accounts, ops = self.write("accounts", "ops secret\nalice pä:ss\n"), self.write("ops", "ops secret\n")
        self.tls = ssl.create_default_context(cafile=ca)
        flags = [f"--tls_ca_file={ca}", f"--tls_cert_file={cert}", f"--tls_key_file={key}"]
        self.start_masters(flags=[*flags, f"--credentials={accounts}", "--tls_client_certs=optional"])
        self.start_agent([*flags, f"--credential={ops}", f"--http_credentials={ops}"])

        for credentials in [None, Credentials("ops", "wrong")]:
            session = Framework(self, tls=Tls(ca), credentials=credentials)
            self.assertRaisesRegex(SubscriptionRefused, "check the session's credentials", session.expect, Subscribed)
        with Framework(self, tls=Tls(ca), credentials=Credentials("ops", "secret")) as session:
            session.expect(Update, task_id=session.start("true"), state="TASK_FINISHED")
            session.teardown(TIMEOUT)
        Framework(self, tls=Tls(ca), credentials=Credentials("alice", "pä:ss")).expect(Subscribed)
        Framework(self, tls=Tls(ca, *self.certificate("bob", "ca"))).expect(Subscribed)
        wait_for("both", lambda: {it["principal"] for it in self.state()["frameworks"]} == {"alice", "bob"})

        # A master that is not trusted is retried, and the CA file is read again.
        trusted, _ = self.certificate("other")
        with self.assertLogs("tepui_scheduler") as logs:
            session = Framework(self, tls=Tls(trusted), credentials=Credentials("ops", "secret"))
            wait_for("the warning", lambda: "CERTIFICATE_VERIFY_FAILED" in str(logs.output))
        self.write(trusted.name, ca.read_text())
        session.expect(Subscribed)

        self.assertRaisesRegex(ValueError, "ca_file: expected a certificate", Tls, key)
        self.assertRaisesRegex(ValueError, "together", Tls, ca, cert)
        self.assertRaises(FileNotFoundError, Tls, self.dir / "missing")
        self.assertNotIn("hunter2", repr(Credentials("ops", "hunter2")))
