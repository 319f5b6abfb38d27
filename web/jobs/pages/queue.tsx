//! The runs that wait for an offer, in the order in which each role starts them.

import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import { useAnswer } from '../../kit/ask';
import { Browse, type Choice } from '../../kit/browse';
import { count, counted, duration, megabytes } from '../../kit/format';
import type { Row } from '../../kit/list';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Ago } from '../../kit/small';
import { Withheld } from '../../kit/withheld';
import { partsOf, runPage } from '../jobs';
import { call, to } from '../links';
import { framework } from '../live';
import { timeOf, type QueuePlace, type TaskCounts, type Wait } from '../rows';
import { AgentLink, Why } from '../small';

/** An entry of `/tepui/v1/queue`. */
interface QueuedRun extends QueuePlace {
  id: string;
  owner: string;
  priority: number;
  highPriority: boolean;
  cpus: number;
  mem: number;
  gpus: number;
  since: string;
  expectedSeconds?: number;
  overdue: boolean;
  tasks?: TaskCounts;
  waitsFor?: Wait;
}

interface Line extends Row, Omit<QueuedRun, 'since'> {
  job: string;
  since: number | undefined;
}

/** The most that the scheduler returns. */
const LIMIT = 1000;
const REFRESH_SECONDS = 2;

const columns: Choice<Line>[] = [
  { name: 'role', title: 'Role', width: 90, sort: 'role,place', line: 1, show: (it) => it.role },
  { name: 'place', title: 'Place', width: 100, sort: 'place', line: 1, show: (it) => `${count(it.place)} of ${count(it.queued)}` },
  {
    name: 'job',
    title: 'Job',
    width: 130,
    sort: 'job',
    isWide: true,
    line: 1,
    show: (it) => (
      <a class="name" href={to(runPage(it.job, partsOf(it.id).at))}>
        {it.job}
        {it.tasks && ` × ${count(it.tasks.gang ? it.tasks.count : it.tasks.pending + it.tasks.waiting)}`}
      </a>
    ),
  },
  { name: 'owner', title: 'Owner', width: 140, sort: 'owner', isSpare: true, show: (it) => it.owner },
  { name: 'priority', title: 'Priority', width: 76, sort: '-priority', isNumber: true, show: (it) => `${it.priority}${it.highPriority ? ', high' : ''}` },
  { name: 'cpus', title: 'CPUs', width: 60, sort: '-cpus', isNumber: true, show: (it) => count(it.cpus) },
  { name: 'mem', title: 'Memory', width: 80, sort: '-mem', isNumber: true, isSpare: true, show: (it) => megabytes(it.mem) },
  { name: 'gpus', title: 'GPUs', width: 60, sort: '-gpus', isNumber: true, isExtra: true, show: (it) => count(it.gpus) },
  { name: 'expected', title: 'Expected duration', width: 140, isNumber: true, isExtra: true, show: (it) => it.expectedSeconds !== undefined && duration(it.expectedSeconds) },
  {
    name: 'since',
    title: 'Waiting',
    width: 120,
    sort: 'since',
    show: (it) => (
      <>
        <Ago at={it.since} />
        {it.overdue && ', overdue'}
      </>
    ),
  },
  { name: 'why', title: 'Reason', width: 220, isWide: true, line: 2, show: (it) => it.waitsFor && <Why of={it.waitsFor} /> },
  { name: 'held', title: 'Held agent', width: 110, show: (it) => <AgentLink of={it.held} /> },
];

export default function Page(): JSX.Element {
  const answer = useAnswer<{ runs: QueuedRun[]; total: number }>(call('tepui/v1/queue', { limit: LIMIT }), REFRESH_SECONDS);
  const [queue, problem] = [answer.value.value, answer.problem.value];
  const rows = useMemo(() => queue?.runs.map((it): Line => ({ ...it, key: it.id, job: partsOf(it.id).job, since: timeOf(it.since) })), [queue]);
  if (problem?.status === 404) return <Notice isPage title="This release of the scheduler does not report its queue" />;
  if (!queue || !rows) return problem ? <Problem of={problem} again={answer.again} /> : <Loading />;
  return (
    <div class="jobs-section page full">
      <Head title="Queue" />
      {queue.total > 0 && (
        <>
          <p class="muted">
            {counted(queue.total, 'run is', 'runs are')} queued{rows.length < queue.total && `, of which the first ${count(rows.length)} are listed`}. A run may start before its turn if those ahead
            of it do not fit.
          </p>
          <Withheld framework={framework.value} />
        </>
      )}
      <Browse<Line>
        title="Queued runs"
        list={{ rows, problem, times: ['since'] }}
        example="backup, role=batch, cpus>4"
        columns={columns}
        always={[]}
        sort="role,place"
        nothing={<Notice title="No runs are queued">A run that is due waits here until it can start.</Notice>}
      />
    </div>
  );
}
