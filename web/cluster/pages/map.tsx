//! Agents as bars of their tasks, a page at a time, so that packing and claims can be seen.

import type { JSX } from 'preact';
import { useMemo, useRef } from 'preact/hooks';
import { call, usePlace } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Filter } from '../../kit/browse';
import { count } from '../../kit/format';
import { quoted } from '../../kit/known';
import { useList } from '../../kit/list';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { AgentBox, type Resource } from '../agent-box';
import { useClaims, type Claim } from '../claims';
import { NoAgents } from '../empty';
import '../map.css';
import type { Agent, Framework, Task } from '../rows';

const PAGE_SIZE = 36;
/** The most that a list returns. The smallest tasks beyond that are drawn as one segment per agent. */
const MAX_TASKS = 1000;
/** The number of `--series` tokens. */
const COLORS = 6;

/** The first `PAGE_SIZE` distinct IDs as a filter's values. They are sorted, so that a new order needs no new request. */
const anyOf = (ids: string[]): string => [...new Set(ids)].sort().slice(0, PAGE_SIZE).map(quoted).join(',') || quoted('-');

function groupBy<T>(all: T[], keyOf: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const it of all) {
    const group = groups.get(keyOf(it));
    if (group) group.push(it);
    else groups.set(keyOf(it), [it]);
  }
  return groups;
}

/** Buttons that set a parameter of the URL. The first is the default. */
function Switch({ name, label, options }: { name: string; label: string; options: [value: string, title: string][] }): JSX.Element {
  const { query, change } = usePlace();
  const chosen = options.find(([value]) => value === query[name]) ?? options[0];
  return (
    <span class="quick" role="group" aria-label={label}>
      {options.map((it, at) => (
        <button key={it[0]} type="button" aria-pressed={it === chosen} onClick={() => change({ [name]: at > 0 && it[0], ...(name !== 'color' && { page: undefined }) })}>
          {it[1]}
        </button>
      ))}
    </span>
  );
}

function Boxes({ agents, claims, resource, isByRole }: { agents: Agent[]; claims: Claim[]; resource: Resource; isByRole: boolean }): JSX.Element {
  const list = useList<Task>('list/tasks', {
    where: `over=false state!=unreachable agent=${anyOf(agents.map((it) => it.id))}`,
    sort: `-${resource}`,
    limit: MAX_TASKS,
    columns: 'id,name,service,job,framework,framework_name,agent,role,cpus,mem',
  });
  const claimsByAgent = groupBy(claims, (it) => it.agent_id);
  const claimants = agents.flatMap((it) => claimsByAgent.get(it.id) ?? []).map((it) => it.framework_id);
  const frameworks = useAnswer<{ rows: Framework[] }>(claimants.length > 0 ? call('tepui/v1/list/frameworks', { where: `id=${anyOf(claimants)}`, columns: 'id,name' }) : undefined);
  const frameworkNames = new Map(frameworks.value.value?.rows.map((it) => [it.id, it.name]));
  const groupOf = (task: Task): string => (isByRole ? (task.role ?? '*') : task.framework_name || task.framework);
  const tasks = [...(list.rows.value ?? [])].sort((one, other) => groupOf(one).localeCompare(groupOf(other)));
  const tasksByAgent = groupBy(tasks, (it) => it.agent);
  // A group keeps its color while others come and go.
  const colors = useMemo(() => new Map<string, string>(), [isByRole]);
  const groups = [...new Set(tasks.map(groupOf))];
  for (const it of groups) if (!colors.has(it)) colors.set(it, `series-${colors.size % COLORS}`);
  const legend = [...groups.map((it) => [colors.get(it), it]), ['unlisted', 'executors and other tasks'], ['claimed', 'claimed'], ['free', 'free']];
  return (
    <>
      {list.problem.value && <Problem of={list.problem.value} />}
      <ul class="legend" aria-label="Legend">
        {legend.map(([color, name]) => (
          <li key={`${color} ${name}`}>
            <i class={`swatch ${color}`} /> {name}
          </li>
        ))}
      </ul>
      <ul class="boxes" aria-label="Agents">
        {agents.map((it) => (
          <AgentBox
            key={it.key}
            agent={it}
            tasks={tasksByAgent.get(it.id) ?? []}
            claims={claimsByAgent.get(it.id) ?? []}
            resource={resource}
            colorOf={(task) => colors.get(groupOf(task)) ?? ''}
            frameworkNames={frameworkNames}
          />
        ))}
      </ul>
    </>
  );
}

export default function Page(): JSX.Element {
  const { query, change } = usePlace();
  const resource: Resource = query.size === 'mem' ? 'mem' : 'cpus';
  const [where, isClaimedOnly] = [query.where ?? '', query.show === 'claimed'];
  const page = Math.max(1, Math.floor(Number(query.page)) || 1);
  const offset = (page - 1) * PAGE_SIZE;
  const claims = useClaims();
  const conditions = ['state!=gone', isClaimedOnly && `id=${anyOf(claims.map((it) => it.agent_id))}`, where];
  const parameters = { where: conditions.filter(Boolean).join(' '), sort: `-${resource}_used,host`, limit: PAGE_SIZE, columns: 'id,host,state,tasks,cpus_total,cpus_used,mem_total,mem_used' };
  const list = useList<Agent>('list/agents', parameters, offset);
  const area = useRef<HTMLDivElement>(null);
  list.isRead = () => Boolean(area.current?.matches(':hover, :focus-within'));
  const [agents, matched] = [list.rows.value, list.matched.value];
  const content = (): JSX.Element => {
    if (list.problem.value) return <Problem of={list.problem.value} />;
    if (!agents) return <Loading />;
    if (agents.length > 0) return <Boxes agents={agents} claims={claims} resource={resource} isByRole={query.color !== 'framework'} />;
    return where || isClaimedOnly || page > 1 ? <Notice title="No agents match" /> : <NoAgents />;
  };
  return (
    <div class="page agent-map">
      <Head title="Map" />
      <div class="tools">
        <Filter value={where} label="Filter agents" example="a7, attributes.rack=b" onChange={(next) => change({ where: next, page: undefined })} />
        <Switch name="size" label="Size by" options={[['cpus', 'CPUs'], ['mem', 'Memory']]} />
        <Switch name="color" label="Color by" options={[['role', 'By role'], ['framework', 'By framework']]} />
        <Switch name="show" label="Agents shown" options={[['all', 'All'], ['claimed', 'With claims']]} />
        <span class="space" />
        {offset < matched && (
          <span class="muted">
            {count(offset + 1)} to {count(Math.min(matched, offset + PAGE_SIZE))} of {count(matched)}, most allocated first
          </span>
        )}
        {(page > 1 || matched > PAGE_SIZE) && (
          <span class="quick">
            <button type="button" disabled={page === 1} onClick={() => change({ page: page > 2 && page - 1 }, true)}>
              Previous
            </button>
            <button type="button" disabled={offset + PAGE_SIZE >= matched} onClick={() => change({ page: page + 1 }, true)}>
              Next
            </button>
          </span>
        )}
      </div>
      <div class="block" ref={area} onMouseLeave={() => list.waiting.peek() > 0 && list.apply()}>
        {content()}
      </div>
    </div>
  );
}
