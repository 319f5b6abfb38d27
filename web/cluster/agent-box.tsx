//! One agent of the map: a bar of its tasks, its claimed room and its free room.

import type { JSX } from 'preact';
import { to } from '../kit/address';
import { counted, duration, megabytes } from '../kit/format';
import { hostName } from '../kit/hosts';
import { State } from '../kit/small';
import type { Claim } from './claims';
import { AgentLink, FrameworkLink, nameOf, taskPage } from './links';
import type { Agent, Task } from './rows';

export type Resource = 'cpus' | 'mem';

interface Props {
  agent: Agent;
  tasks: Task[];
  claims: Claim[];
  resource: Resource;
  /** The class that gives a task its color. */
  colorOf(task: Task): string;
  frameworkNames: Map<string, string>;
}

const VERBS: Record<string, string> = { kept: 'kept', freed: 'freed', hold: 'held', gang: 'collected' };
/** Further claims of an agent are only counted. */
const MAX_LISTED_CLAIMS = 3;
/** Amounts are exact to a thousandth, so anything less is a rounding error. */
const EPSILON = 0.0005;
/** The share of the bar below which a task's name is not legible. */
const MIN_LABELED_SHARE = 0.1;

/** A segment has room for a few letters, which the services of a group would all spend on the group's name. */
const labelOf = (task: Task): string => task.service?.split('/').at(-1) ?? nameOf(task);

export function AgentBox({ agent, tasks, claims, resource, colorOf, frameworkNames }: Props): JSX.Element {
  const write = (amount: number): string => (resource === 'cpus' ? counted(amount, 'CPU') : megabytes(amount));
  const [total, used] = [agent[`${resource}_total`] ?? 0, agent[`${resource}_used`] ?? 0];
  const share = (amount: number): number => (total > 0 ? amount / total : 0);
  const width = (amount: number): { width: string } => ({ width: `${share(amount) * 100}%` });
  const unlisted = tasks.reduce((rest, it) => rest - (it[resource] ?? 0), used);
  const unused = Math.max(0, total - used);
  // A claim can be larger than the room that it has collected so far.
  const claimed = Math.min(
    unused,
    claims.reduce((sum, it) => sum + (it.resources[resource] ?? 0), 0),
  );
  return (
    <li class="panel" aria-label={hostName(agent.host)}>
      <p class="title">
        <AgentLink id={agent.id} host={agent.host} />
        {agent.state !== 'active' && <State of={agent.state} />}
        <span class="muted">
          {counted(agent.tasks, 'task')}, {write(unused - claimed)} free of {write(total)}
        </span>
      </p>
      {/* The agent's page lists the same tasks for keyboards and screen readers. */}
      <div class="segments" aria-hidden="true">
        {tasks.map((it) => (
          <a
            key={it.key}
            class={colorOf(it)}
            style={width(it[resource] ?? 0)}
            tabIndex={-1}
            href={to(taskPage(it.framework, it.id))}
            title={`${nameOf(it)}: ${write(it[resource] ?? 0)}, role ${it.role ?? '*'}, ${it.framework_name ?? it.framework}`}
          >
            {share(it[resource] ?? 0) >= MIN_LABELED_SHARE && labelOf(it)}
          </a>
        ))}
        {unlisted > EPSILON && <i class="unlisted" style={width(unlisted)} title={`Executors and other tasks: ${write(unlisted)}`} />}
        {claimed > EPSILON && <i class="claimed" style={width(claimed)} title={`Claimed: ${write(claimed)}`} />}
      </div>
      {claims.slice(0, MAX_LISTED_CLAIMS).map((it, at) => (
        <p key={at}>
          <i class="swatch claimed" /> {write(it.resources[resource] ?? 0)} {VERBS[it.kind] ?? 'claimed'} for {it.workload && `${it.workload} of `}
          <FrameworkLink id={it.framework_id} name={frameworkNames.get(it.framework_id)} /> in role {it.role}
          {it.expires_in_seconds !== undefined && <span class="muted">, up to {duration(it.expires_in_seconds)}</span>}
        </p>
      ))}
      {claims.length > MAX_LISTED_CLAIMS && <p class="muted">and {counted(claims.length - MAX_LISTED_CLAIMS, 'more claim')}</p>}
    </li>
  );
}
