//! One job: when it runs, how it went, and what can be done about it.

import { useLocation } from 'preact-iso';
import { useAnswer, type Answer } from '../../kit/ask';
import { written, type Definition } from '../../kit/definition';
import { Act } from '../../kit/dialog';
import { count, counted, megabytes } from '../../kit/format';
import { hardwareFacts } from '../../kit/hardware';
import { quoted } from '../../kit/known';
import { page } from '../../kit/load';
import { isConsole } from '../../kit/mount';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Go, Head, Tabs, type Tab } from '../../kit/parts';
import { Ago, DateTime, Facts, Shape, Until } from '../../kit/small';
import { Withheld } from '../../kit/withheld';
import { disable, enable, kill, remove, runNow } from '../actions';
import { Coming } from '../coming';
import { plain } from '../definition';
import { Drawn } from '../drawn';
import { around } from '../graph';
import { jobPage, partsOf, runPage } from '../jobs';
import { Lanes } from '../lanes';
import { call, path, to } from '../links';
import { childrenOf, framework, jobOf, jobs, problem, useRuns, type Job } from '../live';
import { endOf, outcomeOf, type Run } from '../rows';
import { Runs } from '../runs';
import { zoneIdOf } from '../schedule';
import { JobLinks, JobState, Timing, Why } from '../small';
import { Versions } from '../versions';

const Events = page(() => import('../../cluster/events').then((it) => ({ default: it.Events })));

function Buttons({ job }: { job: Job }) {
  const { route } = useLocation();
  return (
    <>
      <Go to={to(['edit', job.name])}>Edit</Go>
      <Act needs="change" question={() => runNow(job)}>
        Run now
      </Act>
      {(job.running ?? 0) > 0 && (
        <Act isDanger needs="change" question={() => kill(job.name, job.running!)}>
          Kill
        </Act>
      )}
      <Act needs="change" question={() => (job.disabled ? enable(job) : disable(job))}>
        {job.disabled ? 'Enable' : 'Disable'}
      </Act>
      <Act isDanger needs="change" question={() => remove(job, () => route(to([])))}>
        Delete
      </Act>
    </>
  );
}

/** The queued run that starts first. Runs are listed newest first. */
const nextOf = (runs: Run[]): Run | undefined => runs.filter((it) => it.queue).at(-1);

/** What somebody should know before anything else: why something waits, and how the last run has failed. */
function Concerns({ job, runs }: { job: Job; runs: Run[] }) {
  const waiting = runs.filter((it) => it.waitsFor);
  const next = nextOf(runs);
  const last = runs.find((it) => ['succeeded', 'failed', 'excused'].includes(it.status));
  const failed = last && last.status !== 'succeeded' ? last : undefined;
  if (waiting.length === 0 && !failed && !job.disabled) return null;
  return (
    <ul class="concerns">
      {job.disabled && (
        <li>
          <Shape mark="ended" />
          <span>This job is disabled and runs only when started manually.</span>
        </li>
      )}
      {(next ? [next] : waiting.slice(0, 1)).map((it) => (
        <li key={it.id} class="changing">
          <Shape mark="changing" />
          <span>
            {waiting.length === 1 ? '1 run is waiting' : `${count(waiting.length)} runs are waiting`}: <Why of={it.waitsFor!} queue={it.queue} />.
          </span>
        </li>
      ))}
      {failed && (
        <li class="failed">
          <Shape mark="failed" />
          <span>
            The last run failed <Ago at={endOf(failed)} /> ago: <strong>{outcomeOf(failed)}</strong> <a href={to(runPage(job.name, partsOf(failed.id).at))}>View logs</a>
          </span>
        </li>
      )}
    </ul>
  );
}

function Configuration({ name }: { name: string }) {
  const answer = useAnswer<Definition>(call(`v1/scheduler/job/${encodeURIComponent(name)}`));
  const job = answer.value.value;
  if (!job) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  const text = (field: string) => (job[field] ? String(job[field]) : undefined);
  const { image } = (job.container ?? {}) as { image?: string };
  const tasks = (job.array ?? job.gang) as { count: number } | undefined;
  return (
    <section class="block configuration" aria-label="Definition">
      <div class="panel">
        <Facts
          of={[
            ['Description', text('description')],
            ['Command', job.command && <code>{String(job.command)}</code>],
            ['Arguments', Array.isArray(job.arguments) && job.arguments.length > 0 && <code>{job.arguments.join(' ')}</code>],
            ['Image', image],
            ['Outputs', Array.isArray(job.outputs) && <code>{job.outputs.join(' ')}</code>],
            ['Notification email', text('owner')],
            ['Retries', text('retries')],
            ['Tasks', tasks && `${job.gang ? 'Gang' : 'Array'} of ${count(tasks.count)}`],
            ['CPUs', text('cpus')],
            ['Memory', megabytes(Number(job.mem))],
            ...hardwareFacts(job),
            ['Priority', text('priority')],
            ['User', text('runAsUser')],
            ['Succeeded', counted(Number(job.successCount), 'time')],
            ['Failed', counted(Number(job.errorCount), 'time')],
          ]}
        />
      </div>
      <h2>JSON</h2>
      <pre class="log definition" tabIndex={0} aria-label="JSON definition" role="region">
        {written(plain(job))}
      </pre>
    </section>
  );
}

function Dependencies({ job }: { job: Job }) {
  const near = around(job.name, jobs.value ?? []);
  if (near.length === 1) return <Notice title="No parent or dependent jobs" />;
  return <Drawn jobs={near} chosen={job.name} />;
}

function History({ answer }: { answer: Answer<Run[]> }) {
  const runs = answer.value.value;
  if (!runs) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  return <Runs of={runs} />;
}

function One({ name }: { name: string }) {
  const job = jobOf(name);
  const answer = useRuns(job?.name);
  if (!job) {
    if (!jobs.value) return problem.value ? <Problem of={problem.value} /> : <Loading />;
    return (
      <Notice isPage title={`Job ${name} not found`}>
        <a href={to([])}>All jobs</a>
      </Notice>
    );
  }
  const children = childrenOf(name);
  const role = nextOf(answer.value.value ?? [])?.queue?.role;
  return (
    <div class="jobs-section page">
      <Head title={name} state={<JobState of={job} />}>
        <Buttons job={job} />
      </Head>
      <p class="sum">
        <Timing of={job} />
        {job.next && !job.disabled && (
          <span>
            Next run <Until at={job.next} />, <DateTime at={job.next} zone={zoneIdOf(job.schedule ?? '', job.zone)} />
          </span>
        )}
        {children.length > 0 && (
          <span>
            Dependent jobs: <JobLinks names={children} />
          </span>
        )}
      </p>
      <Concerns job={job} runs={answer.value.value ?? []} />
      {role && <Withheld framework={framework.value} role={role} />}
      <Tabs
        page={path(jobPage(name))}
        all={[
          ['runs', 'Runs', () => <History answer={answer} />],
          ['coming', 'Next runs', () => <Coming job={job} />],
          ['timeline', 'Timeline', () => <Lanes names={[name]} />],
          ['graph', 'Dependencies', () => <Dependencies job={job} />],
          ['definition', 'Definition', () => <Configuration name={name} />],
          ['versions', 'Versions', () => <Versions job={name} />],
          ...(isConsole ? [['events', 'Events', () => <Events within={`job=${quoted(name)}`} />] satisfies Tab] : []),
        ]}
      />
    </div>
  );
}

export default function Page({ name }: { name: string }) {
  return <One key={name} name={name} />;
}
