//! The first page: what needs attention, how much is used, what happened last.

import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import { page } from '../../kit/load';
import { call, to } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { count, megabytes, offset, percent } from '../../kit/format';
import { useLive } from '../../kit/list';
import { Loading, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { RangeButtons, useTimeRange } from '../../kit/range';
import { Bar, Clock, Shape } from '../../kit/small';
import { Alerts, mergeAlerts, type MasterAlert } from '../alerts';
import { NoAgents } from '../empty';
import { EventLink, eventMark } from '../links';
import type { Event } from '../rows';
import { useSummary } from '../schedulers';
import { countStates, CountTile, currentCounts, SummaryList } from '../summary';

const Chart = page(() => import('../../kit/chart'));

interface Sum {
  total: number;
  used: number;
  reserved: number;
  offered: number;
  /** The tasks' measured use. */
  actual?: number;
}

interface Overview {
  at: number;
  agents: Record<string, number>;
  frameworks: Record<string, number>;
  tasks: Record<string, number>;
  resources: Record<'cpus' | 'mem' | 'disk' | 'gpus', Sum>;
  attention: MasterAlert[];
  /** Releases of Tepui that agents are, by how many. */
  versions: Record<string, number>;
}

function Resource({ name, of, write }: { name: string; of: Sum; write: (value: number) => string }) {
  const rest = [['free', Math.max(0, of.total - of.used - of.offered)], ['offered', of.offered], ['reserved', of.reserved]] as const;
  const meter = (title: string, value: number | undefined, bar: JSX.Element) => (
    <div>
      <dt>{title}</dt>
      {value === undefined ? (
        <dd class="muted">not measured</dd>
      ) : (
        <dd>
          {bar} <span>{write(value)}</span> <strong>{percent(value, of.total)}</strong>
        </dd>
      )}
    </div>
  );
  return (
    <div class="panel resource" role="group" aria-label={name}>
      <div class="title">
        <h3>{name}</h3>
        <span class="muted">
          {write(of.total)} total{rest.map(([word, value]) => value > 0 && `, ${write(value)} ${word}`)}
        </span>
      </div>
      <dl>
        {meter('Allocated', of.used, <Bar {...of} />)}
        {meter('Actual', of.actual, <Bar kind="actual" used={of.actual ?? 0} total={of.total} />)}
      </dl>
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
  const events = useAnswer<{ rows: Event[] }>(call('tepui/v1/history', { limit: 8 }), 5);
  const rows = events.value.value?.rows;
  if (!rows) return null;
  return (
    <section class="panel" aria-labelledby="latest">
      <div class="title">
        <h2 id="latest">Recent events</h2>
        <a href={to(['events'])}>All events</a>
      </div>
      {rows.length === 0 && <p class="muted">No events yet.</p>}
      <ul class="summary recent">
        {rows.map((it) => (
          <li key={it.key}>
            <span class="muted">
              <Clock at={it.at} />
            </span>
            <Shape mark={eventMark(it)} />
            <EventLink of={it} />
            {it.principal && <span class="muted">{it.principal}</span>}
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
  ['CPUs', count, [['cpus_used', 'Allocated', '--allocated'], ['cpus_actual', 'Actual', '--actual']]],
  ['Memory', megabytes, [['mem_used', 'Allocated', '--allocated'], ['mem_actual', 'Actual', '--actual']], 'megabytes'],
  ['Tasks', whole, [['tasks_running', 'Running', '--running'], ['tasks_failed', 'Failures per minute', '--failed']], 'whole'],
];

/** The same figures at this moment, as far as the rest of the page has them: points are averages of minutes. */
const present = ({ resources: { cpus, mem }, tasks }: Overview): Record<string, number | undefined> => ({
  cpus_used: cpus.used,
  cpus_actual: cpus.actual,
  mem_used: mem.used,
  mem_actual: mem.actual,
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
    const figures = known.map(([name, word, colour]) => ({ name: word, colour, isFilled: true, isDashed: colour === '--allocated', values: day.series[name]! }));
    return { title, write, unit, times, figures, names: known.map(([name]) => name) };
  });
  return charts.filter((it) => it.figures.length > 0);
}

function Day({ now }: { now: Overview | undefined }) {
  const range = useTimeRange('24h');
  const isDay = range.name === '24h';
  const ask = (step: number) => call('tepui/v1/series', { step, from: !isDay && range.since, columns: NAMES.join() });
  const rough = useAnswer<Series>(ask(isDay ? 300 : 60), 60).value.value;
  // A cluster that is some hours old has few points yet: each minute of it is one.
  const isYoung = isDay && rough !== undefined && lengthOf(rough) < 24;
  const young = useAnswer<Series>(isYoung ? ask(60) : undefined, 60).value.value;
  const day = isYoung ? young : rough;
  // Drawn anew when there are new points, not whenever the rest of the page changes.
  const charts = useMemo(() => (day ? drawn(day) : []), [day]);
  if (charts.length === 0 && isDay) return null;
  const newest = now ? present(now) : {};
  return (
    <section class="block" aria-labelledby="day">
      <div class="title">
        <h2 id="day">
          {isYoung ? 'Since master start' : `Last ${range.name}`} <span class="muted">{offset()}</span>
        </h2>
        <RangeButtons of={range} />
      </div>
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
  const [services, jobs] = [useSummary('services'), useSummary('jobs')];
  const now = value.value;
  const alerts = mergeAlerts(now?.attention ?? [], [...(services ?? []), ...(jobs ?? [])]);
  const isLoading = services === undefined || jobs === undefined;
  const hasAgents = currentCounts(now?.agents ?? {}).some((it) => it.count > 0);
  return (
    <div class="page overview">
      <Head title="Overview" />
      {!now && (problem.value ? <Problem of={problem.value} /> : <Loading />)}
      {now && (
        <>
          {!hasAgents && <NoAgents />}
          {alerts.length > 0 && (
            <section class="block" aria-labelledby="attention">
              <h2 id="attention">Needs attention</h2>
              <Alerts alerts={alerts} />
            </section>
          )}
          {isLoading && (
            <p class="callout muted" role="status">
              Loading services and jobs…
            </p>
          )}
          {hasAgents && !isLoading && alerts.length === 0 && (
            <p class="callout running">
              <Shape mark="running" /> No issues: all agents are reachable and no tasks are failing repeatedly.
            </p>
          )}
          <section class="tiles" aria-label="Cluster status">
            {services && <CountTile about="services" counts={countStates(services)} />}
            {jobs && <CountTile about="jobs" counts={countStates(jobs)} />}
            <CountTile about="tasks" counts={currentCounts(now.tasks)} />
            <CountTile about="agents" counts={currentCounts(now.agents)} />
            <CountTile about="frameworks" counts={currentCounts(now.frameworks)} />
          </section>
          <Versions of={now.versions} />
          <section class="block" aria-labelledby="resources">
            <div class="title">
              <h2 id="resources">Resources</h2>
              <a href={to(['usage'])}>Usage by service, job and framework</a>
            </div>
            <div class="resources">
              <Resource name="CPUs" of={now.resources.cpus} write={count} />
              <Resource name="Memory" of={now.resources.mem} write={megabytes} />
              <Resource name="Disk" of={now.resources.disk} write={megabytes} />
              {now.resources.gpus.total > 0 && <Resource name="GPUs" of={now.resources.gpus} write={count} />}
            </div>
          </section>
        </>
      )}
      <Day now={now} />
      <div class="resources">
        {services && <SummaryList kind="services" rows={services} />}
        {jobs && <SummaryList kind="jobs" rows={jobs} />}
        <Latest />
      </div>
    </div>
  );
}
