//! One instance: what it writes, its files, and how it does.

import { call, to, usePlace } from '../../kit/address';
import { Act } from '../../kit/dialog';
import { Files } from '../../kit/files';
import { Logs } from '../../kit/logs';
import { Loading, Notice, Problem } from '../../kit/notice';
import { sandboxOf } from '../../kit/output';
import { Head, Tabs } from '../../kit/parts';
import { Ago, Facts, markOf, State } from '../../kit/small';
import { kill } from '../actions';
import { ContainerLinks } from '../containers';
import { HealthOf, healthOf, portNames, Ports } from '../instances';
import { framework, statusPathOf, useFollowed } from '../live';
import { appOf, instancePage, podTaskOf, shortOf, timeOf, wordOf, type Whole } from '../rows';
import { AppLink } from '../small';
import { TerminalLink } from '../terminal';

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
  const page = instancePage(id);
  const source = { agent, framework: framework.value, executor: ofPod?.executor ?? id, task: ofPod && id };
  const outcome = failure ? failure.message || failure.state : container?.message;
  return (
    <div class="page task">
      <Head title={ofPod ? `Container ${ofPod.container} of ${path}` : `Instance of ${path}`} state={<State of={state} />}>
        {state === 'running' && <TerminalLink task={id} />}
        {isAlive && (
          <Act needs="change" question={() => kill(path, id, task.host)}>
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
        <aside aria-label="Instance details">
          <Facts
            of={[
              [ofPod ? 'Pod' : 'App', <AppLink id={path} />],
              ['Containers', task?.containers && <ContainerLinks of={task} current={id} />],
              ['Host', task?.host ?? failure?.host],
              ['Ports', task && task.ports.length > 0 && <Ports host={task.host} ports={task.ports} names={app ? portNames(app) : []} />],
              ['Health', isAlive && <HealthOf health={healthOf(task)} />],
              ['Last check failure', task?.healthCheckResults.find((it) => !it.alive)?.lastFailureCause],
              ['IP address', task?.ipAddresses.map((it) => it.ipAddress).join(', ')],
              ['Uptime', task?.startedAt && <Ago at={timeOf(task.startedAt)} />],
              ['Finished', failure && <><Ago at={timeOf(failure.timestamp)} /> ago</>],
              ['Volumes', task?.localVolumes.map((it) => it.containerPath).join(', ')],
              ['Instance', <code title={id}>{shortOf(id)}</code>],
              ['Agent', <code>{agent}</code>],
            ]}
          />
          {isAlive && <p><a href={to(['apps', ...path.split('/').filter(Boolean)])}>All instances</a></p>}
        </aside>
      </div>
    </div>
  );
}

export default function Page({ id }: { id: string }) {
  return <One key={id} wanted={id} />;
}
