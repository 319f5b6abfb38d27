//! The containers of a pod: their definitions, and their tasks in one instance.

import type { JSX } from 'preact';
import { count, megabytes } from '../kit/format';
import { State } from '../kit/small';
import { Short } from '../kit/table';
import { to } from './links';
import { instancePage, wordOf, type Pod, type Task } from './rows';

/** The Containers tab of a pod. */
export function Containers({ pod }: { pod: Pod }): JSX.Element {
  return (
    <Short
      label="Containers"
      rows={pod.containers.map((it) => ({ ...it, key: it.name }))}
      columns={[
        { name: 'name', title: 'Name', width: 130, line: 1, show: (it) => it.name },
        { name: 'image', title: 'Image', isWide: true, line: 1, show: (it) => it.image?.id },
        { name: 'command', title: 'Command', isWide: true, line: 2, show: (it) => <code>{it.exec?.command.shell ?? it.exec?.command.argv?.join(' ')}</code> },
        { name: 'endpoints', title: 'Endpoints', width: 130, show: (it) => it.endpoints?.map((one) => one.name).join(', ') },
        { name: 'cpus', title: 'CPUs', isNumber: true, line: 2, show: (it) => count(it.resources.cpus) },
        { name: 'mem', title: 'Memory', width: 90, isNumber: true, line: 2, show: (it) => megabytes(it.resources.mem) },
      ]}
    />
  );
}

/** The state of each container of an instance, as a link to its logs. `current` is the task whose page is shown. */
export function ContainerLinks({ of, current }: { of: Task; current?: string }): JSX.Element {
  return (
    <span class="pairs containers">
      {of.containers?.map((it) => {
        const state = it.healthy === false ? 'unhealthy' : wordOf(it.state);
        return (
          <span key={it.name}>
            <a href={to(instancePage(it.id), { agent: of.slaveId })} aria-current={it.id === current ? 'page' : undefined}>
              {it.name}
            </a>{' '}
            <State of={state} {...(state === 'unhealthy' && { mark: 'failed' })} />
          </span>
        );
      })}
    </span>
  );
}
