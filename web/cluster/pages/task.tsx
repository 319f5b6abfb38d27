//! One task: what became of it, what it printed, and what it was given.

import { call, to, usePlace } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Act } from '../../kit/dialog';
import { Files } from '../../kit/files';
import { count, megabytes } from '../../kit/format';
import { quoted } from '../../kit/known';
import { useList } from '../../kit/list';
import { Logs, NoLogs } from '../../kit/logs';
import { Loading, Notice, Problem } from '../../kit/notice';
import { sandboxOf } from '../../kit/output';
import { Head, Tabs } from '../../kit/parts';
import { Ago, Clock, DateTime, Facts, markOf, Pairs, State } from '../../kit/small';
import { UsageCharts } from '../../kit/usage';
import { who } from '../../kit/who';
import { kill } from '../actions';
import { gpuLoad } from '../columns';
import { Events } from '../events';
import { groupOf, SameExecutor } from '../group';
import { AgentLink, FrameworkLink, nameOf, suffixOf, TASK_LINK_FIELDS, TaskLink, taskPage, WorkloadLink } from '../links';
import { ENDED, type Task } from '../rows';

/** Of `/tasks`, as Mesos has it. */
interface Status {
  state: string;
  timestamp: number;
  message?: string;
  reason?: string;
}

interface Known {
  tasks: { id: string; slave_id: string; state: string; statuses: Status[] }[];
}

/** Why it ended or waits, in its agent's words. */
function Outcome({ task }: { task: Task }) {
  const status = /(exited with status|terminated (?:with|by) signal) .*/.exec(task.message ?? '')?.[0];
  if (!task.message && task.state === 'staging') {
    return <p class="outcome changing">The agent is fetching images and files for this task.</p>;
  }
  if (!task.message) return null;
  return (
    <p class={`outcome ${markOf(task.state)}`}>
      <strong>{status ? `Task ${status}` : task.message}</strong>
      {task.reason && <span class="muted"> {task.reason.replaceAll('_', ' ')}</span>}
    </p>
  );
}

function History({ task }: { task: Task }) {
  const address = call('tasks', { framework_id: task.framework, task_id: task.id, changed: `${task.state}${task.since}` });
  const answer = useAnswer<Known>(address);
  const known = answer.value.value?.tasks.find((it) => it.slave_id === task.agent) ?? answer.value.value?.tasks[0];
  if (!known) return null;
  return (
    <section aria-labelledby="history">
      <h2 id="history">State history</h2>
      <ol class="history">
        {task.launched && (
          <li>
            <Clock at={task.launched} /> <State of="staging" />
          </li>
        )}
        {known.statuses.map((it, at) => (
          <li key={at}>
            <Clock at={it.timestamp} /> <State of={it.state.replace('TASK_', '').toLowerCase()} />
            {it.message && <span class="muted">{it.message}</span>}
          </li>
        ))}
      </ol>
    </section>
  );
}

function Runs({ all, shown }: { all: Task[]; shown: Task }) {
  if (all.length < 2) return null;
  return (
    <section aria-labelledby="runs">
      <h2 id="runs">Runs with this task ID</h2>
      <ul class="history">
        {all.map((it) => (
          <li key={it.key}>
            <Clock at={it.launched} />{' '}
            <a href={to(taskPage(it.framework, it.id), { run: it.container })} aria-current={it === shown ? 'true' : undefined}>
              <State of={it.state} />
            </a>
          </li>
        ))}
      </ul>
    </section>
  );
}

/** Earlier tasks of the same name and framework, whatever their ids. */
function Siblings({ task }: { task: Task }) {
  const field = task.service ? 'service' : task.job ? 'job' : 'name';
  const same = `framework=${task.framework} ${field}=${quoted(task[field] ?? '')}`;
  const where = `${same} id!=${quoted(task.id)}`;
  const answer = useAnswer<{ rows: Task[]; matched: number }>(
    call('tepui/v1/list/tasks', { where, sort: '-launched', limit: 5, columns: [...TASK_LINK_FIELDS, 'state', 'launched'].join() }),
  );
  const rows = answer.value.value?.rows ?? [];
  if (rows.length === 0) return null;
  return (
    <section aria-labelledby="siblings">
      <h2 id="siblings">
        <a href={to(['tasks'], { where: same })}>Other tasks {field === 'name' ? 'named' : 'of'} {nameOf(task)}</a>
      </h2>
      <ul class="history">
        {rows.map((it) => (
          <li key={it.key}>
            <Clock at={it.launched} /> <State of={it.state} />{' '}
            <TaskLink of={it}>{suffixOf(it) || it.id}</TaskLink>
          </li>
        ))}
      </ul>
    </section>
  );
}

export default function Page({ framework, id }: { framework: string; id: string }) {
  const { query } = usePlace();
  const list = useList<Task>('list/tasks', { where: `framework=${framework} id=${quoted(id)}`, sort: '-launched', limit: 20 });
  const runs = list.rows.value;
  if (list.problem.value && !runs) return <Problem of={list.problem.value} />;
  if (!runs) return <Loading />;
  const task = runs.find((it) => it.container === query.run) ?? runs[0];
  if (!task) {
    return (
      <Notice isPage title="Task not found">
        <p>
          The master retains only a framework&apos;s most recent tasks. <a href={to(['events'], { where: `task=${quoted(id)}` })}>View task events</a>
        </p>
      </Notice>
    );
  }
  const page = taskPage(framework, id);
  const isOver = ENDED.includes(task.state);
  const executor = task.executor || task.id;
  const isNewest = task === runs[0];
  const isGroup = groupOf(task) !== undefined;
  const source = { agent: task.agent, framework, executor, container: isNewest && !isGroup ? undefined : task.container, task: isGroup ? id : undefined };
  const hasRun = task.agent && !['error', 'dropped'].includes(task.state);
  return (
    <div class="page task">
      <Head
        title={nameOf(task)}
        state={
          <>
            <span class="suffix">{suffixOf(task)}</span>
            <State of={task.state} />
          </>
        }
      >
        {task.state === 'running' && !who.value.readonly && (
          <a class="button" href={to(['shell', framework, id])} target="_blank" data-key="s">
            Terminal
          </a>
        )}
        {!isOver && (
          <Act isDanger needs="teardown_frameworks" deed={`kill tasks of ${task.framework_name || task.framework}`} to={task} question={() => kill(task)}>
            Kill
          </Act>
        )}
      </Head>
      <Outcome task={task} />
      <div class="beside">
        <div>
          {hasRun && <UsageCharts key={id} of={{ framework, task: id }} />}
          <Tabs
            page={page}
            all={[
              ['output', 'Logs', () => (hasRun ? <Logs source={source} /> : <NoLogs />)],
              ['files', 'Files', () => (hasRun ? <Files agent={task.agent} top={sandboxOf(source)} page={page} /> : <NoLogs />)],
              ['events', 'Events', () => <Events within={`task=${quoted(id)}`} />],
            ]}
          />
        </div>
        <aside class="panel" aria-label="Task details">
          <Facts
            of={[
              [task.service ? 'Service' : 'Job', (task.service || task.job) && <WorkloadLink of={task} />],
              ['Agent', <AgentLink id={task.agent} host={task.host} />],
              ['Framework', <FrameworkLink id={framework} name={task.framework_name} />],
              ['Role', task.role],
              ['User', task.user],
              ['CPUs', `${count(task.cpus)}${task.cpus_measured !== undefined ? `, ${count(task.cpus_measured)} in use` : ''}`],
              ['Memory', `${megabytes(task.mem)}${task.mem_measured !== undefined ? `, ${megabytes(task.mem_measured)} in use` : ''}`],
              ['Disk', task.disk && megabytes(task.disk)],
              ['GPUs', task.gpus && count(task.gpus) + gpuLoad(task)],
              ['Ports', task.ports?.join(', ')],
              ['Health', task.healthy !== undefined && <State of={task.healthy ? 'healthy' : 'unhealthy'} />],
              ['Launched', task.launched && <DateTime at={task.launched} />],
              ['Time in state', <Ago at={task.since} />],
              ['Labels', Object.keys(task.labels ?? {}).some((it) => !it.startsWith('tepui.')) && <Pairs of={task.labels} />],
              ['ID', <code>{task.id}</code>],
            ]}
          />
          {task.executor && <SameExecutor task={task} />}
          <History task={task} />
          <Runs all={runs} shown={task} />
          <Siblings task={task} />
        </aside>
      </div>
    </div>
  );
}

