//! What people do with apps, groups, instances and deployments, each with the question before it.

import { signal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { type Parameters } from '../kit/address';
import { ask } from '../kit/api';
import type { Definition } from '../kit/definition';
import type { Question } from '../kit/dialog';
import { count, counted, dateTime } from '../kit/format';
import { hostName } from '../kit/hosts';
import { isWithin } from './apps';
import { Busy, newWay, queryOf } from './busy';
import { versionsOf, type Versions } from './definition';
import { call, shortOf } from './links';
import { isPod, pathOf, type App, type Canary } from './live';
import { change } from './plan';
import { podTaskOf } from './rows';
import { ReleasedByDeletion } from './storage';

/** Instances whose end wants the name typed. */
const MANY = 20;
/** Apps that a question names. */
const NAMED = 8;

const kindOf = (it: App): string => (it.pod ? 'pod' : 'service');

const tasksOf = (it: App) => it.running + it.staged;

const ends = (tasks: number) => (tasks === 0 ? 'No instances are running.' : tasks === 1 ? '1 instance will be stopped.' : `${count(tasks)} instances will be stopped.`);

/** A change of one app or pod. */
function about(app: string) {
  const way = newWay();
  const touches = (id: string) => id === app;
  const send = (method: string, subresource = '', body?: unknown, more: Parameters = {}) =>
    change(method, pathOf(app, subresource), { ...queryOf(way, touches), ...more }, body);
  const scaleTo = (instances: number) => (isPod(app) ? send('POST', 'scale', { instances }) : send('PUT', '', { instances }));
  return { busy: <Busy way={way} touches={touches} />, send, scaleTo };
}

function Instances({ value, onChange }: { value: number; onChange(value: number): void }) {
  return (
    <label class="field">
      <span>Instances</span>
      <input type="number" name="instances" min="0" step="1" required autofocus value={Number.isNaN(value) ? '' : value} onInput={(event) => onChange(event.currentTarget.valueAsNumber)} />
    </label>
  );
}

export function scale(app: App): Question {
  const { busy, scaleTo } = about(app.id);
  const wanted = signal(app.instances);
  const Wanted = () => <Instances value={wanted.value} onChange={(it) => (wanted.value = it)} />;
  return {
    title: `Scale ${app.id}?`,
    verb: 'Scale',
    isHarmless: true,
    children: (
      <>
        <p>
          Currently {counted(app.instances, 'instance')} desired, {count(app.running)} running.
        </p>
        <Wanted />
        {busy}
      </>
    ),
    command: () => `tepui service scale ${app.id} ${Number.isNaN(wanted.value) ? 0 : wanted.value}`,
    act: () => scaleTo(wanted.value),
    done: `Scaling ${app.id}.`,
  };
}

export function suspend(app: App): Question {
  const { busy, scaleTo } = about(app.id);
  return {
    title: `Suspend ${app.id}?`,
    verb: 'Suspend',
    children: (
      <>
        <p>{ends(tasksOf(app))} The definition is kept, so you can resume the {kindOf(app)} later.</p>
        {busy}
      </>
    ),
    command: () => `tepui service scale ${app.id} 0`,
    act: () => scaleTo(0),
    done: `Suspending ${app.id}.`,
  };
}

/** How many there were before somebody suspended it. */
async function formerly(id: string): Promise<number> {
  const before = versionsOf(await ask<Versions>(call(pathOf(id, 'versions'))))[1];
  if (!before) return 1;
  const { instances, scaling } = await ask<{ instances?: number; scaling?: { instances: number } }>(call(pathOf(id, `versions/${before}`)));
  return instances || scaling?.instances || 1;
}

export function resume(app: App): Question {
  const { busy, scaleTo } = about(app.id);
  const wanted = signal(1);
  // Somebody may write before it is known.
  let isWritten = false;
  const write = (it: number) => {
    isWritten = true;
    wanted.value = it;
  };
  formerly(app.id).then((it) => isWritten || (wanted.value = it)).catch(() => {});
  const Wanted = () => <Instances value={wanted.value} onChange={write} />;
  return {
    title: `Resume ${app.id}?`,
    verb: 'Resume',
    isHarmless: true,
    children: (
      <>
        <Wanted />
        {busy}
      </>
    ),
    command: () => `tepui service scale ${app.id} ${wanted.value}`,
    act: () => scaleTo(wanted.value),
    done: `Resuming ${app.id}.`,
  };
}

export function restart(app: App): Question {
  const { busy, send } = about(app.id);
  return {
    title: `Restart ${app.id}?`,
    verb: 'Restart',
    isHarmless: true,
    children: (
      <>
        <p>{counted(tasksOf(app), 'running instance')} will be replaced in a rolling restart, following the {kindOf(app)}'s upgrade strategy.</p>
        {busy}
      </>
    ),
    command: () => `tepui service restart ${app.id}`,
    act: () => send('POST', 'restart'),
    done: `Restarting ${app.id}.`,
  };
}

/** `then` leads away from what is no more. */
export function destroy(app: App, then: () => void): Question {
  const tasks = tasksOf(app);
  return {
    title: `Delete ${app.id}?`,
    verb: 'Delete',
    ...((tasks > MANY || app.resident) && { typed: app.id }),
    children: (
      <>
        <p>
          The {kindOf(app)} <strong>{app.id}</strong> and its definition will be deleted. {ends(tasks)}
          {!app.resident && ' This cannot be undone.'}
        </p>
        {app.resident && <ReleasedByDeletion services={[app.id]} />}
      </>
    ),
    command: () => `tepui service delete ${app.id}`,
    act: async () => {
      await change('DELETE', pathOf(app.id), { force: true });
      then();
    },
    done: `Deleting ${app.id}.`,
  };
}

/** `from` is a moment: versions are times. */
export function rollBack(app: string, version: string, definition: Definition, difference: ComponentChildren): Question {
  const { busy, send } = about(app);
  const when = dateTime(Date.parse(version) / 1000);
  return {
    title: `Roll back ${app} to ${when}?`,
    verb: 'Roll back',
    isHarmless: true,
    children: (
      <>
        <p>This restores the earlier definition:</p>
        {difference}
        {busy}
      </>
    ),
    command: () => `tepui service rollback ${app} ${version}`,
    act: () => send('PUT', '', isPod(app) ? definition : { version }, { rollback: true }),
    done: `Rolling back ${app} to the version from ${when}.`,
  };
}

export function promote(app: string, canary: Canary): Question {
  const force = canary.ready < canary.instances;
  return {
    title: `Promote the canaries of ${app}?`,
    verb: force ? 'Promote anyway' : 'Promote',
    isHarmless: !force,
    children: (
      <p>
        {force && `Only ${count(canary.ready)} of ${counted(canary.instances, 'canary is', 'canaries are')} up. `}
        The new version will replace all old instances, following the upgrade strategy.
      </p>
    ),
    command: () => `tepui service promote ${app}${force ? ' --force' : ''}`,
    act: () => change('POST', `tepui/v1/promote${app}`, { force }),
    done: `Promoting ${app}.`,
  };
}

export function kill(app: string, task: string, host: string): Question {
  const { busy, send } = about(app);
  const isFewer = signal(false);
  const instance = podTaskOf(task)?.instance;
  return {
    title: 'Kill this instance?',
    verb: 'Kill',
    children: (
      <>
        <p>
          Instance <code>{shortOf(instance ?? task)}</code> of {app} on {hostName(host)} will be killed and replaced.
        </p>
        <label class="check">
          <input type="checkbox" onChange={(event) => (isFewer.value = event.currentTarget.checked)} />
          Do not replace it: scale {app} down by one
        </label>
        {busy}
      </>
    ),
    act: () => send('DELETE', instance ? `instances/${instance}` : `tasks/${task}`, undefined, { scale: isFewer.value }),
    done: 'Killing the instance.',
  };
}

/** Failures of before count no more. */
export function launchNow(app: string): Promise<unknown> {
  return change('DELETE', `v2/queue${app}/delay`);
}

export function createGroup(within: string): Question {
  const name = signal('');
  const path = () => `${within === '/' ? '' : within}/${name.value.trim().replace(/^\/+|\/+$/g, '')}`;
  return {
    title: 'Create group',
    verb: 'Create group',
    isHarmless: true,
    children: (
      <label class="field">
        <span>Name (in {within === '/' ? 'the root group' : within})</span>
        <input name="group" required autofocus spellcheck={false} autocomplete="off" onInput={(event) => (name.value = event.currentTarget.value)} />
      </label>
    ),
    act: () => change('POST', 'v2/groups', {}, { id: path() }),
    done: 'Group created.',
  };
}

/** Apps with their instances, as far as there is room. */
function Named({ apps, say }: { apps: App[]; say: (it: App) => string }) {
  return (
    <ul class="named">
      {apps.slice(0, NAMED).map((it) => (
        <li key={it.id}>
          {it.id} <span class="muted">{say(it)}</span>
        </li>
      ))}
      {apps.length > NAMED && <li class="muted">and {count(apps.length - NAMED)} more</li>}
    </ul>
  );
}

export function scaleGroup(group: string, apps: App[]): Question {
  const way = newWay();
  const touches = (id: string) => isWithin(id, group);
  const factor = signal(2);
  const after = (it: App) => Math.ceil(it.instances * (factor.value || 0));
  const What = () => <Named apps={apps} say={(it) => `${count(it.instances)} → ${count(after(it))}`} />;
  return {
    title: `Scale ${group}?`,
    verb: 'Scale',
    isHarmless: true,
    children: (
      <>
        <label class="field">
          <span>Scale factor (applies to every service)</span>
          <input type="number" name="factor" min="0" step="any" required autofocus defaultValue="2" onInput={(event) => (factor.value = event.currentTarget.valueAsNumber)} />
        </label>
        <What />
        <Busy way={way} touches={touches} />
      </>
    ),
    act: () => change('PUT', `v2/groups${group}`, queryOf(way, touches), { scaleBy: factor.value }),
    done: `Scaling ${group}.`,
  };
}

export function destroyGroup(group: string, apps: App[], then: () => void): Question {
  const tasks = apps.reduce((sum, it) => sum + tasksOf(it), 0);
  const resident = apps.filter((it) => it.resident).map((it) => it.id);
  return {
    title: `Delete ${group}?`,
    verb: 'Delete',
    ...((tasks > MANY || resident.length > 0) && { typed: group }),
    children: (
      <>
        <p>
          The group <strong>{group}</strong> {apps.length === 0 ? 'has no services and' : 'and everything in it'} will be deleted.
          {tasks > 0 && ` ${counted(tasks, 'instance')} will be stopped.`} {resident.length === 0 && 'This cannot be undone.'}
        </p>
        <Named apps={apps} say={(it) => counted(tasksOf(it), 'instance')} />
        {resident.length > 0 && <ReleasedByDeletion services={resident} />}
      </>
    ),
    act: async () => {
      await change('DELETE', `v2/groups${group}`, { force: true });
      then();
    },
    done: `Deleting ${group}.`,
  };
}

export function undo(deployment: string, what: string, difference?: ComponentChildren): Question {
  return {
    title: `Roll back the deployment of ${what}?`,
    verb: 'Roll back',
    // With a diff, an earlier version of the service exists to return to.
    isHarmless: difference !== undefined,
    dismiss: 'Keep deploying',
    children: (
      <>
        <p>All changes in this deployment will be reverted, and any services it created will be removed.</p>
        {difference}
      </>
    ),
    act: () => change('DELETE', `v2/deployments/${deployment}`),
    done: 'Rolling back the deployment.',
  };
}

export function cancel(deployment: string, what: string): Question {
  return {
    title: `Cancel the deployment of ${what}?`,
    verb: 'Cancel deployment',
    dismiss: 'Keep deploying',
    children: (
      <p>
        The deployment stops at its current step. Old and new instances keep running until the next change. Use <em>Roll back</em> to restore the previous version.
      </p>
    ),
    act: () => change('DELETE', `v2/deployments/${deployment}`, { force: true }),
    done: 'Deployment cancelled.',
  };
}
