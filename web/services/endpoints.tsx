//! The endpoints of an app, and what load balancers report about it.

import type { JSX } from 'preact';
import { call as serverCall } from '../kit/address';
import { useAnswer, type Answer } from '../kit/ask';
import { Browse, type Choice } from '../kit/browse';
import { hostName } from '../kit/hosts';
import type { Row } from '../kit/list';
import { Loading, Notice, Problem } from '../kit/notice';
import { Facts, State, type Mark } from '../kit/small';
import { shortOf, to } from './links';
import { framework } from './live';
import { AgentLink } from './master';
import { instancePage } from './rows';

type EndpointState = 'starting' | 'ready' | 'draining' | 'unreachable';

interface Task {
  id: string;
  state: EndpointState;
  agent_id: string;
  host: string;
  host_address: string;
  addresses: string[];
  endpoints: { index: number; name?: string; protocol: string; address: string; port: number }[];
}

/** The response of `/tepui/v1/endpoints` for one app. */
export interface EndpointTable {
  services: { address?: string; ports: { service_port?: number }[]; balancers?: string[]; route_errors?: string[] }[];
  tasks: Task[];
}

interface Endpoint extends Row {
  state: EndpointState;
  endpoint: string;
  protocol: string;
  name: string;
  task: string;
  agent: string;
  host: string;
}

const MARKS: Record<EndpointState, Mark> = { starting: 'changing', ready: 'running', draining: 'changing', unreachable: 'failed' };

/** The scheduler's stream does not carry changes that come from balancers or from the masters. */
const POLL_SECONDS = 2;

/** Follows the endpoint table of the app `id`. */
export function useEndpoints(id: string): Answer<EndpointTable> {
  return useAnswer<EndpointTable>(serverCall('tepui/v1/endpoints', { service: id, framework: framework.value }), POLL_SECONDS);
}

/** Why load balancers have disabled routes of the app. */
export function routeErrorsOf(table: EndpointTable | undefined): string[] {
  return table?.services.flatMap((it) => it.route_errors ?? []) ?? [];
}

/** A task without ports has one row, with only its address. */
function rowsOf(task: Task): Endpoint[] {
  const common = { state: task.state, task: task.id, agent: task.agent_id, host: task.host, host_name: hostName(task.host) };
  if (task.endpoints.length === 0) return [{ ...common, key: task.id, endpoint: task.addresses[0] ?? '', protocol: '', name: '' }];
  return task.endpoints.map((it, at) => ({
    ...common,
    key: `${task.id}/${at}`,
    endpoint: it.address.includes(':') ? `[${it.address}]:${it.port}` : `${it.address}:${it.port}`,
    protocol: it.protocol,
    name: it.name ?? '',
  }));
}

const columns: Choice<Endpoint>[] = [
  { name: 'state', title: 'State', width: 130, sort: 'state', line: 1, show: (it) => <State of={it.state} mark={MARKS[it.state]} /> },
  { name: 'endpoint', title: 'Endpoint', isWide: true, sort: 'endpoint', line: 1, show: (it) => <code>{it.endpoint}</code> },
  { name: 'protocol', title: 'Protocol', width: 90, sort: 'protocol', line: 2, show: (it) => it.protocol },
  { name: 'name', title: 'Port name', width: 120, sort: 'name', line: 2, show: (it) => it.name },
  { name: 'host', title: 'Agent', width: 150, sort: 'host', line: 2, show: (endpoint) => <AgentLink id={endpoint.agent} host={endpoint.host} /> },
  {
    name: 'task',
    title: 'Instance',
    isWide: true,
    width: 170,
    show: (it) => (
      <a class="name" href={to(instancePage(it.task), { agent: it.agent })} title={it.task}>
        <code>{shortOf(it.task)}</code>
      </a>
    ),
  },
];

/** The Endpoints tab of an app. */
export function Endpoints({ answer }: { answer: Answer<EndpointTable> }): JSX.Element {
  const table = answer.value.value;
  const problem = answer.problem.value;
  if (problem) return <Problem of={problem} again={() => answer.again()} />;
  if (!table) return <Loading />;
  const [service] = table.services;
  return (
    <>
      <Facts
        of={[
          ['Load balancers', service?.balancers?.join(', ') ?? 'none'],
          ['Service ports', service?.ports.flatMap((it) => it.service_port ?? []).join(', ')],
        ]}
      />
      <Browse<Endpoint>
        title="Endpoints"
        list={{ rows: table.tasks.flatMap(rowsOf), times: [] }}
        example="state=ready, name=http"
        columns={columns}
        always={[]}
        sort="state,endpoint"
        nothing={<Notice title="No endpoints: no instance is running" />}
      />
    </>
  );
}
