//! Tasks that share an executor, as those of a task group do.

import type { JSX } from 'preact';
import { call } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { quoted } from '../kit/known';
import { State } from '../kit/small';
import { TaskLink } from './links';
import type { Task } from './rows';

/** A custom executor can have thousands of tasks. */
const MAX_SHOWN = 20;
const POLL_SECONDS = 5;

/** Returns the container ID of a task's group, if it is in one: the task's own is `GROUP.TASK`. */
export const groupOf = (task: Task): string | undefined => /^([^.]+)\./.exec(task.container ?? '')?.[1];

/** The other tasks of the same executor. */
export function SameExecutor({ task }: { task: Task }): JSX.Element | null {
  const where = `framework=${task.framework} agent=${task.agent} executor=${quoted(task.executor ?? '')} id!=${quoted(task.id)}`;
  const address = call('tepui/v1/list/tasks', { where, sort: 'over,name', limit: MAX_SHOWN, columns: 'id,name,framework,state,container,over' });
  const all = useAnswer<{ rows: Task[] }>(address, POLL_SECONDS).value.value?.rows ?? [];
  const rows = all.filter((it) => groupOf(it) === groupOf(task));
  if (rows.length === 0) return null;
  return (
    <section aria-labelledby="same-executor">
      <h2 id="same-executor">{groupOf(task) ? 'Other tasks of the group' : 'Other tasks of the executor'}</h2>
      <ul class="history">
        {rows.map((it) => (
          <li key={it.key}>
            <State of={it.state} /> <TaskLink of={it}>{it.name || it.id}</TaskLink>
          </li>
        ))}
      </ul>
    </section>
  );
}
