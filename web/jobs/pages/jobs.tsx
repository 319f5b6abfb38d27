//! All jobs: how they do, when they ran and when they run next.

import { Browse, type Choice } from '../../kit/browse';
import { count, counted } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Go, Head } from '../../kit/parts';
import { Ago, Command, State } from '../../kit/small';
import { MARKS } from '../jobs';
import { to } from '../links';
import { jobs, problem, type Job } from '../live';
import { JobLink, JobState, Next, Recent, RunState, Timing } from '../small';

const columns: Choice<Job>[] = [
  { name: 'name', title: 'Name', sort: 'name', line: 1, isWide: true, width: 200, show: (it) => <JobLink name={it.name} /> },
  { name: 'state', title: 'State', width: 110, sort: 'state', line: 1, show: (it) => <JobState of={it} /> },
  { name: 'schedule', title: 'Schedule', isWide: true, width: 220, line: 2, show: (it) => <Timing of={it} /> },
  { name: 'next', title: 'Next run', width: 90, sort: 'next', line: 2, show: (it) => <Next of={it} /> },
  {
    name: 'last',
    title: 'Last run',
    width: 180,
    sort: '-ended',
    isSpare: true,
    show: (it) =>
      it.last && (
        <>
          <RunState of={it.last} /> <Ago at={it.ended} /> ago
        </>
      ),
  },
  { name: 'recent', title: 'Recent runs', width: 150, isSpare: true, show: (it) => <Recent of={it.recent} /> },
  { name: 'owner', title: 'Owner', width: 140, sort: 'owner', isExtra: true, show: (it) => it.owner },
];

/** The states that need a look come first. */
const ORDER = ['failed', 'waiting', 'running', 'disabled'];

function Sum({ all }: { all: Job[] }) {
  const states = ORDER.map((state) => [state, all.filter((it) => it.state === state).length] as const);
  return (
    <p class="sum">
      <span>{counted(all.length, 'job')}</span>
      {states.map(([state, many]) => many > 0 && <State key={state} of={`${count(many)} ${state}`} mark={MARKS[state]} />)}
    </p>
  );
}

export default function Page() {
  const all = jobs.value;
  if (!all) return problem.value ? <Problem of={problem.value} /> : <Loading />;
  return (
    <div class="jobs-section page full">
      <Head title="Jobs">
        <Go isMain to={to(['create'])}>
          Create job
        </Go>
      </Head>
      {all.length > 0 && <Sum all={all} />}
      <Browse<Job>
        title="Jobs"
        list={{ rows: all, problem: problem.value, times: ['next', 'ended'] }}
        example="backup, state=failed, next<1h"
        columns={columns}
        always={[]}
        sort="name"
        quick={[
          ['failed', 'state=failed'],
          ['waiting', 'state=waiting'],
          ['running', 'state=running'],
          ['disabled', 'disabled=true'],
        ]}
        nothing={
          <Notice title="No jobs">
            <p class="muted">
              Select <em>Create job</em> to define a command, a schedule and failure notifications, or use the CLI:
            </p>
            <Command text="tepui job create -f jobs.yaml" />
          </Notice>
        }
      />
    </div>
  );
}
