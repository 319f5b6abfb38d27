//! Names of things, which lead to their pages.

import { jobAddress } from '../jobs/links';
import { to } from '../kit/address';
import { clock } from '../kit/format';
import { hostName } from '../kit/hosts';
import { Icon } from '../kit/icons';
import { quoted } from '../kit/known';
import type { Mark } from '../kit/small';
import { serviceAddress, shortOf } from '../services/links';
import type { Event, Task } from './rows';

export const taskPage = (framework: string, id: string) => ['tasks', framework, id];

type Workload = Pick<Task, 'service' | 'job'>;
type Named = Workload & { id: string; name?: string | undefined };

/** The fields that `TaskLink` needs. */
export const TASK_LINK_FIELDS = ['id', 'framework', 'name', 'service', 'job', 'container', 'over'];

export const nameOf = (task: Named): string => task.service ?? task.job ?? (task.name || task.id);

/** What tells a task apart from others of its name: its instance, its run's time, or the end of its ID. */
export function suffixOf(task: Named): string {
  if (task.service) return shortOf(task.id);
  const run = task.job && /^ct:(\d+):(\d+):/.exec(task.id);
  if (run) return `${clock(Number(run[1]) / 1000)}${run[2] === '0' ? '' : ` retry ${run[2]}`}`;
  const name = nameOf(task);
  const rest = task.id.startsWith(name) ? task.id.slice(name.length).replace(/^[._:-]/, '') : task.id;
  return rest.length > 16 ? `…${rest.slice(-8)}` : rest;
}

export function TaskLink({ of, children }: { of: Named & Pick<Task, 'framework' | 'container' | 'over'>; children?: string }) {
  // An ended run may not be the newest one of its name.
  const run = of.over ? of.container : undefined;
  const suffix = children === undefined && suffixOf(of);
  return (
    <a class="name" href={to(taskPage(of.framework, of.id), { run })} title={of.id}>
      {children ?? nameOf(of)}
      {suffix && <span class="suffix"> {suffix}</span>}
    </a>
  );
}

const workloadAddress = ({ service, job }: Workload): string | undefined => (service ? serviceAddress(service) : job && jobAddress(job));

/** Links to a service or job. With `isShort` it shows only the kind, for rows that already have the name. */
export function WorkloadLink({ of, isShort }: { of: Workload; isShort?: boolean }) {
  const address = workloadAddress(of);
  if (!address) return null;
  const name = of.service ?? of.job;
  if (!isShort) return <a href={address}>{name}</a>;
  return (
    <a href={address}>
      <Icon name={of.service ? 'services' : 'jobs'} /> {of.service ? 'Service' : 'Job'}
      <span class="unseen"> {name}</span>
    </a>
  );
}

export function AgentLink({ id, host }: { id: string | undefined; host?: string | undefined }) {
  if (!id) return null;
  return <a href={to(['agents', id])}>{hostName(host) ?? id}</a>;
}

export function FrameworkLink({ id, name }: { id: string | undefined; name?: string | undefined }) {
  if (!id) return null;
  return <a href={to(['frameworks', id])}>{name || id}</a>;
}

/** What an event is about, the nearest to it first; its other names have links of their own. */
function subjectOf(it: Event): string {
  if (it.task && it.framework) return to(taskPage(it.framework, it.task));
  const workload = workloadAddress(it);
  if (workload) return workload;
  if (it.agent) return to(['agents', it.agent]);
  if (it.framework) return to(['frameworks', it.framework]);
  if (it.pool) return to(['autoscaler']);
  if (it.role) return to(['roles'], { where: `name=${quoted(it.role)}` });
  return to([it.event === 'maintenance_changed' ? 'maintenance' : 'masters']);
}

export function eventMark({ level, event }: Event): Mark {
  if (level === 'error') return 'failed';
  if (level === 'warning') return 'changing';
  return event?.endsWith('_succeeded') ? 'running' : 'ended';
}

/** An event's sentence, which leads to what it is about. */
export function EventLink({ of }: { of: Event }) {
  return (
    <a class="message" href={subjectOf(of)} title={of.text}>
      {of.text}
    </a>
  );
}
