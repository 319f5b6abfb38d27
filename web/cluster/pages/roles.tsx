//! Roles as a tree, with what they use, may use and are promised.

import { to } from '../../kit/address';
import { Browse, type Choice } from '../../kit/browse';
import { Act } from '../../kit/dialog';
import { count, megabytes } from '../../kit/format';
import { quoted } from '../../kit/known';
import { Notice } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Bar } from '../../kit/small';
import { Preemption } from '../preemption';
import { edit } from '../quota';
import type { Role } from '../rows';

/** A role below others, without their names. */
function Name({ of }: { of: string }) {
  const parts = of.split('/');
  const last = parts.pop()!;
  return (
    <a class="name" style={{ paddingLeft: `${parts.length * 16}px` }} title={of} href={to(['tasks'], { where: `role=${quoted(of)}` })}>
      {parts.length > 0 && <span class="unseen">{parts.join('/')}/</span>}
      {last}
    </a>
  );
}

const quota = (kind: 'cpus' | 'mem' | 'disk', title: string): Choice<Role> => {
  const write = kind === 'cpus' ? count : megabytes;
  return {
    name: `${kind}_consumed`,
    title,
    sort: `-${kind}_consumed`,
    fields: [`${kind}_consumed`, `${kind}_guarantee`, `${kind}_limit`],
    line: 2,
    caption: kind === 'cpus' ? 'CPUs' : undefined,
    width: 240,
    show: (it) => {
      const [used, limit, guarantee] = [it[`${kind}_consumed`], it[`${kind}_limit`], it[`${kind}_guarantee`]];
      const isFull = limit !== undefined && used >= limit;
      return (
        <span class="amount">
          {limit !== undefined && <Bar used={used} total={limit} />}
          <span>
            {write(used)}
            {limit !== undefined && <span class={isFull ? 'full-up' : 'muted'}> of {write(limit)}{isFull && ' (at limit)'}</span>}
            {guarantee !== undefined && <span class="muted">, {write(guarantee)} guaranteed</span>}
          </span>
        </span>
      );
    },
  };
};

const columns: Choice<Role>[] = [
  { name: 'name', title: 'Role', sort: 'name', line: 1, isWide: true, width: 130, show: (it) => <Name of={it.name} /> },
  quota('cpus', 'CPU quota usage'),
  { ...quota('mem', 'Memory quota usage'), isSpare: true },
  { ...quota('disk', 'Disk quota usage'), isExtra: true },
  { name: 'waiting', title: 'Waiting', width: 70, sort: '-waiting', isNumber: true, show: (it) => count(it.waiting) },
  { name: 'frameworks', isSpare: true, title: 'Frameworks', width: 90, sort: '-frameworks', isNumber: true, show: (it) => count(it.frameworks) },
  { name: 'tasks', isSpare: true, title: 'Tasks', sort: '-tasks', isNumber: true, show: (it) => count(it.tasks) },
  { name: 'weight', title: 'Weight', width: 70, sort: '-weight', isNumber: true, show: (it) => count(it.weight) },
  {
    name: 'edit',
    title: 'Quota',
    fields: ['forbidden', 'weight', ...['cpus', 'mem', 'disk', 'gpus'].flatMap((it) => [`${it}_guarantee`, `${it}_limit`])],
    line: 1,
    width: 76,
    show: (it) => (
      <Act needs="update_quotas" deed={`update the quota of ${it.name}`} to={it} question={() => edit(it)}>
        Edit<span class="unseen"> {it.name}</span>
      </Act>
    ),
  },
];

export default function Page() {
  return (
    <div class="page full">
      <Head title="Roles" />
      <Browse<Role>
        title="Roles"
        list="list/roles"
        example="web, waiting>0"
        columns={columns}
        always={['name']}
        sort="name"
        quick={[['waiting', 'waiting>0']]}
        nothing={<Notice title="No roles in use" />}
      />
      <Preemption />
    </div>
  );
}
