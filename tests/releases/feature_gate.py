"""Checks the feature gate of both schedulers, with one process that has a new feature and one that lacks it.

Usage: feature_gate.py BINARIES [OLD_BINARIES]

The new process has a synthetic feature. The other runs OLD_BINARIES, or else BINARIES without that feature.
"""

import base64
import json
import signal
import sys
from pathlib import Path
from typing import Any

from cluster import CheckError, Cluster, Server, StatusError, authorization, has_schedulers, require
from workload import DISTANT_SCHEDULE

FEATURE = "synthetic-feature"


class GateCheck:
    def __init__(self, cluster: Cluster, scheduler: str) -> None:
        self.cluster, self.scheduler = cluster, scheduler
        self.old, self.new = cluster.add_scheduler(scheduler), cluster.add_scheduler(scheduler)
        self.new.variables = {"TEPUI_TEST": "1", "TEPUI_TEST_FEATURE": "1"}

    def definitions(self, server: Server) -> str:
        """Waits until `server` has a leader."""
        return json.dumps(
            self.cluster.get(server, "/v2/apps" if self.scheduler == "marathon" else "/v1/scheduler/jobs")
        )

    def define(self, server: Server, name: str) -> None:
        if self.scheduler == "marathon":
            self.cluster.request(server, "POST", "/v2/apps", {"id": name, "cmd": name, "instances": 0})
        else:
            job = {"name": name, "command": name, "schedule": DISTANT_SCHEDULE}
            self.cluster.request(server, "POST", "/v1/scheduler/iso8601", job)

    def refusal(self) -> str:
        """Uses the feature. Returns the error, if there is one."""
        try:
            self.define(self.new, FEATURE)
        except StatusError as error:
            return str(error)
        return ""

    def state_call(self, call: str, prefix: str, principal: str = "framework") -> Any:
        path, body = f"/tepui/v1/state/{call}", {"prefix": f"{self.scheduler}/{prefix}"}
        return json.loads(self.cluster.request(self.cluster.leader(), "POST", path, body, authorization(principal)))

    def format_version(self) -> int:
        return int(base64.b64decode(self.state_call("list", "format")["variables"][0]["value"]))

    def wait_for_log(self, server: Server, *texts: str) -> None:
        def is_logged() -> bool:
            return any(text in server.current_log() for text in texts)

        self.cluster.wait_for(f"{server.name} to log one of {texts}", is_logged)

    def run(self, binaries: Path, old_binaries: Path) -> None:
        old, new = self.old, self.new
        new.start(binaries)
        self.definitions(new)

        # An older standby blocks the feature, and nothing else.
        old.start(old_binaries)
        self.wait_for_log(new, "upgrade or stop")
        require(not self.state_call("watchers", "leader", "operator")["watchers"], "another account sees the watchers")
        leader = self.state_call("list", "leader")["variables"]
        error = self.refusal()
        require(": 400 " in error and f"{FEATURE} cannot be used yet" in error, f"expected a refusal, got {error!r}")
        self.define(new, "plain-definition")
        require(self.state_call("list", "leader")["variables"] == leader, "the refusal ended the leader's term")
        require(self.format_version() == 1, "the format was raised although no feature is in use")

        # So the older release can still take over.
        new.stop()
        stored = self.definitions(old)
        require("plain-definition" in stored and FEATURE not in stored, f"after the downgrade: {stored}")
        self.define(old, "after-downgrade")

        # After a change of master, the feature is accepted once its list of watchers is complete.
        old.stop()
        [master] = self.cluster.masters
        master.stop()
        master.start(binaries)
        new.start(binaries)
        self.cluster.wait_for("the feature to be accepted", lambda: not self.refusal())
        require(self.state_call("watchers", "leader")["complete"], "accepted before standbys could reconnect")
        require(self.format_version() > 1, "the first use did not raise the format")

        # Now it does not lead, even if it is alone. Release 343276d names the record that it does not know.
        new.stop(signal.SIGKILL)
        records = self.state_call("list", "rows/")["variables"]
        old.start(old_binaries)
        self.wait_for_log(old, "unsupported format", "~format")
        require(self.state_call("list", "rows/")["variables"] == records, "the older release changed the records")

        # Nor does it block the feature.
        new.start(binaries)
        require(FEATURE in self.definitions(new), "the definition with the feature is lost")
        self.define(new, f"{FEATURE}-again")


def main(binaries: Path, old_binaries: Path) -> None:
    if not has_schedulers(old_binaries):
        print("==> not checking the feature gate: the old release has no schedulers")
        return
    for scheduler in ("marathon", "chronos"):
        with Cluster() as cluster:
            [master] = cluster.add_masters(1)
            master.start(binaries)
            GateCheck(cluster, scheduler).run(binaries, old_binaries)
        print(f"==> the feature gate of {scheduler} passed")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    try:
        main(Path(sys.argv[1]).resolve(), Path(sys.argv[-1]).resolve())
    except CheckError as failure:
        sys.exit(f"feature gate: {failure}")
