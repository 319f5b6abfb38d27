//! A service's deployment: its instances by version, why a release fails, and the way back.

import type { JSX } from 'preact';
import { useEffect, useMemo } from 'preact/hooks';
import { useAnswer } from '../kit/ask';
import { now } from '../kit/connection';
import { Act } from '../kit/dialog';
import { Diff } from '../kit/diff';
import { count } from '../kit/format';
import { hostName } from '../kit/hosts';
import { Output } from '../kit/output';
import { Ago, Clock, DateTime, State, type Mark } from '../kit/small';
import { Short } from '../kit/table';
import { rollBack, undo } from './actions';
import { plain, versionsOf, type Versions } from './definition';
import { isAbout, useEvents, type Event } from './happened';
import { call, shortOf, to } from './links';
import { deployments, framework, pathOf, useFollowed, type App } from './live';
import { Colored } from './logs';
import { progressOf, type VersionProgress } from './progress';
import { ReleaseStatus } from './release';
import { instancePage, sourceOf, timeOf, wordOf, type Whole } from './rows';

const TAIL_LINES = 10;
const TAIL_POLL_MS = 3000;
/** The reason of a deployment that a user has ended or replaced. */
const CANCELED = 'The upgrade has been cancelled';

/** The instance that explains why a release fails. */
interface Evidence {
  task: string;
  agent: string | undefined;
  host: string;
  message: string;
}

function lastFailureOf({ lastTaskFailure: it }: Whole): Evidence | undefined {
  return it && { task: it.taskId, agent: it.slaveId, host: it.host, message: it.message || wordOf(it.state) };
}

/** Why the current version is failing, if it is. */
function evidenceOf(app: Whole, row: App, current: VersionProgress): Evidence | undefined {
  const unhealthy = current.failing.find((it) => it.state === 'TASK_RUNNING');
  if (unhealthy) {
    const cause = unhealthy.healthCheckResults.find((it) => !it.alive)?.lastFailureCause;
    return { task: unhealthy.id, agent: unhealthy.slaveId, host: unhealthy.host, message: cause ? `Health check failed: ${cause}` : 'Health check failed' };
  }
  const failure = app.lastTaskFailure;
  if (!failure || failure.version < current.key) return undefined;
  const isOngoing = row.state === 'delayed' || (row.deploying && failure.timestamp >= app.version) || current.failing.some((it) => it.id === failure.taskId);
  return isOngoing ? lastFailureOf(app) : undefined;
}

/** The deployment that the scheduler has rolled back on its own, unless the service has changed since. */
function useAutomaticRollback(app: Whole): Event | undefined {
  const [last] = useEvents(['deployment_failed'], (it) => isAbout(it, app.id));
  // The rollback's version is made with the event, and is at most a few milliseconds newer.
  return last && last.reason !== CANCELED && timeOf(app.version)! <= timeOf(last.timestamp)! + 1 ? last : undefined;
}

function LogTail({ task, agent }: { task: string; agent: string }): JSX.Element | null {
  const output = useMemo(() => new Output(sourceOf(task, agent, framework.value), 'both', TAIL_POLL_MS), [task, agent, framework.value]);
  useEffect(() => {
    void output.follow();
    return () => output.close();
  }, [output]);
  const lines = output.blocks.value.flat().slice(-TAIL_LINES);
  if (output.problem.value && lines.length === 0) return <p>Its logs are not available: {output.problem.value.message}</p>;
  if (output.isKnown.value && lines.length === 0) return <p>It wrote no logs.</p>;
  return (
    <div class="log wrap" role="log" aria-live="off" aria-label="Last log lines" tabIndex={0}>
      {lines.map((it) => (
        <div key={`${it.stream}:${it.at}`}>
          <Colored text={it.text} />
        </div>
      ))}
    </div>
  );
}

/** Goes back to the version that still serves, or else to the previous one. A first version has no button. */
function RollBack({ app, serving }: { app: Whole; serving: string | undefined }): JSX.Element | null {
  const changed = app.versionInfo.lastConfigChangeAt;
  const versions = useFollowed<Versions>(call(pathOf(app.id, 'versions')), (it) => it.apps.has(app.id)).value.value;
  const previous = versionsOf(versions ?? []).find((it) => it < changed);
  const before = useAnswer<Partial<Whole>>(previous && call(pathOf(app.id, `versions/${previous}`))).value.value;
  // One failed release can replace another, and then the previous version never served.
  const target = serving && serving < (before?.versionInfo?.lastConfigChangeAt ?? '') ? serving : previous;
  const definition = useFollowed<object>(target && call(pathOf(app.id, `versions/${target}`)), () => false).value.value;
  if (!target || !before || !definition) return null;
  // Reverting the deployment keeps the old instances, while a new deployment would replace them.
  const deployment = target === previous && app.version === changed ? app.deployments[0] : undefined;
  const difference = <Diff before={plain(app)} after={plain(definition)} />;
  return (
    <Act needs="change" question={() => (deployment ? undo(deployment.id, app.id, difference) : rollBack(app.id, target, plain(definition), difference))}>
      Roll back
    </Act>
  );
}

function InstanceLink({ of, children }: { of: Evidence; children: string }): JSX.Element {
  return <a href={to(instancePage(of.task), { agent: of.agent })}>{children}</a>;
}

function FailureDetails({ of }: { of: Evidence }): JSX.Element {
  return (
    <>
      <p>
        Instance <code>{shortOf(of.task)}</code> on {hostName(of.host)}: <strong>{of.message}</strong> <InstanceLink of={of}>View logs</InstanceLink>
      </p>
      {of.agent && <LogTail task={of.task} agent={of.agent} />}
    </>
  );
}

function Count({ of, mark }: { of: number; mark: Mark }): JSX.Element {
  return of > 0 ? <State of={count(of)} mark={mark} /> : <span class="muted">0</span>;
}

function ProgressBar({ of, desired }: { of: VersionProgress; desired: number }): JSX.Element {
  const total = Math.max(1, desired, of.healthy + of.starting + of.failing.length);
  const width = (instances: number) => ({ width: `${(instances / total) * 100}%` });
  return (
    <span class="rollout-bar" aria-hidden="true">
      <i class="running" style={width(of.healthy)} />
      <i class="changing" style={width(of.starting)} />
      <i class="failed" style={width(of.failing.length)} />
    </span>
  );
}

export function Rollout({ app, row }: { app: Whole; row: App }): JSX.Element {
  const versions = progressOf(app, row.old, row.checked ?? false, now.peek());
  const evidence = evidenceOf(app, row, versions[0]!);
  const rolledBack = useAutomaticRollback(app);
  const last = lastFailureOf(app);
  const deadline = deployments.value.find((it) => it.id === app.deployments[0]?.id)?.deadline;
  const serving = versions.find((it) => !it.isCurrent && it.healthy > 0)?.key;
  const { release } = row;
  // A release has its own button.
  const back = !release && <RollBack app={app} serving={serving} />;
  const [newer, older] = release?.canary ? ['canary', 'stable'] : ['current', 'outdated'];
  const desiredOf = (it: VersionProgress) => (row.daemon ? 0 : ((it.isCurrent ? release?.canary?.instances : undefined) ?? row.instances));
  return (
    <section class="panel block rollout" aria-label="Deployment">
      <div class="head">
        <h2>Deployment</h2>
        {row.deploying ? <State of="in progress" mark="changing" /> : <span class="muted">last change <Ago at={timeOf(app.version)} /> ago</span>}
        {deadline && (
          <span class="muted">
            rolls back at <Clock at={deadline} /> if not complete
          </span>
        )}
        <span class="space" />
        {row.deploying && <a href={to(['deployments'])}>View steps</a>}
        {row.deploying && versions.length > 1 && !evidence && back}
      </div>
      <Short<VersionProgress>
        label="Versions in this deployment"
        rows={versions}
        columns={[
          { name: 'version', title: 'Version', width: 235, line: 1, show: (it) => <DateTime at={timeOf(it.key)} /> },
          { name: 'role', title: 'Status', width: 75, line: 1, show: (it) => (it.isCurrent ? <strong>{newer}</strong> : older) },
          { name: 'bar', title: 'Progress', isWide: true, width: 60, show: (it) => <ProgressBar of={it} desired={desiredOf(it)} /> },
          { name: 'starting', title: 'Starting', width: 70, isNumber: true, line: 2, show: (it) => <Count of={it.starting} mark="changing" /> },
          { name: 'healthy', title: row.checked ? 'Healthy' : 'Running', width: 70, isNumber: true, line: 2, show: (it) => <Count of={it.healthy} mark="running" /> },
          { name: 'failing', title: 'Failing', width: 70, isNumber: true, line: 2, show: (it) => <Count of={it.failing.length} mark="failed" /> },
        ]}
      />
      {release && <ReleaseStatus service={app.id} of={release} />}
      {evidence ? (
        <div class="callout failed block">
          <div class="head">
            <State of={row.deploying ? 'This release is failing' : 'Instances are failing'} mark="failed" />
            <span class="space" />
            {back}
          </div>
          <FailureDetails of={evidence} />
        </div>
      ) : rolledBack ? (
        <div class="callout failed block">
          <State of="The last release was rolled back" mark="failed" />
          <p>
            It failed <Ago at={timeOf(rolledBack.timestamp)} /> ago: {rolledBack.reason}.
          </p>
          {last && (app.lastTaskFailure?.version === rolledBack.plan?.version || rolledBack.reason?.includes(last.task)) && <FailureDetails of={last} />}
        </div>
      ) : (
        last && (
          <p class="muted">
            Last failure <Ago at={timeOf(app.lastTaskFailure?.timestamp)} /> ago on {hostName(last.host)}: {last.message} <InstanceLink of={last}>View logs</InstanceLink>
          </p>
        )
      )}
    </section>
  );
}
