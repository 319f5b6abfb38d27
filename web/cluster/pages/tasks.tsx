//! All tasks, one by one or those together that fail alike.

import { to, usePlace } from '../../kit/address';
import { Browse, type Choice } from '../../kit/browse';
import { count } from '../../kit/format';
import { quoted } from '../../kit/known';
import { Notice } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Ago, Command, State } from '../../kit/small';
import { reasonOf, taskColumns } from '../columns';
import { TASK_LINK_FIELDS, TaskLink, taskPage } from '../links';
import { FAILED, type Group, type Task } from '../rows';

/** The tasks of a group, as a filter. */
function members(it: Group): string {
  return [
    it.newest.service ? `service=${quoted(it.newest.service)}` : it.newest.job ? `job=${quoted(it.newest.job)}` : it.name !== undefined && `name=${quoted(it.name)}`,
    it.state && `state=${it.state}`,
    it.reason && `reason=${it.reason}`,
  ]
    .filter(Boolean)
    .join(' ');
}

const groupColumns: Choice<Group>[] = [
  { name: 'state', title: 'State', width: 120, line: 1, show: (it) => it.state && <State of={it.state} /> },
  { name: 'name', title: 'Name', line: 1, isWide: true, show: (it) => <a class="name" href={to(['tasks'], { where: members(it) })}>{it.newest.service ?? it.newest.job ?? it.name}</a> },
  { name: 'count', title: 'Tasks', sort: '-count', isNumber: true, line: 1, show: (it) => count(it.count) },
  { name: 'reason', isSpare: true, title: 'Reason', width: 220, line: 2, show: (group) => reasonOf(group.reason) },
  { name: 'since', title: 'In state', sort: '-since', isNumber: true, line: 2, show: (it) => <Ago at={it.since} /> },
  { name: 'message', title: 'Last message', isWide: true, show: (it) => <TaskLink of={it.newest}>{it.newest.message || 'Newest task'}</TaskLink> },
];

export default function Page() {
  const { query, change } = usePlace();
  const isGrouped = query.group === 'name';
  // Who groups them asks what keeps failing; the filter shows that it is on, and can be taken away.
  const group = () => {
    change({ group: isGrouped ? undefined : 'name', where: query.where || (isGrouped ? undefined : FAILED), sort: undefined, columns: undefined });
  };
  const more = (
    <span class="quick">
      {!isGrouped && (
        <a class="button" href={to(['tasks', 'output'], { where: query.where, sort: query.sort })}>
          Logs side by side
        </a>
      )}
      <button type="button" aria-pressed={isGrouped} onClick={group}>
        Group by name and reason
      </button>
    </span>
  );
  const common = {
    title: 'Tasks',
    list: 'list/tasks',
    example: 'web, state=running, mem>1G',
    quick: [
      ['running', 'state=running'],
      ['pending', 'state=staging,starting'],
      ['failed', FAILED],
    ] as [string, string][],
    more,
    nothing: (
      <Notice title="No tasks">
        <p>Frameworks launch tasks. To launch one yourself, run:</p>
        <Command text="tepui run -- echo hello" />
      </Notice>
    ),
  };
  return (
    <div class="page full">
      <Head title="Tasks" />
      {isGrouped ? (
        <Browse<Group>
          key="groups"
          {...common}
          columns={groupColumns}
          always={[]}
          sort="-count"
          parameters={{ group: 'name,state,reason' }}
          only={[...TASK_LINK_FIELDS, 'message']}
        />
      ) : (
        <Browse<Task>
          key="tasks"
          {...common}
          columns={taskColumns}
          always={['id', 'framework', 'state']}
          sort="-since"
          keys={{
            l: (it) => to(taskPage(it.framework, it.id)),
            e: (it) => to(['explain'], { framework: it.framework }),
          }}
        />
      )}
    </div>
  );
}
