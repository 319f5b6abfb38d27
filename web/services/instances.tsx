//! Instances of an app: their state, their health, where they are and how they are reached.

import { to } from '../kit/address';
import { Browse, type Choice } from '../kit/browse';
import { Act } from '../kit/dialog';
import type { Row } from '../kit/list';
import { Notice } from '../kit/notice';
import { Ago, State } from '../kit/small';
import { kill } from './actions';
import { ContainerLinks } from './containers';
import { instancePage, podTaskOf, shortOf, timeOf, wordOf, type Task, type Whole } from './rows';
import { TerminalLink } from './terminal';

interface Instance extends Row, Omit<Task, 'state'> {
  state: string;
  health: string;
  since: number | undefined;
  /** It is still to be replaced. */
  old: boolean;
  names: (string | undefined)[];
}

/** What all of its checks say together. */
export function healthOf(it: Task): string {
  if (it.healthCheckResults.length === 0) return '';
  return it.healthCheckResults.every((check) => check.alive) ? 'healthy' : 'unhealthy';
}

/** Names of ports, in their order. */
export const portNames = (app: Whole) => (app.portDefinitions ?? app.container?.portMappings ?? []).map((it) => it.name);

const isSecure = (name: string | undefined) => name?.includes('https') ?? false;

export function Ports({ host, ports, names }: { host: string; ports: number[]; names: (string | undefined)[] }) {
  return (
    <span class="pairs">
      {ports.map((it, at) => (
        <a key={it} href={`http${isSecure(names[at]) ? 's' : ''}://${host}:${it}/`} target="_blank" rel="noreferrer" title={names[at]}>
          {it}
        </a>
      ))}
    </span>
  );
}

export function HealthOf({ health }: { health: string }) {
  if (!health) return <span class="muted">unknown</span>;
  return <State of={health} mark={health === 'healthy' ? 'running' : 'failed'} />;
}

const columns: Choice<Instance>[] = [
  { name: 'state', title: 'State', width: 110, sort: 'state', line: 1, show: (it) => <State of={it.state} /> },
  {
    name: 'instance',
    title: 'Instance',
    line: 1,
    isWide: true,
    width: 170,
    show: (it) => (
      <a class="name" href={to(instancePage(it.id), { agent: it.slaveId })} title={it.id}>
        <code>{shortOf(podTaskOf(it.id)?.instance ?? it.id)}</code>
      </a>
    ),
  },
  { name: 'health', title: 'Health', width: 110, sort: 'health', line: 2, show: (it) => (it.state === 'running' ? <HealthOf health={it.health} /> : null) },
  { name: 'host', title: 'Host', width: 120, sort: 'host', line: 2, show: (it) => it.host },
  { name: 'ports', title: 'Ports', width: 90, line: 2, show: (it) => <Ports host={it.host} ports={it.ports} names={it.names} /> },
  { name: 'since', title: 'Age', width: 70, sort: '-since', line: 2, show: (it) => <Ago at={it.since} /> },
  { name: 'version', title: 'Version', width: 95, sort: 'old', isSpare: true, show: (it) => (it.old ? <State of="outdated" mark="changing" /> : it.version ? 'current' : null) },
  {
    name: 'actions',
    title: 'Actions',
    width: 210,
    line: 2,
    show: (it) => (
      <span class="pairs">
        <a class="button" href={to(instancePage(it.id), { agent: it.slaveId })}>
          Logs
        </a>
        {it.state === 'running' && <TerminalLink task={it.id} />}
        {it.version && (
          <Act needs="change" question={() => kill(it.appId, it.id, it.host)}>
            Kill
          </Act>
        )}
      </span>
    ),
  },
];

const containers: Choice<Instance> = { name: 'containers', title: 'Containers', isWide: true, width: 290, show: (it) => <ContainerLinks of={it} /> };

/** The containers take the place of the health, which they include, and push out the ports and the age if there is no room. */
const podColumns = columns.map((it) => (it.name === 'health' ? containers : ['ports', 'since'].includes(it.name) ? { ...it, isSpare: true } : it));

export function Instances({ app }: { app: Whole }) {
  const names = portNames(app);
  const rows = app.tasks.map((it) => ({
    ...it,
    key: podTaskOf(it.id)?.instance ?? it.id,
    state: wordOf(it.state),
    health: healthOf(it),
    since: timeOf(it.startedAt ?? it.stagedAt),
    old: it.version !== undefined && it.version < app.versionInfo.lastConfigChangeAt,
    names,
  }));
  return (
    <Browse<Instance>
      title="Instances"
      list={{ rows, times: ['since'] }}
      example="host=a7, health=unhealthy"
      columns={app.pod ? podColumns : columns}
      always={[]}
      sort="-old,state"
      nothing={<Notice title={app.instances === 0 ? `No instances: this ${app.pod ? 'pod' : 'app'} is suspended` : 'No instances started yet'} />}
    />
  );
}
