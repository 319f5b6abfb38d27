"""The masters' gRPC API, through stock clients and the stubs that the manual's protoc command generates."""

import grpc
import tepui_scheduler
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from local_cluster import TIMEOUT, ClusterTest, wait_for
from stock_client import Connection
from test_session import BAD_CALL, Framework

SCHEDULER = "tepui.scheduler.v1.Scheduler"
REPORT = [("tepui-rejected-calls", "report")]


class GrpcApiTest(ClusterTest):
    def connect(self, **options):
        return Connection(self, next(iter(self.masters)), **options)

    def channel(self, address):
        channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
        self.addCleanup(channel.close)
        return channel

    def test_reflection(self):
        self.start_masters()
        database = ProtoReflectionDescriptorDatabase(self.channel(self.addresses))
        self.assertIn(SCHEDULER, database.get_services())
        connect = DescriptorPool(database).FindServiceByName(SCHEDULER).methods_by_name["Connect"]
        self.assertEqual(connect.input_type.full_name, "mesos.v1.scheduler.Call")

    def test_health_and_redirects_name_the_leader(self):
        self.start_masters(3)
        stubs = {it: HealthStub(self.channel(it)) for it in self.masters}

        def serving(service):
            request = HealthCheckRequest(service=service)
            check = {it: stubs[it].Check(request, timeout=TIMEOUT, wait_for_ready=True) for it in self.masters}
            return [it for it, response in check.items() if response.status == HealthCheckResponse.SERVING]

        self.assertEqual(serving(""), list(self.masters))
        [leader] = wait_for("the leader", lambda: serving(SCHEDULER))
        follower = next(it for it in self.masters if it != leader)
        redirected = Connection(self, follower, metadata=[("tepui-wait", "30")])
        self.assertEqual(redirected.end()[0], "UNAVAILABLE")
        self.assertEqual(dict(redirected.events.trailing_metadata())["tepui-leader"], leader)
        self.masters.pop(leader).kill()
        self.assertEqual(len(wait_for("the next leader", lambda: serving(SCHEDULER))), 1)

    def test_a_deposed_leader_asks_for_a_resubscription(self):
        self.start_masters(3)
        leader = Framework(self).expect(tepui_scheduler.Subscribed).master
        connection = Connection(self, leader).subscribed()
        for follower in set(self.masters) - {leader}:
            self.masters.pop(follower).kill()
        self.assertEqual(connection.end(), ("UNAVAILABLE", "resubscribe"))

    def test_gzip(self):
        self.start_masters()
        # gRPC sends a message uncompressed unless that makes it smaller.
        connection = self.connect(name="a" * 1000, compression=grpc.Compression.Gzip).subscribed()
        connection.send("RECONCILE", reconcile={"tasks": [{"task_id": {"value": "t" * 200}}]})
        self.assertEqual(connection.expect("UPDATE").update.status.task_id.value, "t" * 200)

    def test_a_rejected_call_ends_the_stream_by_default(self):
        self.start_masters()
        connection = self.connect().subscribed()
        connection.send("DECLINE")
        self.assertEqual(connection.end(), ("INVALID_ARGUMENT", "rejected-call"))

    def test_rejected_calls_are_reported_on_request(self):
        self.start_masters()
        connection = self.connect(metadata=REPORT).subscribed()
        connection.send("REVIVE")
        connection.send("DECLINE")
        self.assertRegex(connection.expect("UNKNOWN").error.message, "^call 3 was rejected: .*decline")
        connection.send("REVIVE", framework_id={"value": "another"})
        self.assertRegex(connection.expect("UNKNOWN").error.message, "^call 4 was rejected: .*another")
        connection.send("TEARDOWN")
        self.assertEqual(connection.end(), ("OK", "framework-removed"))
        self.assertEqual(self.connect(metadata=[("tepui-rejected-calls", "maybe")]).end()[0], "INVALID_ARGUMENT")

    def test_the_package_keeps_its_subscription_through_a_rejected_call(self):
        self.start_masters()
        session = Framework(self)
        session.send(BAD_CALL)
        self.assertEqual(session.expect(tepui_scheduler.Rejected).call.type, BAD_CALL.type)

    def test_close_reasons_of_a_failover_and_a_teardown(self):
        self.start_masters()
        first = self.connect().subscribed()
        second = self.connect(id=first.id).subscribed()
        self.assertEqual(first.expect("ERROR").error.message, "Framework failed over")
        self.assertEqual(first.end(), ("ABORTED", "failed-over"))
        self.tear_down(first.id.value)
        self.assertEqual(second.end(), ("OK", "framework-removed"))
        self.assertEqual(self.connect(id=first.id).end(), ("INVALID_ARGUMENT", "framework-removed"))

    def test_close_reason_of_a_refused_subscription(self):
        self.start_masters(flags=["--roles=web"])
        self.assertEqual(self.connect(role="batch").end(), ("INVALID_ARGUMENT", "subscription-refused"))
