//! Instances of an app: their state, their health, where they are and how they are reached.

import { Browse, type Choice } from '../kit/browse';
import { now } from '../kit/connection';
import { Act } from '../kit/dialog';
import { hostName } from '../kit/hosts';
import type { Row } from '../kit/list';
import { Notice } from '../kit/notice';
import { Ago, State, type Mark } from '../kit/small';
import { kill } from './actions';
import { ContainerLinks } from './containers';
import { shortOf, to } from './links';
import type { App } from './live';
import { AgentLink, TerminalLink } from './master';
import { healthOf, outdatedVersions } from './progress';
import { directUrl, instancePage, podTaskOf, timeOf, unmappedPorts, wordOf, type Task, type Whole } from './rows';

interface Instance extends Row, Omit<Task, 'state'> {
  state: string;
  health: string;
  since: number | undefined;
  /** It is still to be replaced. */
  old: boolean;
  /** The start of the digest of each image that it runs. */
  digest: string;
  app: Whole;
}

const HEALTH_MARKS: Record<string, Mark> = { healthy: 'running', unhealthy: 'failed' };

/** Only ports that serve HTTP are links. */
export function Ports({ app, task }: { app: Whole; task: Pick<Task, 'host' | 'ports' | 'ipAddresses'> }) {
  const address = task.ipAddresses[0]?.ipAddress;
  return (
    <span class="pairs">
      {task.ports.map((port, index) => {
        const url = directUrl(app, index, task.host, port);
        return url.startsWith('http') ? (
          <a key={port} href={url} target="_blank" rel="noreferrer">
            {port}
          </a>
        ) : (
          <span key={port}>{port}</span>
        );
      })}
      {unmappedPorts(app).map((port, index) => (
        <span key={`container ${index}`} title={`On the container network${address ? `, at ${address}` : ''}`}>
          {port}
        </span>
      ))}
    </span>
  );
}

export function HealthOf({ health }: { health: string }) {
  if (health === 'no checks') return <span class="muted">{health}</span>;
  return <State of={health} mark={HEALTH_MARKS[health] ?? 'changing'} />;
}

const columns: Choice<Instance>[] = [
  { name: 'state', title: 'State', width: 110, sort: 'state', line: 1, show: (it) => <State of={it.state} /> },
  {
    name: 'instance',
    title: 'Instance',
    line: 1,
    isWide: true,
    width: 110,
    show: (it) => (
      <a class="name" href={to(instancePage(it.id), { agent: it.slaveId })} title={it.id}>
        <code>{shortOf(podTaskOf(it.id)?.instance ?? it.id)}</code>
      </a>
    ),
  },
  { name: 'health', title: 'Health', width: 135, sort: 'health', line: 2, show: (it) => (it.state === 'running' ? <HealthOf health={it.health} /> : null) },
  { name: 'host', title: 'Agent', width: 150, sort: 'host', line: 2, show: (it) => <AgentLink id={it.slaveId} host={it.host} /> },
  { name: 'ports', title: 'Ports', width: 90, line: 2, show: (it) => <Ports app={it.app} task={it} /> },
  { name: 'since', title: 'Age', width: 70, sort: '-since', line: 2, show: (it) => <Ago at={it.since} /> },
  { name: 'version', title: 'Version', width: 95, sort: 'old', isSpare: true, show: (it) => (it.old ? <State of="outdated" mark="changing" /> : it.version ? 'current' : null) },
  {
    name: 'actions',
    title: 'Actions',
    width: 240,
    show: (it) => (
      <span class="pairs">
        <a class="button" href={to(instancePage(it.id), { agent: it.slaveId })}>
          Logs
        </a>
        {it.state === 'running' && <TerminalLink task={it.id} />}
        {it.version && (
          <Act isDanger needs="change" question={() => kill(it.appId, it.id, it.host)}>
            Kill
          </Act>
        )}
      </span>
    ),
  },
];

const indexColumn: Choice<Instance> = { name: 'index', title: 'Index', width: 70, sort: 'index', line: 1, show: (it) => it.index !== undefined && `#${it.index}` };

const digestColumn: Choice<Instance> = { name: 'digest', title: 'Digest', width: 130, sort: 'digest', line: 2, show: (instance) => <code>{instance.digest}</code> };

const containers: Choice<Instance> = { name: 'containers', title: 'Containers', isWide: true, width: 290, show: (it) => <ContainerLinks of={it} /> };

/** The containers take the place of the health, which they include, and push out the ports and the age if there is no room. */
const podColumns = columns.map((it) => (it.name === 'health' ? containers : ['ports', 'since'].includes(it.name) ? { ...it, isSpare: true } : it));

export function Instances({ app, row }: { app: Whole; row: App | undefined }) {
  const outdated = outdatedVersions(app, row?.old ?? 0);
  const digests = new Map(app.images?.flatMap(({ digest, tasks }) => tasks.map((task) => [task, digest.replace(/^.*:/, '').slice(0, 12)] as const)));
  const rows = app.tasks.map((it) => ({
    ...it,
    key: podTaskOf(it.id)?.instance ?? it.id,
    host_name: hostName(it.host),
    state: wordOf(it.state),
    health: healthOf(it, app, Boolean(row?.checked) && !outdated.has(it.version ?? ''), now.peek()),
    since: timeOf(it.startedAt ?? it.stagedAt),
    old: outdated.has(it.version ?? ''),
    digest: (it.containers ?? [it]).flatMap((task) => digests.get(task.id) ?? []).join(' '),
    app,
  }));
  return (
    <Browse<Instance>
      title="Instances"
      list={{ rows, times: ['since'] }}
      example="host=a7, health=unhealthy"
      columns={[...(row?.stateful ? [indexColumn] : []), ...(app.pod ? podColumns : columns).toSpliced(-1, 0, ...(app.imageWarning ? [digestColumn] : []))]}
      always={[]}
      sort={row?.stateful ? 'index' : '-old,state'}
      nothing={<Notice title={app.instances === 0 ? `No instances: this ${app.pod ? 'pod' : 'service'} is suspended` : 'No instances started yet'} />}
    />
  );
}
