//! Allocated and actual resources of the active tasks, by service, job or framework.

import type { JSX } from 'preact';
import { to, usePlace } from '../../kit/address';
import { Browse, type Choice } from '../../kit/browse';
import { count, megabytes, percent } from '../../kit/format';
import { quoted } from '../../kit/known';
import type { Row } from '../../kit/list';
import { Notice } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Bar } from '../../kit/small';
import { FrameworkLink, WorkloadLink } from '../links';
import type { Task } from '../rows';

type Usage = Row & Partial<Task> & { count: number };

const GROUPINGS = {
  service: { title: 'Service', group: 'service', within: 'over=false service~/' },
  job: { title: 'Job', group: 'job', within: 'over=false job!=""' },
  framework: { title: 'Framework', group: 'framework,framework_name', within: 'over=false' },
};

type Grouping = keyof typeof GROUPINGS;

function resourceColumns(name: 'cpus' | 'mem', title: string, write: (value: number) => string): Choice<Usage>[] {
  const actual = (it: Usage) => {
    const [used, total = 0] = [it[`${name}_measured`], it[name]];
    if (used === undefined) return <span class="muted">not measured</span>;
    return (
      <span class="amount">
        <Bar kind="actual" used={used} total={total} />
        <span>
          {write(used)} <span class="muted">({percent(used, total)})</span>
        </span>
      </span>
    );
  };
  return [
    { name, title: `${title} allocated`, caption: name === 'cpus' ? 'allocated: CPUs' : 'memory', sort: `-${name}`, width: 150, isNumber: true, line: 2, show: (it) => write(it[name] ?? 0) },
    { name: `${name}_measured`, title: `${title} actual`, sort: `-${name}_measured`, width: 200, line: name === 'mem' ? 1 : undefined, show: actual },
  ];
}

function columnsOf(by: Grouping): Choice<Usage>[] {
  const tasks = (it: Usage) => to(['tasks'], { where: `${by}=${quoted(it[by] ?? '')} over=false` });
  return [
    {
      name: 'name',
      title: GROUPINGS[by].title,
      line: 1,
      isWide: true,
      show: (it) => (by === 'framework' ? <FrameworkLink id={it.framework} name={it.framework_name} /> : <WorkloadLink of={it} />),
    },
    { name: 'count', title: 'Tasks', sort: '-count', isNumber: true, show: (it) => <a href={tasks(it)}>{count(it.count)}</a> },
    ...resourceColumns('cpus', 'CPUs', count),
    ...resourceColumns('mem', 'Memory', megabytes),
    { name: 'disk', title: 'Disk allocated', sort: '-disk', width: 130, isNumber: true, isSpare: true, show: (it) => megabytes(it.disk ?? 0) },
  ];
}

export default function Page(): JSX.Element {
  const { query, change } = usePlace();
  const by = query.by === 'job' || query.by === 'framework' ? query.by : 'service';
  return (
    <div class="page full">
      <Head title={`Resource usage by ${by}`} />
      <Browse<Usage>
        key={by}
        title="Tasks"
        list="list/tasks"
        example="shop, host=a7"
        within={GROUPINGS[by].within}
        parameters={{ group: GROUPINGS[by].group }}
        columns={columnsOf(by)}
        always={[]}
        only={['id']}
        sort="-mem"
        more={
          <span class="quick" role="group" aria-label="Group by">
            {Object.keys(GROUPINGS).map((it) => (
              <button key={it} type="button" aria-pressed={it === by} onClick={() => change({ by: it }, true)}>
                by {it}
              </button>
            ))}
          </span>
        }
        nothing={<Notice title={`No ${by} has active tasks`} />}
      />
    </div>
  );
}
