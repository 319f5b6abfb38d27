//! One instance: what it writes, its files, and how it does.

import { usePlace } from '../../kit/address';
import { now } from '../../kit/connection';
import { Act } from '../../kit/dialog';
import { Files } from '../../kit/files';
import { Logs } from '../../kit/logs';
import { Loading, Notice, Problem } from '../../kit/notice';
import { sandboxOf } from '../../kit/output';
import { Head, Tabs } from '../../kit/parts';
import { Ago, Facts, markOf, State } from '../../kit/small';
import { kill } from '../actions';
import { ContainerLinks } from '../containers';
import { HealthOf, Ports } from '../instances';
import { call, path as fullPath, serviceAddress, shortOf } from '../links';
import { apps, framework, statusPathOf, useFollowed } from '../live';
import { AgentLink, TaskLink, TerminalLink } from '../master';
import { healthOf } from '../progress';
import { appOf, instancePage, podTaskOf, sourceOf, timeOf, unmappedPorts, wordOf, type Whole } from '../rows';
import { AppLink } from '../small';

function One({ wanted }: { wanted: string }) {
  const { query } = usePlace();
  const path = appOf(wanted);
  const answer = useFollowed<{ app: Whole }>(framework.value ? call(statusPathOf(path)) : undefined, (it) => it.apps.has(path));
  const app = answer.value.value?.app;
  if (!framework.value || (!app && !answer.problem.value)) return <Loading />;
  if (!app && answer.problem.value?.status !== 404) return <Problem of={answer.problem.value!} again={answer.again} />;
  // The endpoint table names a pod's instance and launch, but no container.
  const id = app?.tasks.find((it) => it.containers && it.id.replace(/\.[^.]+(\.\d+)$/, '$1') === wanted)?.id ?? wanted;
  const task = app?.tasks.find((it) => it.id === id || it.containers?.some((one) => one.id === id));
  const container = task?.containers?.find((it) => it.id === id);
  const ofPod = podTaskOf(id);
  const failure = app?.lastTaskFailure?.taskId === id ? app.lastTaskFailure : undefined;
  const agent = task?.slaveId ?? failure?.slaveId ?? query.agent;
  if (!agent) {
    return (
      <Notice isPage title="Instance not found">
        <AppLink id={path} />
      </Notice>
    );
  }
  const state = failure ? wordOf(failure.state) : task ? wordOf((container ?? task).state) : 'ended';
  const isAlive = task !== undefined && task.version !== undefined;
  const page = fullPath(instancePage(id));
  const source = sourceOf(id, agent, framework.value);
  const isChecked = apps.value?.find((it) => it.id === path)?.checked ?? false;
  const outcome = failure ? failure.message || failure.state : container?.message;
  return (
    <div class="services-section page task">
      <Head title={ofPod ? `Container ${ofPod.container} of ${path}` : `Instance ${shortOf(id)} of ${path}`} state={<State of={state} />}>
        {state === 'running' && <TerminalLink task={id} />}
        {isAlive && (
          <Act isDanger needs="change" question={() => kill(path, id, task.host)}>
            Kill
          </Act>
        )}
      </Head>
      {outcome && (
        <p class={`outcome ${markOf(state)}`}>
          <strong>{outcome}</strong>
        </p>
      )}
      <div class="beside">
        <div>
          <Tabs
            page={page}
            all={[
              ['logs', 'Logs', () => <Logs source={source} />],
              ['files', 'Files', () => <Files agent={agent} top={sandboxOf(source)} page={page} />],
            ]}
          />
        </div>
        <aside class="panel" aria-label="Instance details">
          <Facts
            of={[
              ['Service', <AppLink id={path} />],
              ['Index', task?.index],
              ['Containers', task?.containers && <ContainerLinks of={task} current={id} />],
              ['Agent', <AgentLink id={agent} host={task?.host ?? failure?.host} />],
              ['Ports', app && task && task.ports.length + unmappedPorts(app).length > 0 && <Ports app={app} task={task} />],
              ['Health', app && task && state === 'running' && <HealthOf health={healthOf(task, app, isChecked, now.peek())} />],
              ['Last check failure', task?.healthCheckResults.find((it) => !it.alive)?.lastFailureCause],
              ['IP address', task?.ipAddresses.map((it) => it.ipAddress).join(', ')],
              ['Uptime', task?.startedAt && <Ago at={timeOf(task.startedAt)} />],
              ['Finished', failure && <><Ago at={timeOf(failure.timestamp)} /> ago</>],
              ['Volumes', task?.localVolumes.map((it) => it.containerPath).join(', ')],
              ['Task', <TaskLink id={id} />],
            ]}
          />
          {isAlive && <p><a href={serviceAddress(path)}>All instances</a></p>}
        </aside>
      </div>
    </div>
  );
}

export default function Page({ id }: { id: string }) {
  return <One key={id} wanted={id} />;
}
