//! What a drain would do to an agent's tasks, shown before it starts.

import { call } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { counted } from '../kit/format';
import type { Agent } from './rows';

/** Tasks of one service, job or name that have the same outcome; see docs/reference/web-api.md. */
interface Workload {
  kind: 'service' | 'job' | 'task';
  name: string;
  framework: string;
  tasks: number;
  elsewhere: number;
  outcome: string;
  explanation: string;
}

/** The dialog lists this many workloads, of which those that cannot move come first. */
const MAX_LISTED = 8;

function Outcomes({ workloads }: { workloads: Workload[] }) {
  if (workloads.length === 0) return null;
  const mayMove = workloads.some((it) => it.outcome === 'moves');
  return (
    <>
      <ul aria-label="Affected tasks">
        {workloads.slice(0, MAX_LISTED).map((it) => (
          <li key={`${it.framework} ${it.name} ${it.outcome}`}>
            <code>{it.name}</code> ({counted(it.tasks, 'task')}): {it.explanation}
          </li>
        ))}
        {workloads.length > MAX_LISTED && <li>and {workloads.length - MAX_LISTED} more</li>}
      </ul>
      {mayMove && <p class="muted">Placement constraints can also keep a service from moving. The command below checks them.</p>}
    </>
  );
}

function Outages({ workloads }: { workloads: Workload[] }) {
  const names = new Set(workloads.filter((it) => it.kind === 'service' && it.elsewhere === 0).map((it) => it.name));
  if (names.size === 0) return null;
  return <p class="problem">These services run on no other agent and will go down: {[...names].join(', ')}</p>;
}

export function DrainPlan({ agent, isGraceful }: { agent: Agent; isGraceful: boolean }) {
  const answer = useAnswer<{ workloads: Workload[] }>(call('tepui/v1/drain/plan', { agent: agent.id }), 5);
  const problem = answer.problem.value;
  if (problem) return <p class="muted">Cannot tell which tasks are affected: {problem.message}</p>;
  const workloads = answer.value.value?.workloads ?? [];
  return isGraceful ? <Outcomes workloads={workloads} /> : <Outages workloads={workloads} />;
}
