//! One app: how it does, what it is, what it was, and why it does not run.

import { useLocation } from 'preact-iso';
import { Act } from '../../kit/dialog';
import { count, counted } from '../../kit/format';
import { quoted } from '../../kit/known';
import { page } from '../../kit/load';
import { isConsole } from '../../kit/mount';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Go, Head, Tabs, type Tab } from '../../kit/parts';
import { Shape, State } from '../../kit/small';
import { destroy, restart, resume, scale, suspend } from '../actions';
import { appPage, editPage, groupPage, parentOf } from '../apps';
import { Autoscaling } from '../autoscaling';
import { ServiceCharts } from '../charts';
import { Configuration } from '../configuration';
import { Containers } from '../containers';
import { Contents, ServiceVolumes } from '../contents';
import { plain } from '../definition';
import { Endpoints, routeErrorsOf, useEndpoints, type EndpointTable } from '../endpoints';
import { Explain, reasonOf } from '../explain';
import { Happened } from '../happened';
import { Instances } from '../instances';
import { call, path, to } from '../links';
import { apps, problem, statusPathOf, useFollowed, type App } from '../live';
import { ServiceLogs } from '../logs';
import { hasMoveConcern, MoveConcern, rebalance } from '../moves';
import { Rollout } from '../rollout';
import type { Queued, Whole } from '../rows';
import { AppState, GroupLink, Health } from '../small';
import { Urls } from '../urls';
import { Versions } from '../versions';

const Events = page(() => import('../../cluster/events').then((it) => ({ default: it.Events })));

/** What somebody should know before anything else. */
function Concerns({ app, row, queued, routeErrors }: { app: Whole; row: App | undefined; queued: Queued | undefined; routeErrors: string[] }) {
  if (!queued && routeErrors.length === 0 && !app.imageWarning && !(row && hasMoveConcern(row))) return null;
  const mark = queued?.unplaceable ? 'failed' : 'changing';
  return (
    <ul class="concerns">
      {queued && (
        <li class={mark}>
          <Shape mark={mark} />
          <span>
            {queued.unplaceable ? `This service ${queued.unplaceable}` : `${counted(queued.count, 'instance is', 'instances are')} waiting: ${reasonOf(queued)}`}.{' '}
            <a href={to(appPage(app.id), { tab: 'explain' })}>View details</a>
          </span>
        </li>
      )}
      {row && <MoveConcern row={row} />}
      {app.imageWarning && (
        <li class="changing">
          <Shape mark="changing" />
          <span>{app.imageWarning.split('`').map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}.</span>
        </li>
      )}
      {routeErrors.map((it) => (
        <li key={it} class="failed">
          <Shape mark="failed" />
          <span class="route-error">Route disabled: {it}</span>
        </li>
      ))}
    </ul>
  );
}

function Overview({ app, row, endpoints }: { app: Whole; row: App | undefined; endpoints: EndpointTable | undefined }) {
  const isBalanced = endpoints?.services.some((it) => it.balancers?.length) ?? false;
  const Charts = plain(app).autoscale ? Autoscaling : ServiceCharts;
  return (
    <>
      <Contents app={app} />
      <div class="service-overview">
        {row && <Rollout app={app} row={row} />}
        <Urls app={app} table={endpoints} />
      </div>
      <Charts service={app.id} isBalanced={isBalanced} />
      {row?.resident && <ServiceVolumes service={app.id} />}
      <h2>Instances</h2>
      <Instances app={app} row={row} />
    </>
  );
}

function Buttons({ app, row }: { app: Whole; row: App }) {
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
      {isConsole && !row.daemon && row.instances > 1 && (
        <Act needs="change" question={() => rebalance(app, row)}>
          Rebalance
        </Act>
      )}
      <Act needs="change" question={() => (isSuspended ? resume(row) : suspend(row))}>
        {isSuspended ? 'Resume' : 'Suspend'}
      </Act>
      <Act isDanger needs="change" question={() => destroy(row, leave)}>
        Delete
      </Act>
    </>
  );
}

function One({ id }: { id: string }) {
  const row = apps.value?.find((it) => it.id === id);
  const answer = useFollowed<{ app: Whole }>(call(statusPathOf(id), { embed: 'app.images' }), (it) => it.apps.has(id));
  const isWaiting = (row?.waiting ?? 0) > 0;
  const queue = useFollowed<{ queue: Queued[] }>(isWaiting ? call(`tepui/v1/queue${id}`) : undefined, (it) => it.apps.has(id));
  const endpoints = useEndpoints(id);
  const app = answer.value.value?.app;
  if (answer.problem.value?.status === 404) {
    return (
      <Notice isPage title={`Service ${id} not found`}>
        <a href={to([])}>All services</a>
      </Notice>
    );
  }
  if (!app) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  const { pod } = app;
  const queued = isWaiting ? queue.value.value?.queue[0] : undefined;
  return (
    <div class="services-section page full">
      <Head title={id} state={row && <AppState of={row} />}>
        {row && <Buttons app={app} row={row} />}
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
              of={row.daemon ? `${count(row.running)} running, one per agent` : `${count(row.running)} of ${counted(row.instances, 'instance')} running`}
              mark={row.running >= row.instances ? (row.instances === 0 ? 'ended' : 'running') : 'changing'}
            />
            <Health of={row} />
          </>
        )}
      </p>
      <Concerns app={app} row={row} queued={queued} routeErrors={routeErrorsOf(endpoints.value.value)} />
      <Tabs
        page={path(appPage(id))}
        all={[
          ['overview', 'Overview', () => <Overview app={app} row={row} endpoints={endpoints.value.value} />],
          ['logs', 'Logs', () => <ServiceLogs app={app} />],
          ...(pod ? [['containers', 'Containers', () => <Containers pod={pod} />] satisfies Tab] : []),
          ['endpoints', 'Endpoints', () => <Endpoints answer={endpoints} />],
          ['configuration', 'Configuration', () => <Configuration app={app} />],
          ['versions', 'Versions', () => <Versions app={id} />],
          ['explain', 'Explain', () => <Explain app={app} row={row} queued={queued} />],
          ['events', 'Events', () => (isConsole ? <Events within={`service=${quoted(id)}`} /> : <Happened app={id} />)],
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
