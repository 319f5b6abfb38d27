//! One app: how it does, what it is, what it was, and why it does not run.

import { useLocation } from 'preact-iso';
import { call, to } from '../../kit/address';
import { Act } from '../../kit/dialog';
import { count, counted } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Go, Head, Tabs, type Tab } from '../../kit/parts';
import { Ago, Shape, State } from '../../kit/small';
import { destroy, restart, resume, scale, suspend } from '../actions';
import { appPage, editPage, groupPage, parentOf } from '../apps';
import { Configuration } from '../configuration';
import { Containers } from '../containers';
import { Endpoints, routeErrorsOf, useEndpoints } from '../endpoints';
import { Explain, reasonOf } from '../explain';
import { Happened } from '../happened';
import { Instances } from '../instances';
import { apps, problem, statusPathOf, useFollowed, type App } from '../live';
import { instancePage, timeOf, type Failure, type Queued, type Whole } from '../rows';
import { AppState, GroupLink, Health } from '../small';
import { Versions } from '../versions';

/** How the last one that failed has ended, and what it wrote. */
function LastFailure({ of }: { of: Failure }) {
  return (
    <li>
      <Shape mark="failed" />
      <span>
        Last failure <Ago at={timeOf(of.timestamp)} /> ago on {of.host}: <strong>{of.message || of.state}</strong>{' '}
        <a href={to(instancePage(of.taskId), { agent: of.slaveId })}>View logs</a>
      </span>
    </li>
  );
}

/** What somebody should know before anything else. */
function Concerns({ app, row, queued, routeErrors }: { app: Whole; row: App | undefined; queued: Queued | undefined; routeErrors: string[] }) {
  const page = appPage(app.id);
  if (!queued && !row?.deploying && !app.lastTaskFailure && routeErrors.length === 0) return null;
  return (
    <ul class="concerns">
      {queued && (
        <li>
          <Shape mark="changing" />
          <span>
            {count(queued.count)} {queued.count === 1 ? 'instance is waiting' : 'instances are waiting'}: {reasonOf(queued)}. <a href={to(page, { tab: 'explain' })}>View details</a>
          </span>
        </li>
      )}
      {row?.deploying && (
        <li>
          <Shape mark="changing" />
          <span>
            Deployment in progress{row.old > 0 && `: ${counted(row.old, 'outdated instance')} left to replace`}. <a href={to(['deployments'])}>View progress</a>
          </span>
        </li>
      )}
      {routeErrors.map((it) => (
        <li key={it}>
          <Shape mark="failed" />
          <span class="route-error">Route disabled: {it}</span>
        </li>
      ))}
      {app.lastTaskFailure && <LastFailure of={app.lastTaskFailure} />}
    </ul>
  );
}

function Buttons({ row }: { row: App }) {
  const { route } = useLocation();
  const isSuspended = row.instances === 0;
  const leave = () => route(to(groupPage(parentOf(row.id))));
  return (
    <>
      <Go to={to(editPage(row.id))}>Edit</Go>
      <Act needs="change" question={() => scale(row)}>
        Scale
      </Act>
      <Act needs="change" question={() => restart(row)}>
        Restart
      </Act>
      <Act needs="change" question={() => (isSuspended ? resume(row) : suspend(row))}>
        {isSuspended ? 'Resume' : 'Suspend'}
      </Act>
      <Act needs="change" question={() => destroy(row, leave)}>
        Delete
      </Act>
    </>
  );
}

function One({ id }: { id: string }) {
  const row = apps.value?.find((it) => it.id === id);
  const answer = useFollowed<{ app: Whole }>(call(statusPathOf(id)), (it) => it.apps.has(id));
  const isWaiting = (row?.waiting ?? 0) > 0;
  const queue = useFollowed<{ queue: Queued[] }>(isWaiting ? call(`tepui/v1/queue${id}`) : undefined, (it) => it.apps.has(id));
  const endpoints = useEndpoints(id);
  const app = answer.value.value?.app;
  if (answer.problem.value?.status === 404) {
    return (
      <Notice isPage title={`App ${id} not found`}>
        <a href={to([])}>All apps</a>
      </Notice>
    );
  }
  if (!app) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  const { pod } = app;
  const queued = isWaiting ? queue.value.value?.queue[0] : undefined;
  return (
    <div class="page full">
      <Head title={id} state={row && <AppState of={row} />}>
        {row && <Buttons row={row} />}
      </Head>
      <p class="sum">
        {parentOf(id) !== '/' && (
          <span>
            Group: <GroupLink id={parentOf(id)} />
          </span>
        )}
        {row && (
          <>
            <State
              of={row.daemon ? `${count(row.running)} running, one per agent` : `${count(row.running)} of ${count(row.instances)} instances running`}
              mark={row.running >= row.instances ? (row.instances === 0 ? 'ended' : 'running') : 'changing'}
            />
            <Health of={row} />
          </>
        )}
      </p>
      <Concerns app={app} row={row} queued={queued} routeErrors={routeErrorsOf(endpoints.value.value)} />
      <Tabs
        page={appPage(id)}
        all={[
          ['instances', 'Instances', () => <Instances app={app} />],
          ...(pod ? [['containers', 'Containers', () => <Containers pod={pod} />] satisfies Tab] : []),
          ['endpoints', 'Endpoints', () => <Endpoints answer={endpoints} />],
          ['configuration', 'Configuration', () => <Configuration app={app} />],
          ['versions', 'Versions', () => <Versions app={id} />],
          ['explain', 'Explain', () => <Explain app={app} row={row} queued={queued} />],
          ['events', 'Events', () => <Happened app={id} />],
        ]}
      />
    </div>
  );
}

export default function Page({ id }: { id: string }) {
  // The stream tells pods from apps.
  if (!apps.value) return problem.value ? <Problem of={problem.value} /> : <Loading />;
  return <One key={id} id={`/${id}`} />;
}
