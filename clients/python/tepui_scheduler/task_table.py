"""The tasks of a session: which ones to reconcile, and which updates are repeats. It does no I/O."""

from collections import OrderedDict
from dataclasses import dataclass

from .events import Update
from .proto import mesos_pb2 as mesos
from .proto.scheduler_pb2 import Call

# An update repeats only until its acknowledgement arrives, so few of these are ever needed.
MAX_ENDED_TASKS = 100_000
# The master always accepts this many tasks for reconciliation.
MAX_TASKS_PER_RECONCILE = 10_000


@dataclass(slots=True)
class _ActiveTask:
    agent_id: str
    has_update: bool = False
    kill: Call | None = None


@dataclass(slots=True)
class _EndedTask:
    # The master had lost sight of the task, which may still run.
    is_lost: bool
    is_acknowledged: bool = False
    # The acknowledgement of a repeat, which waits until the framework has acknowledged the original.
    deferred: Call | None = None


class TaskTable:
    def __init__(self) -> None:
        self._active: dict[str, _ActiveTask] = {}
        self._ended: OrderedDict[str, _EndedTask] = OrderedDict()
        # The active tasks that await a reply to reconciliation.
        self.in_doubt: set[str] = set()

    def record_call(self, call: Call) -> None:
        """Tracks the tasks that a call of the framework names. Raises ValueError if it launches an active one."""
        if call.type == Call.ACCEPT:
            operations = call.accept.operations
            tasks = [task for it in operations for task in [*it.launch.task_infos, *it.launch_group.task_group.tasks]]
            launched: dict[str, _ActiveTask] = {}
            for task in tasks:
                task_id = task.task_id.value
                if task_id in self._active or task_id in launched:
                    raise ValueError(f"task_id: {task_id!r} is in use; give each launch its own ID")
                launched[task_id] = _ActiveTask(task.agent_id.value)
            self._active.update(launched)
            for task_id in launched:
                self._ended.pop(task_id, None)
        elif call.type == Call.KILL and call.HasField("kill"):
            if active := self._track(call.kill.task_id.value, call.kill.agent_id.value):
                active.kill = call
        elif call.type == Call.RECONCILE:
            for it in call.reconcile.tasks:
                if self._track(it.task_id.value, it.agent_id.value):
                    self.in_doubt.add(it.task_id.value)

    def _track(self, task_id: str, agent_id: str) -> _ActiveTask | None:
        return None if task_id in self._ended else self._active.setdefault(task_id, _ActiveTask(agent_id))

    def record_update(self, update: Update) -> tuple[bool, list[Call]]:
        """Returns whether to deliver the update, and the calls that answer it."""
        task_id, status = update.task_id, update.status
        self.in_doubt.discard(task_id)
        if ended := self._ended.get(task_id):
            calls = _acknowledgement(status)
            if calls and not ended.is_acknowledged:
                ended.deferred = calls.pop()
            if ended.is_lost and not update.terminal:
                # The framework was told that the task has ended, so nothing else would stop it. The KILL goes
                # before the acknowledgement, so that the update is repeated if the KILL is lost.
                calls.insert(0, Call(type=Call.KILL, kill=Call.Kill(task_id=status.task_id)))
            return False, calls
        if update.terminal:
            self._active.pop(task_id, None)
            self._ended[task_id] = _EndedTask(is_lost=status.state in (mesos.TASK_LOST, mesos.TASK_UNKNOWN))
            if len(self._ended) > MAX_ENDED_TASKS:
                self._ended.popitem(last=False)
        else:
            active = self._active.setdefault(task_id, _ActiveTask(""))
            active.agent_id, active.has_update = status.agent_id.value or active.agent_id, True
            # The master drops the KILL of an unreachable task.
            if active.kill and status.reason == mesos.TaskStatus.REASON_AGENT_REREGISTERED:
                return True, [active.kill]
        return True, []

    def acknowledge(self, update: Update) -> list[Call]:
        """Returns the calls that acknowledge a delivered update and its repeats."""
        calls = _acknowledgement(update.status)
        if update.terminal and (ended := self._ended.get(update.task_id)):
            if ended.deferred and ended.deferred not in calls:
                calls.append(ended.deferred)
            ended.is_acknowledged, ended.deferred = True, None
        return calls

    def doubt_all(self) -> None:
        self.in_doubt = set(self._active)

    def doubt_launches(self) -> None:
        """Marks the tasks that the master may never have heard of."""
        self.in_doubt.update(task_id for task_id, it in self._active.items() if not it.has_update)

    def reconcile_calls(self) -> list[Call]:
        calls: list[Call] = []
        for index, task_id in enumerate(sorted(self.in_doubt)):
            if index % MAX_TASKS_PER_RECONCILE == 0:
                calls.append(Call(type=Call.RECONCILE))
            task = calls[-1].reconcile.tasks.add(task_id=mesos.TaskID(value=task_id))
            # With the agent, the reply does not wait for all other agents to find the new leader.
            if agent_id := self._active[task_id].agent_id:
                task.agent_id.value = agent_id
        return calls

    def kill_calls(self) -> list[Call]:
        """Returns the KILL calls whose tasks have not ended yet."""
        return [it.kill for it in self._active.values() if it.kill]


def _acknowledgement(status: mesos.TaskStatus) -> list[Call]:
    """Updates that the master generates have no UUID, and need no acknowledgement."""
    if not status.uuid:
        return []
    body = Call.Acknowledge(agent_id=status.agent_id, task_id=status.task_id, uuid=status.uuid)
    return [Call(type=Call.ACKNOWLEDGE, acknowledge=body)]
