//! Deployments: the steps of each, how far they are, and the way back.

import { useMemo } from 'preact/hooks';
import { Act } from '../../kit/dialog';
import { count } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Ago, Clock, Shape, State } from '../../kit/small';
import { cancel, undo } from '../actions';
import { useEvents } from '../happened';
import { call } from '../links';
import { apps, deployments, useFollowed, type App } from '../live';
import { Actions, targetOf, type Action, type Step } from '../plan';
import { Sentence } from '../release';
import { timeOf } from '../rows';
import { AppLink } from '../small';

interface Deployment {
  id: string;
  version: string;
  affectedApps: string[];
  affectedPods: string[];
  steps: Step[];
  currentStep: number;
  totalSteps: number;
}

/** Apps that a heading names. */
const NAMED = 3;

const nameOf = (ids: string[]) => `${ids.slice(0, NAMED).join(', ')}${ids.length > NAMED ? ` and ${count(ids.length - NAMED)} more` : ''}`;

/** How far an action is. */
function Progress({ of, app }: { of: Action; app: App | undefined }) {
  if (!app) return null;
  const fresh = app.running - app.old;
  const parts =
    of.action.startsWith('Stop')
      ? [`${count(app.running + app.staged)} remaining`]
      : [
          `${count(Math.max(0, fresh))} of ${count(app.instances)} running`,
          // The count includes outdated instances.
          app.checked && app.old === 0 && `${count(app.healthy)} healthy`,
          app.old > 0 && `${count(app.old)} outdated`,
          app.waiting > 0 && `${count(app.waiting)} waiting`,
          app.unplaceable,
        ];
  return <span class="muted">: {parts.filter(Boolean).join(', ')}</span>;
}

function Steps({ of, known }: { of: Deployment; known: Map<string, App> }) {
  return (
    <ol class="steps">
      {of.steps.map((step, index) => {
        const at = index + 1;
        const state = at < of.currentStep ? 'complete' : at === of.currentStep ? 'in progress' : 'pending';
        return (
          <li key={at} aria-current={at === of.currentStep ? 'step' : undefined}>
            <Shape mark={at < of.currentStep ? 'running' : at === of.currentStep ? 'changing' : 'ended'} />
            <div>
              <span class="muted">
                Step {at}, {state}
              </span>
              <Actions of={step.actions} more={(it) => at === of.currentStep && <Progress of={it} app={known.get(targetOf(it))} />} />
            </div>
          </li>
        );
      })}
    </ol>
  );
}

function One({ of, known }: { of: Deployment; known: Map<string, App> }) {
  const ids = [...of.affectedApps, ...of.affectedPods];
  const name = nameOf(ids);
  const more = deployments.value.find((it) => it.id === of.id);
  const waits = (more?.waits_for ?? []).length > 0;
  return (
    <article class="panel deployment" aria-label={`Deployment of ${name}`}>
      <div class="head">
        <h2>{name || 'No instance changes'}</h2>
        <State of={waits ? 'queued' : `step ${of.currentStep} of ${of.totalSteps}`} mark="changing" />
        <span class="muted">
          for <Ago at={timeOf(of.version)} />
          {more?.deadline && (
            <>
              , rolls back at <Clock at={more.deadline} /> if not complete
            </>
          )}
        </span>
        <span class="space" />
        <div class="buttons">
          <Act needs="change" question={() => undo(of.id, name)}>
            Roll back
          </Act>
          <Act isDanger needs="change" question={() => cancel(of.id, name)}>
            Cancel
          </Act>
        </div>
      </div>
      <Steps of={of} known={known} />
      {ids.map((id) => {
        const release = known.get(id)?.release;
        if (release?.deployment !== of.id) return null;
        const { canary } = release;
        return (
          <p key={id}>
            <strong>{canary && canary.ready >= canary.instances ? `${id} waits for promotion` : id}:</strong> <Sentence text={release.text} />
          </p>
        );
      })}
    </article>
  );
}

const ENDS = ['deployment_success', 'deployment_failed'];
/** Of those that have ended. */
const SHOWN = 50;

/** As far as the leader remembers them. */
function Ended() {
  const events = useEvents(ENDS, () => true);
  if (events.length === 0) return null;
  return (
    <section class="panel block" aria-labelledby="ended">
      <h2 id="ended">Recent deployments</h2>
      <ul class="events">
        {events.slice(0, SHOWN).map((it) => {
          const ids = [...new Set((it.plan?.steps ?? []).flatMap((step) => step.actions.map(targetOf)))];
          const isDone = it.eventType === 'deployment_success';
          return (
            <li key={it.key}>
              <Clock at={timeOf(it.timestamp)} />
              <State of={isDone ? 'succeeded' : 'failed'} mark={isDone ? 'running' : 'failed'} />
              <span class="apps-of">
                {ids.slice(0, NAMED).map((id) => (
                  <AppLink key={id} id={id} />
                ))}
                {ids.length > NAMED && <span class="muted">and {count(ids.length - NAMED)} more</span>}
                {ids.length === 0 && <span class="muted">no instance changes</span>}
                {it.reason && <span class="muted">{it.reason}</span>}
              </span>
            </li>
          );
        })}
      </ul>
    </section>
  );
}

export default function Page() {
  const answer = useFollowed<Deployment[]>(call('v2/deployments'), (it) => it.deployments);
  const all = answer.value.value;
  const known = useMemo(() => new Map((apps.value ?? []).map((it) => [it.id, it])), [apps.value]);
  if (!all) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  return (
    <div class="services-section page deployments">
      <Head title="Deployments" />
      {all.length === 0 ? (
        <Notice title="No active deployments">
          <p class="muted">Every change to a service starts a deployment, which runs until all instances reach the desired state.</p>
        </Notice>
      ) : (
        all.map((it) => <One key={it.id} of={it} known={known} />)
      )}
      <Ended />
    </div>
  );
}
