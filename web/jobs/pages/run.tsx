//! One run: what it wrote, its files, and each time that it was tried.

import { afar, usePlace } from '../../kit/address';
import { Files } from '../../kit/files';
import { bytes, count, counted, megabytes } from '../../kit/format';
import { Logs, NoLogs } from '../../kit/logs';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head, Tabs } from '../../kit/parts';
import { DateTime, Facts } from '../../kit/small';
import { IndexGrid, indexOf, useTasks } from '../indexes';
import { jobPage, MARKS, partsOf, runPage } from '../jobs';
import { path, to } from '../links';
import { framework, useRuns } from '../live';
import { endOf, outcomeOf, startOf, timeOf, type Attempt } from '../rows';
import { Deeds, tookOf } from '../runs';
import { AgentLink, CauseOf, JobLink, RunLink, RunState, TaskLink, Why } from '../small';

/** What the logs are of, where there are several. */
function Attempts({ all, chosen }: { all: Attempt[]; chosen: Attempt }) {
  const { change } = usePlace();
  if (all.length < 2) return null;
  const last = all.at(-1);
  return (
    <span class="quick" role="group" aria-label="Attempts">
      {all.map((it) => (
        <button key={it.taskId} type="button" aria-pressed={it === chosen} onClick={() => change({ try: it === last ? undefined : it.number, at: undefined })}>
          Attempt {it.number + 1}
        </button>
      ))}
    </span>
  );
}

function Output({ job, at, attempt }: { job: string; at: string; attempt: Attempt }) {
  const { agentId: agent, taskId: executor } = attempt;
  const page = path(runPage(job, at));
  if (!framework.value) return <Loading />;
  const source = { agent, framework: framework.value, executor };
  return (
    <Tabs
      page={page}
      all={[
        ['logs', 'Logs', () => <Logs key={executor} source={source} kept={attempt.lastLines} />],
        ['files', 'Files', () => <Files agent={agent} top={`/frameworks/${source.framework}/executors/${executor}/runs/latest`} page={page} />],
      ]}
    />
  );
}

/** A link to the logs and outputs of one task. */
function Results({ name, attempt }: { name: string; attempt: Attempt }) {
  if (!framework.value) return null;
  return (
    <a href={afar(attempt.agentId, 'tepui/v1/results/tar', { framework: framework.value, executor: attempt.taskId })} download={`${name}.tar`}>
      Download
    </a>
  );
}

function One({ job, at }: { job: string; at: string }) {
  const { query } = usePlace();
  const answer = useRuns(job);
  const runs = answer.value.value;
  const run = runs?.find((it) => partsOf(it.id).at === at);
  const index = indexOf(query.index, run?.tasks);
  const listed = useTasks(run, index).value.value;
  if (!runs && answer.problem.value?.status !== 400) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  if (!run) {
    return (
      <Notice isPage title="Run not found">
        <a href={to(runs ? jobPage(job) : [])}>{runs ? `Recent runs of ${job}` : 'All jobs'}</a>
      </Notice>
    );
  }
  const word = run.status;
  const outcome = outcomeOf(run);
  const member = listed?.tasks.find((it) => it.index === index);
  const shown = index === undefined ? run : member;
  const usage = shown?.usage;
  const most = shown?.tasks ? ' (largest task)' : '';
  const attempts = shown?.attempts ?? [];
  const attempt = attempts.find((it) => String(it.number) === query.try) ?? attempts.at(-1);
  return (
    <div class="jobs-section page task">
      <Head title={`Run of ${job}`} state={<RunState of={word} />}>
        <Deeds job={job} at={at} word={word} />
      </Head>
      {outcome && (
        <p class={`outcome ${MARKS[word]}`}>
          <strong>{outcome}</strong>
        </p>
      )}
      {run.waitsFor && !run.tasks?.running && (
        <p class="outcome changing">
          Waiting: <Why of={run.waitsFor} queue={run.queue} />
        </p>
      )}
      {run.tasks && listed && <IndexGrid tasks={run.tasks} indexes={listed.indexes} />}
      <div class="beside">
        <div>
          {attempt && <Attempts all={attempts} chosen={attempt} />}
          {attempt ? <Output job={job} at={at} attempt={attempt} /> : shown ? <NoLogs /> : <Notice title={`Index ${index} has not started, or is one of many successes that are not retained`} />}
        </div>
        <aside class="panel" aria-label="Run details">
          <Facts
            of={[
              ['Job', <JobLink name={job} />],
              ['Trigger', <CauseOf run={run} />],
              ['Workflow', run.flow !== run.id && <RunLink id={run.flow} isWhole />],
              ['Arguments', run.arguments && <code>{run.arguments}</code>],
              ['Environment', run.environmentVariables && <code>{run.environmentVariables.map((it) => `${it.name}=${it.value}`).join(' ')}</code>],
              ['Index', member && <>{member.index} <RunState of={member.status} /></>],
              ['Result', member && outcomeOf(member)],
              ['Started', shown && startOf(shown) && <DateTime at={startOf(shown)} />],
              ['Finished', shown && endOf(shown) && <DateTime at={endOf(shown)} />],
              ['Duration', shown && tookOf(shown)],
              ['Peak memory', usage?.peakMemoryBytes !== undefined && `${bytes(usage.peakMemoryBytes)} of ${megabytes(usage.mem)}${most}`],
              ['CPU time', usage?.cpuMillis !== undefined && `${count(usage.cpuMillis / 1000)} s with ${counted(usage.cpus, 'CPU')}${most}`],
              ['GPU time', usage?.gpu && `${count(usage.gpu.millis / 1000)} s with ${counted(usage.gpu.count, 'GPU')}, at most ${bytes(usage.gpu.peakMemoryBytes)}${most}`],
              ['Exit code', shown?.exitStatus !== undefined && String(shown.exitStatus)],
              ['Failed attempts', shown?.failures && String(shown.failures)],
              ['Agent', attempt && <AgentLink of={attempt} />],
              ['Attempt started', attempt && attempts.length > 1 && <DateTime at={timeOf(attempt.launchedAt)} />],
              ['Attempt result', attempt && attempt !== attempts.at(-1) && attempt.last?.message],
              ['Logs and outputs', attempt && !shown?.tasks && <Results name={member ? `${job}-${at}-${member.index}` : `${job}-${at}`} attempt={attempt} />],
              ['All results', run.tasks && <code>{`tepui job fetch ${job} --run ${at}`}</code>],
              ['Task', attempt && <TaskLink of={attempt} />],
            ]}
          />
        </aside>
      </div>
    </div>
  );
}

export default function Page({ job, at }: { job: string; at: string }) {
  return <One key={`${job} ${at}`} job={job} at={at} />;
}
