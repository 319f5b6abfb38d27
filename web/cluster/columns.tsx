//! The columns of agents, tasks and frameworks, wherever they are listed.

import type { Choice } from '../kit/browse';
import { count, megabytes } from '../kit/format';
import { Ago, Amount, Pairs, State } from '../kit/small';
import { to } from '../kit/address';
import { AgentLink, FrameworkLink, TASK_LINK_FIELDS, TaskLink, WorkloadLink } from './links';
import type { Agent, Framework, Task } from './rows';

/** A number that is seldom of interest when it is none. */
const some = (value: number | undefined) => (value ? count(value) : <span class="muted">0</span>);

const resource = (name: 'cpus' | 'mem' | 'disk', title: string): Choice<Agent> => ({
  name,
  title,
  sort: `-${name}_used`,
  fields: [`${name}_total`, `${name}_used`, `${name}_reserved`, `${name}_offered`],
  line: 2,
  width: name === 'cpus' ? 150 : 210,
  show: (it) => (
    <Amount
      unit={name === 'cpus' ? 'number' : 'megabytes'}
      share={{
        used: it[`${name}_used`],
        reserved: it[`${name}_reserved`],
        offered: it[`${name}_offered`],
        total: it[`${name}_total`],
      }}
    />
  ),
});

/** Returns the most specific condition of an agent, or else its state. */
const agentState = ({ state, conditions = [] }: Agent): string => (conditions.includes('host_down') ? 'host_down' : (conditions[0] ?? state));

export const agentColumns: Choice<Agent>[] = [
  { name: 'state', title: 'State', width: 120, sort: 'state', line: 1, fields: ['state', 'conditions'], show: (it) => <State of={agentState(it)} /> },
  { name: 'host', title: 'Host', sort: 'host', line: 1, isWide: true, show: (it) => <AgentLink id={it.id} host={it.host} /> },
  resource('cpus', 'CPUs'),
  resource('mem', 'Memory'),
  { ...resource('disk', 'Disk'), line: undefined, isSpare: true },
  { name: 'tasks', title: 'Tasks', sort: '-tasks', isNumber: true, show: (it) => some(it.tasks) },
  { name: 'attributes', isSpare: true, title: 'Attributes', width: 180, show: (it) => <Pairs of={it.attributes} /> },
  { name: 'version', title: 'Version', width: 70, sort: 'version', isExtra: true, show: (it) => it.version },
  { name: 'since', title: 'In state', sort: '-since', isExtra: true, show: (it) => <Ago at={it.since} /> },
  { name: 'id', title: 'ID', width: 300, sort: 'id', isExtra: true, show: (it) => <code>{it.id}</code> },
  { name: 'address', title: 'Address', width: 150, sort: 'address', isExtra: true, show: (it) => <code>{it.address}</code> },
  { name: 'zone', title: 'Zone', width: 140, sort: 'region,zone', fields: ['region', 'zone'], isExtra: true, show: (it) => [it.region, it.zone].filter(Boolean).join(' / ') },
  { name: 'cpus_measured', title: 'Host CPU usage', width: 120, sort: '-cpus_measured', isNumber: true, isExtra: true, show: (it) => it.cpus_measured !== undefined && count(it.cpus_measured) },
  { name: 'gpus_measured', title: 'GPUs busy', width: 110, sort: '-gpus_measured', isNumber: true, isExtra: true, show: (row) => row.gpus_measured !== undefined && count(row.gpus_measured) },
  { name: 'mem_measured', title: 'Host memory usage', width: 145, sort: '-mem_measured', isNumber: true, isExtra: true, show: (it) => it.mem_measured !== undefined && megabytes(it.mem_measured) },
];

/** The reason for a task's state in words that fit a column. */
export const reasonOf = (reason: string | undefined): string | undefined => (reason === 'task_health_check_status_updated' ? 'health check' : reason?.replaceAll('_', ' '));

export const taskColumns: Choice<Task>[] = [
  { name: 'state', title: 'State', width: 120, sort: 'state', line: 1, fields: ['state', 'healthy'], show: (it) => <State of={it.state === 'running' && it.healthy === false ? 'unhealthy' : it.state} /> },
  { name: 'name', title: 'Name', sort: 'service,job,name', line: 1, isWide: true, width: 220, fields: TASK_LINK_FIELDS, show: (it) => <TaskLink of={it} /> },
  {
    name: 'owner',
    title: 'Managed by',
    isSpare: true,
    width: 130,
    fields: ['service', 'job', 'framework_name'],
    line: 2,
    show: (it) => (it.service || it.job ? <WorkloadLink of={it} isShort /> : <FrameworkLink id={it.framework} name={it.framework_name} />),
  },
  { name: 'framework', title: 'Framework', isExtra: true, width: 140, sort: 'framework_name', fields: ['framework_name'], line: 2, show: (it) => <FrameworkLink id={it.framework} name={it.framework_name} /> },
  { name: 'agent', title: 'Agent', width: 160, sort: 'host', fields: ['agent', 'host'], line: 2, show: (it) => <AgentLink id={it.agent} host={it.host} /> },
  { name: 'since', title: 'In state', sort: '-since', isNumber: true, line: 1, show: (it) => <Ago at={it.since} /> },
  { name: 'cpus', isSpare: true, title: 'CPUs', sort: '-cpus', isNumber: true, show: (it) => count(it.cpus) },
  { name: 'mem', isSpare: true, title: 'Memory', sort: '-mem', isNumber: true, show: (it) => megabytes(it.mem) },
  { name: 'message', title: 'Last message', line: 2, isWide: true, show: (it) => <span class="message" title={it.message}>{it.message}</span> },
  { name: 'id', title: 'ID', width: 480, sort: 'id', isExtra: true, show: (it) => <code>{it.id}</code> },
  { name: 'reason', title: 'Reason', width: 200, sort: 'reason', isExtra: true, show: (task) => reasonOf(task.reason) },
  { name: 'role', title: 'Role', width: 120, sort: 'role', isExtra: true, show: (it) => it.role },
  { name: 'user', title: 'User', width: 100, sort: 'user', isExtra: true, show: (it) => it.user },
  { name: 'ports', title: 'Ports', width: 140, isExtra: true, show: (it) => it.ports?.join(', ') },
  { name: 'labels', title: 'Labels', width: 180, isExtra: true, show: (it) => <Pairs of={it.labels} /> },
  { name: 'launched', title: 'Launched', sort: '-launched', isNumber: true, isExtra: true, show: (it) => <Ago at={it.launched} /> },
  { name: 'cpus_measured', title: 'CPU usage', width: 110, sort: '-cpus_measured', isNumber: true, isExtra: true, show: (it) => it.cpus_measured !== undefined && count(it.cpus_measured) },
  { name: 'gpus_measured', title: 'GPUs busy', width: 110, sort: '-gpus_measured', isNumber: true, isExtra: true, show: (row) => row.gpus_measured !== undefined && count(row.gpus_measured) },
  { name: 'mem_measured', title: 'Memory usage', width: 130, sort: '-mem_measured', isNumber: true, isExtra: true, show: (it) => it.mem_measured !== undefined && megabytes(it.mem_measured) },
];

/** Number of tasks in some state, which leads to them. */
const tasks = (name: 'running' | 'starting' | 'failed' | 'unreachable', title: string, states: string): Choice<Framework> => ({
  name,
  title,
  sort: `-${name}`,
  isNumber: true,
  show: (it) => (it[name] ? <a href={to(['tasks'], { where: `framework=${it.id} state=${states}` })}>{count(it[name])}</a> : some(0)),
});

export const frameworkColumns: Choice<Framework>[] = [
  { name: 'state', title: 'State', width: 120, sort: 'state', line: 1, show: (it) => <State of={it.state} /> },
  { name: 'name', title: 'Name', sort: 'name', line: 1, isWide: true, show: (it) => <FrameworkLink id={it.id} name={it.name} /> },
  { name: 'roles', isSpare: true, title: 'Roles', width: 180, line: 2, show: (it) => it.roles?.join(', ') },
  tasks('running', 'Running', 'running'),
  { ...tasks('starting', 'Starting', 'staging,starting'), isSpare: true },
  tasks('failed', 'Failed', 'failed,lost,error,dropped,gone,gone_by_operator'),
  { name: 'cpus_used', title: 'CPUs', sort: '-cpus_used', isNumber: true, line: 2, show: (it) => some(it.cpus_used) },
  { name: 'cpus_measured', isSpare: true, title: 'CPUs actual', width: 100, sort: '-cpus_measured', isNumber: true, show: (it) => it.cpus_measured !== undefined && count(it.cpus_measured) },
  { name: 'mem_used', title: 'Memory', sort: '-mem_used', isNumber: true, line: 2, show: (it) => megabytes(it.mem_used) },
  { name: 'mem_measured', isSpare: true, title: 'Memory actual', width: 120, sort: '-mem_measured', isNumber: true, show: (it) => it.mem_measured !== undefined && megabytes(it.mem_measured) },
  { name: 'disk_used', title: 'Disk', sort: '-disk_used', isNumber: true, isExtra: true, show: (it) => megabytes(it.disk_used) },
  { name: 'gpus_used', title: 'GPUs', sort: '-gpus_used', isNumber: true, isExtra: true, show: (it) => some(it.gpus_used) },
  { name: 'offers', title: 'Offers', width: 90, sort: '-offers', isNumber: true, show: (it) => some(it.offers) },
  { name: 'cpus_offered', isSpare: true, title: 'CPUs offered', width: 100, sort: '-cpus_offered', isNumber: true, show: (it) => some(it.cpus_offered) },
  { name: 'mem_offered', title: 'Memory offered', width: 120, sort: '-mem_offered', isNumber: true, isExtra: true, show: (it) => megabytes(it.mem_offered) },
  { name: 'since', isSpare: true, title: 'In state', sort: '-since', isNumber: true, show: (it) => <Ago at={it.since} /> },
  { name: 'user', title: 'User', width: 100, sort: 'user', isExtra: true, show: (it) => it.user },
  { name: 'principal', title: 'Principal', width: 120, sort: 'principal', isExtra: true, show: (it) => it.principal },
  { name: 'host', title: 'Host', sort: 'host', width: 170, isExtra: true, show: (it) => it.host },
  { name: 'id', title: 'ID', width: 300, sort: 'id', isExtra: true, show: (it) => <code>{it.id}</code> },
];

/** Continues a number of GPUs with their load, if that is known. */
export function gpuLoad({ gpus_measured, gpu_mem_measured }: Pick<Task, 'gpus_measured' | 'gpu_mem_measured'>): string {
  const busy = gpus_measured === undefined ? '' : `, ${count(gpus_measured)} busy`;
  return gpu_mem_measured === undefined ? busy : `${busy}, ${megabytes(gpu_mem_measured)} in use`;
}
