//! The first page: what needs attention, how much is used, what happened last.

import { useMemo } from 'preact/hooks';
import { page } from '../../kit/load';
import { call, to } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { count, megabytes } from '../../kit/format';
import { useLive } from '../../kit/list';
import { Loading, Problem } from '../../kit/notice';
import { Ago, Bar, Clock, Shape, State } from '../../kit/small';
import { NoAgents } from '../empty';
import { AgentLink, EventLink } from '../links';
import type { Event } from '../rows';

const Chart = page(() => import('../../kit/chart'));

interface Sum {
  total: number;
  used: number;
  reserved: number;
  offered: number;
  measured?: number;
}

interface Concern {
  level: string;
  about: string;
  text: string;
  where: string;
  count: number;
  since?: number;
}

interface Overview {
  at: number;
  agents: Record<string, number>;
  frameworks: Record<string, number>;
  tasks: Record<string, number>;
  resources: Record<'cpus' | 'mem' | 'disk' | 'gpus', Sum>;
  attention: Concern[];
  /** Releases of Tepui that agents are, by how many. */
  versions: Record<string, number>;
}

function Attention({ of }: { of: Concern[] }) {
  return (
    <section class="block" aria-labelledby="attention">
      <h2 id="attention">Needs attention</h2>
      {of.length === 0 ? (
        <p class="calm">
          <Shape mark="running" /> No issues: all agents are reachable and no tasks are failing repeatedly.
        </p>
      ) : (
        <ul class="concerns">
          {of.map((it) => (
            <li key={it.text}>
              <Shape mark={it.level === 'error' ? 'failed' : 'changing'} />
              <a href={to([it.about], { where: it.where })}>{it.text}</a>
              {it.since && (
                <span class="muted">
                  for <Ago at={it.since} />
                </span>
              )}
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}

function Resource({ name, of, write }: { name: string; of: Sum; write: (value: number) => string }) {
  const free = Math.max(0, of.total - of.used - of.offered);
  const part = of.total > 0 ? Math.round((of.used / of.total) * 100) : 0;
  return (
    <div class="resource">
      <h3>{name}</h3>
      <p class="large">
        {part}%<span class="muted"> of {write(of.total)} allocated</span>
      </p>
      <Bar {...of} />
      <dl>
        {(
          [
            ['Allocated', of.used, 'used'],
            ['Offered', of.offered, 'offered'],
            ['Reserved', of.reserved, 'reserved'],
            ['Free', free, ''],
            ['Host usage', of.measured, 'measured'],
          ] as const
        ).map(([title, value, kind]) => value !== undefined && (
          <div key={title}>
            <dt title={kind === 'measured' ? 'Actual usage on the hosts, including processes outside Tepui' : undefined}>
              <i class={kind} /> {title}
            </dt>
            <dd>{write(value)}</dd>
          </div>
        ))}
      </dl>
    </div>
  );
}

/** How many there are; what is over is only remembered. */
const standing = (states: Record<string, number>) =>
  Object.entries(states).reduce((sum, [state, number]) => sum + (['completed', 'gone'].includes(state) ? 0 : number), 0);

function States({ about, title, of }: { about: string; title: string; of: Record<string, number> }) {
  const all = Object.entries(of).sort(([, one], [, other]) => other - one);
  return (
    <div class="states">
      <h3>
        <a href={to([about])}>
          {count(standing(of))} {title}
          {standing(of) !== 1 && 's'}
        </a>
      </h3>
      <ul>
        {all.map(([state, number]) => (
          <li key={state}>
            <a href={to([about], { where: `state=${state}` })}>
              <State of={state} /> {count(number)}
            </a>
          </li>
        ))}
      </ul>
    </div>
  );
}

/** While a cluster is upgraded, or when an agent was forgotten. */
function Versions({ of }: { of: Record<string, number> }) {
  const all = Object.entries(of);
  if (all.length < 2) return null;
  return (
    <p>
      Agents are running {all.length} Tepui versions:{' '}
      {all.map(([version, number], at) => (
        <span key={version}>
          {at > 0 && ', '}
          <a href={to(['agents'], { where: `version=${version}`, columns: 'state,host,version' })}>
            {version} on {count(number)}
          </a>
        </span>
      ))}
    </p>
  );
}

function Latest() {
  const events = useAnswer<{ rows: Event[] }>(call('tepui/v1/history', { limit: 8 }), 10);
  const rows = events.value.value?.rows;
  if (!rows) return null;
  return (
    <section class="block" aria-labelledby="latest">
      <div class="title">
        <h2 id="latest">Recent events</h2>
        <a href={to(['events'])}>All events</a>
      </div>
      {rows.length === 0 && <p class="muted">No events yet.</p>}
      <ul class="events">
        {rows.map((it) => (
          <li key={it.key}>
            <span class="muted">
              <Clock at={it.at} />
            </span>
            <Shape mark={it.level === 'error' ? 'failed' : it.level === 'warning' ? 'changing' : 'ended'} />
            <EventLink of={it} />
            {it.task && (
              <span class="muted">
                <AgentLink id={it.agent} host={it.host} />
              </span>
            )}
          </li>
        ))}
      </ul>
    </section>
  );
}

interface Series {
  from: number;
  step: number;
  series: Record<string, (number | null)[]>;
}

/** Tasks of some minutes on the average, as people count them. */
const whole = (value: number) => count(Math.round(value));

/** What is drawn: title, how amounts are written, each figure with its colour, and the unit. */
const CHARTS: [string, (value: number) => string, [string, string, string][], ('whole' | 'megabytes')?][] = [
  ['CPUs', count, [['cpus_used', 'allocated', '--running'], ['cpus_total', 'total', '--ended']]],
  ['Memory', megabytes, [['mem_used', 'allocated', '--running'], ['mem_total', 'total', '--ended']], 'megabytes'],
  ['Tasks', whole, [['tasks_running', 'running', '--running'], ['tasks_failed', 'failures per minute', '--failed']], 'whole'],
];

/** The same figures at this moment, as far as the rest of the page has them: points are averages of minutes. */
const present = ({ resources: { cpus, mem }, tasks }: Overview): Record<string, number> => ({
  cpus_used: cpus.used,
  cpus_total: cpus.total,
  mem_used: mem.used,
  mem_total: mem.total,
  tasks_running: tasks.running ?? 0,
});

const NAMES = CHARTS.flatMap(([, , figures]) => figures.map(([name]) => name));

const lengthOf = (series: Series) => Math.max(0, ...Object.values(series.series).map((it) => it.length));

/** The charts of which something is known. */
function drawn(day: Series) {
  const length = lengthOf(day);
  // One point is no line.
  if (length < 2) return [];
  const times = Array.from({ length }, (_, at) => day.from + at * day.step);
  const charts = CHARTS.map(([title, write, all, unit]) => {
    const known = all.filter(([name]) => day.series[name]);
    const figures = known.map(([name, word, colour]) => ({ name: word, colour, values: day.series[name]! }));
    return { title, write, unit, times, figures, names: known.map(([name]) => name) };
  });
  return charts.filter((it) => it.figures.length > 0);
}

function Day({ now }: { now: Overview | undefined }) {
  const ask = (step: number) => call('tepui/v1/series', { step, columns: NAMES.join() });
  const rough = useAnswer<Series>(ask(300), 60).value.value;
  // A cluster that is some hours old has few points yet: each minute of it is one.
  const isYoung = rough !== undefined && lengthOf(rough) < 24;
  const young = useAnswer<Series>(isYoung ? ask(60) : undefined, 60).value.value;
  const day = isYoung ? young : rough;
  // Drawn anew when there are new points, not whenever the rest of the page changes.
  const charts = useMemo(() => (day ? drawn(day) : []), [day]);
  if (charts.length === 0) return null;
  const newest = now ? present(now) : {};
  return (
    <section class="block" aria-labelledby="day">
      <h2 id="day">{isYoung ? 'Since master start' : 'Last 24 hours'}</h2>
      <div class="charts">
        {charts.map((it) => (
          <Chart key={it.title} {...it} newest={it.names.map((name) => newest[name])} />
        ))}
      </div>
    </section>
  );
}

export default function Page() {
  const { value, problem } = useLive<Overview>('tepui/v1/overview');
  const now = value.value;
  return (
    <div class="page overview">
      <h1 class="unseen">Overview</h1>
      {!now && problem.value && <Problem of={problem.value} />}
      {!now && !problem.value && <Loading />}
      {now && (
        <>
          {standing(now.agents) === 0 && <NoAgents />}
          {(standing(now.agents) > 0 || now.attention.length > 0) && <Attention of={now.attention} />}
          <section class="block" aria-labelledby="resources">
            <h2 id="resources">Resources</h2>
            <div class="resources">
              <Resource name="CPUs" of={now.resources.cpus} write={count} />
              <Resource name="Memory" of={now.resources.mem} write={megabytes} />
              <Resource name="Disk" of={now.resources.disk} write={megabytes} />
              {now.resources.gpus.total > 0 && <Resource name="GPUs" of={now.resources.gpus} write={count} />}
            </div>
          </section>
          <section class="block" aria-labelledby="running">
            <h2 id="running">Cluster status</h2>
            <div class="resources">
              <States about="agents" title="agent" of={now.agents} />
              <States about="tasks" title="task" of={now.tasks} />
              <States about="frameworks" title="framework" of={now.frameworks} />
            </div>
            <Versions of={now.versions} />
          </section>
        </>
      )}
      <Day now={now} />
      <Latest />
    </div>
  );
}
