//! What operators do from these pages, each with the question before it and its command of the command line.

import { signal } from '@preact/signals';
import { call } from '../kit/address';
import { order } from '../kit/api';
import type { Question } from '../kit/dialog';
import { count } from '../kit/format';
import { hostName } from '../kit/hosts';
import { DrainPlan } from './drain-plan';
import type { Agent, Framework, Task } from './rows';

/** A call of the operator API. */
function operate(type: string, body: object): Promise<Response> {
  return order(call('api/v1'), { type, [type.toLowerCase()]: body });
}

const ended = (tasks: number) => (tasks === 0 ? 'No tasks are running.' : tasks === 1 ? '1 task will be killed.' : `${count(tasks)} tasks will be killed.`);

const agentId = (agent: Agent) => ({ agent_id: { value: agent.id } });

export function drain(agent: Agent): Question {
  const isGraceful = signal(true);
  const minutes = signal('');
  const grace = signal('');
  const isLast = signal(false);
  function Choices() {
    return (
      <>
        <label class="check">
          <input type="radio" name="mode" checked={isGraceful.value} onChange={() => (isGraceful.value = true)} />
          Gracefully: move services and let job runs finish
        </label>
        <label class="check">
          <input type="radio" name="mode" checked={!isGraceful.value} onChange={() => (isGraceful.value = false)} />
          Immediately: kill all tasks now
        </label>
        <p>
          {isGraceful.value ? 'Tasks that remain at the deadline are killed.' : ended(agent.tasks)} The agent's resources will not be offered
          until it is reactivated.
        </p>
        <DrainPlan agent={agent} isGraceful={isGraceful.value} />
        {isGraceful.value && (
          <label class="field">
            <span>Deadline (minutes)</span>
            <input type="number" min="0" placeholder="Default: 10" value={minutes.value} onInput={(event) => (minutes.value = event.currentTarget.value)} />
          </label>
        )}
        <label class="field">
          <span>Maximum grace period (seconds)</span>
          <input
            type="number"
            min="0"
            placeholder="Default: each task's grace period"
            onInput={(event) => (grace.value = event.currentTarget.value)}
          />
        </label>
        <label class="check">
          <input type="checkbox" onChange={(event) => (isLast.value = event.currentTarget.checked)} />
          Mark the agent as gone after draining (permanent)
        </label>
      </>
    );
  }
  const migrate = () => isGraceful.value && `--migrate${minutes.value && ` --deadline ${minutes.value}m`}`;
  return {
    title: `Drain ${hostName(agent.host)}?`,
    verb: 'Drain',
    children: <Choices />,
    command: () =>
      ['tepui agent drain', agent.id, migrate(), grace.value && `--grace ${grace.value}s`, isLast.value && '--gone'].filter(Boolean).join(' '),
    act: () =>
      isGraceful.value
        ? order(call('tepui/v1/drain'), {
            agent_id: agent.id,
            ...(minutes.value && { deadline_seconds: Number(minutes.value) * 60 }),
            ...(grace.value && { max_grace_period_seconds: Number(grace.value) }),
            mark_gone: isLast.value,
          })
        : operate('DRAIN_AGENT', {
            ...agentId(agent),
            ...(grace.value && { max_grace_period: `${Number(grace.value)}s` }),
            mark_gone: isLast.value,
          }),
    done: `Draining ${hostName(agent.host)}.`,
  };
}

export function deactivate(agent: Agent): Question {
  return {
    title: `Deactivate ${hostName(agent.host)}?`,
    verb: 'Deactivate',
    isHarmless: true,
    children: <p>The agent's resources will no longer be offered. {agent.tasks > 0 && 'Running tasks are not affected.'}</p>,
    command: () => `tepui agent deactivate ${agent.id}`,
    act: () => operate('DEACTIVATE_AGENT', agentId(agent)),
    done: `Deactivated ${hostName(agent.host)}.`,
  };
}

export function reactivate(agent: Agent): Question {
  return {
    title: `Reactivate ${hostName(agent.host)}?`,
    verb: 'Reactivate',
    isHarmless: true,
    children: <p>{agent.drain_deadline !== undefined && 'This cancels the drain. '}The agent's resources will be offered to frameworks again.</p>,
    command: () => `tepui agent reactivate ${agent.id}`,
    act: () => operate('REACTIVATE_AGENT', agentId(agent)),
    done: `Reactivated ${hostName(agent.host)}.`,
  };
}

export function markGone(agent: Agent): Question {
  return {
    title: `Mark ${hostName(agent.host)} as gone?`,
    verb: 'Mark gone',
    typed: hostName(agent.host),
    children: (
      <p>
        Use this only for a host that is permanently out of service. Its tasks (currently {count(agent.tasks)}) and volume data are
        considered lost, and the agent cannot register again.
      </p>
    ),
    command: () => `tepui agent gone ${agent.id}`,
    act: () => operate('MARK_AGENT_GONE', agentId(agent)),
    done: `Marked ${hostName(agent.host)} as gone.`,
  };
}

export function kill(task: Task): Question {
  return {
    title: `Kill ${task.id}?`,
    verb: 'Kill',
    children: (
      <p>
        The task{task.host && ` on ${hostName(task.host)}`} will be killed. Its framework, {task.framework_name || task.framework}, is notified and may launch a replacement.
      </p>
    ),
    command: () => `tepui kill ${task.id}`,
    act: () => order(call('tepui/v1/kill'), { framework_id: task.framework, task_id: task.id }),
    done: `Killing ${task.id}.`,
  };
}

export function tearDown(framework: Framework): Question {
  const tasks = framework.running + framework.starting + framework.unreachable;
  return {
    title: `Tear down ${framework.name}?`,
    verb: 'Tear down',
    typed: framework.name || framework.id,
    children: <p>{ended(tasks)} The framework cannot subscribe again with the same ID.</p>,
    command: () => `tepui framework teardown ${framework.id}`,
    act: () => operate('TEARDOWN', { framework_id: { value: framework.id } }),
    done: `Removed framework ${framework.name}.`,
  };
}

export function handOver(master: { address: string }): Question {
  return {
    title: `Transfer leadership to ${master.address}?`,
    verb: 'Transfer',
    isHarmless: true,
    children: <p>Running tasks are not affected. Frameworks and agents reconnect to the new leader shortly.</p>,
    command: () => `tepui master transfer --to ${master.address}`,
    act: () => order(call('tepui/v1/masters/transfer'), { to: master.address }),
    done: `${master.address} is now the leader.`,
  };
}
