//! The cluster autoscaler: its pools and nodes, the demand that it sees, and what it did.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { call, to } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { now } from '../../kit/connection';
import { count, counted, megabytes } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Ago, Clock, Command, Shape, State, Until, type Mark } from '../../kit/small';
import { Short, type Column } from '../../kit/table';
import { eventMark } from '../links';
import { masters } from '../masters';
import type { Event } from '../rows';

const POLL_SECONDS = 2;
/** Nodes that are listed until the user asks for all. */
const FIRST_NODES = 50;
const RECENT_EVENTS = 10;
const EVENTS_FILTER = 'pool!=""';

type Amounts = Record<'cpus' | 'mem' | 'disk' | 'gpus', number>;

interface Node {
  name: string;
  state: string;
  since: number;
  agent?: string;
  reason: string;
  remove_at?: number;
}

interface Pool {
  name: string;
  min: number;
  max: number;
  resources: Amounts;
  backoff_until?: number;
  error?: string;
  nodes: Node[];
}

interface Demand {
  name: string;
  resources: Amounts;
  waiting: number;
  unmet: number;
  reason?: string;
}

interface Status {
  pools: Pool[];
  demand: Demand[];
  waiting: number;
  unmet: number;
  warnings: string[];
}

/** The response of `/tepui/v1/autoscaler`. */
type Autoscaler = { running: false } | { running: true; leader: string; redacted?: boolean; status: Status };

type Keyed<T> = T & { key: string };

const NODE_MARKS: Record<string, Mark> = { running: 'running', removing: 'ended' };

function shapeOf({ cpus, mem, disk, gpus }: Amounts): string {
  const parts = [cpus > 0 && counted(cpus, 'CPU'), mem > 0 && megabytes(mem), disk > 0 && `${megabytes(disk)} disk`, gpus > 0 && counted(gpus, 'GPU')];
  return parts.filter(Boolean).join(', ');
}

const isBackingOff = (it: Pool): boolean => (it.backoff_until ?? 0) > now.value;

function PoolState({ of }: { of: Pool }): JSX.Element {
  if (isBackingOff(of)) return <State of="backoff" mark="changing" />;
  if (of.error) return <State of="error" />;
  return of.nodes.every((it) => it.state === 'running') ? <State of="steady" mark="running" /> : <State of="scaling" mark="changing" />;
}

const poolColumns: Column<Keyed<Pool>>[] = [
  { name: 'state', title: 'State', width: 110, line: 1, show: (it) => <PoolState of={it} /> },
  { name: 'name', title: 'Pool', line: 1, isWide: true, show: (it) => <strong>{it.name}</strong> },
  { name: 'nodes', title: 'Nodes', isNumber: true, line: 2, show: (it) => count(it.nodes.length) },
  { name: 'min', title: 'Minimum', width: 90, isNumber: true, line: 2, show: (it) => count(it.min) },
  { name: 'max', title: 'Maximum', width: 90, isNumber: true, line: 2, show: (it) => count(it.max) },
  { name: 'resources', title: 'Each node', isWide: true, show: (it) => shapeOf(it.resources) },
];

const nodeColumns: Column<Keyed<Node> & { pool: string }>[] = [
  { name: 'state', title: 'Phase', width: 110, line: 1, show: (it) => <State of={it.state} mark={NODE_MARKS[it.state] ?? 'changing'} /> },
  { name: 'name', title: 'Node', width: 240, line: 1, show: (it) => (it.agent ? <a href={to(['agents', it.agent])}>{it.name}</a> : it.name) },
  { name: 'pool', title: 'Pool', width: 120, show: (it) => it.pool },
  { name: 'since', title: 'Since', show: (it) => <Ago at={it.since} /> },
  {
    name: 'reason',
    title: 'Reason',
    line: 2,
    isWide: true,
    isLong: true,
    show: (it) => (
      <span title={it.reason}>
        {it.reason}
        {it.remove_at && (
          <span class="muted">
            {' '}
            (removal <Until at={it.remove_at} />)
          </span>
        )}
      </span>
    ),
  },
];

function Concerns({ status }: { status: Status }): JSX.Element | null {
  const pools = status.pools.filter((it) => it.error || isBackingOff(it));
  if (pools.length + status.warnings.length === 0) return null;
  return (
    <ul class="concerns" aria-label="Problems">
      {pools.map((it) => (
        <li key={it.name} class={it.error ? 'failed' : 'changing'}>
          <Shape mark={it.error ? 'failed' : 'changing'} />
          <span>
            Pool <strong>{it.name}</strong>
            {isBackingOff(it) && (
              <>
                {' '}
                creates nodes again <Until at={it.backoff_until} />
              </>
            )}
            {it.error && `: ${it.error}`}
          </span>
        </li>
      ))}
      {status.warnings.map((it) => (
        <li key={it} class="changing">
          <Shape mark="changing" />
          <span>{it}</span>
        </li>
      ))}
    </ul>
  );
}

function Pending({ status }: { status: Status }): JSX.Element {
  const { waiting, unmet, demand } = status;
  const totals = [waiting > 0 && `${counted(waiting, 'instance waits', 'instances wait')} for a new node.`, unmet > 0 && `No node is requested for ${counted(unmet, 'instance')}.`];
  return (
    <section class="panel" aria-labelledby="demand">
      <h2 id="demand">Demand</h2>
      <p class="muted">{totals.filter(Boolean).join(' ') || 'Nothing waits for a new node.'}</p>
      {demand.length > 0 && (
        <ul class="events">
          {demand.map((it, at) => (
            <li key={at}>
              <Shape mark={it.unmet > 0 ? 'failed' : 'changing'} />
              <span class="sentence">
                <strong>{it.name}</strong> <span class="muted">({shapeOf(it.resources)})</span>:{' '}
                {[it.waiting > 0 && `${count(it.waiting)} waiting for a new node`, it.unmet > 0 && `${count(it.unmet)} unmet`].filter(Boolean).join(', ')}
                {it.reason && `: ${it.reason}`}
              </span>
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}

function Nodes({ pools }: { pools: Pool[] }): JSX.Element | null {
  const [showsAll, setShowsAll] = useState(false);
  const nodes = pools.flatMap((pool) => pool.nodes.map((it) => ({ ...it, key: it.name, pool: pool.name })));
  if (nodes.length === 0) return null;
  const isCapped = !showsAll && nodes.length > FIRST_NODES;
  return (
    <section class="block">
      <h2>Nodes</h2>
      <Short label="Nodes" columns={nodeColumns} rows={isCapped ? nodes.slice(0, FIRST_NODES) : nodes} />
      {isCapped && (
        <p>
          <button type="button" onClick={() => setShowsAll(true)}>
            Show all {count(nodes.length)} nodes
          </button>
        </p>
      )}
    </section>
  );
}

function RecentEvents(): JSX.Element | null {
  const address = call('tepui/v1/history', { where: EVENTS_FILTER, limit: RECENT_EVENTS, columns: 'at,event,level,text' });
  const events = useAnswer<{ rows: Event[] }>(address, 5 * POLL_SECONDS).value.value?.rows;
  if (!events?.length) return null;
  return (
    <section class="panel" aria-labelledby="recent">
      <div class="title">
        <h2 id="recent">Recent events</h2>
        <a href={to(['events'], { where: EVENTS_FILTER })}>All autoscaler events</a>
      </div>
      <ul class="events">
        {events.map((it) => (
          <li key={it.key}>
            <Clock at={it.at} />
            <Shape mark={eventMark(it)} />
            <span class="sentence">{it.text}</span>
          </li>
        ))}
      </ul>
    </section>
  );
}

function NotRunning(): JSX.Element {
  const addresses = masters.value.map((it) => it.address).join() || location.host;
  return (
    <Notice title="The autoscaler is not running">
      <p>It adds nodes when tasks wait for resources, and removes idle ones. Describe your node pools in a file, and start it on any host that reaches the masters:</p>
      <Command text={`tepui autoscaler --master=${addresses} --config=autoscaler.toml`} />
      <p class="muted">
        If it already runs, its principal may lack the permission <code>drain_agents</code>.
      </p>
    </Notice>
  );
}

export default function Page(): JSX.Element {
  const { value, problem, again } = useAnswer<Autoscaler>(call('tepui/v1/autoscaler'), POLL_SECONDS);
  const it = value.value;
  return (
    <div class="page">
      <Head title="Autoscaler" state={it?.running && <State of={`Leader: ${it.leader}`} mark="running" />} />
      {problem.value ? <Problem of={problem.value} again={again} /> : !it && <Loading />}
      {it?.running === false && <NotRunning />}
      {it?.running && (
        <>
          <Concerns status={it.status} />
          {it.redacted && <p class="muted">Workloads, reasons and events are hidden, because your account may not view all frameworks and tasks.</p>}
          {it.status.pools.length > 0 && <Short label="Pools" columns={poolColumns} rows={it.status.pools.map((pool) => ({ ...pool, key: pool.name }))} />}
          <Pending status={it.status} />
          <Nodes pools={it.status.pools} />
        </>
      )}
      {it && <RecentEvents />}
    </div>
  );
}
