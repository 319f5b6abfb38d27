//! The persistent volumes that the masters list: their columns, and the actions on released ones.

import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { call as serverCall } from '../kit/address';
import { send, type Refused } from '../kit/api';
import { useAnswer } from '../kit/ask';
import type { Choice } from '../kit/browse';
import type { Question } from '../kit/dialog';
import { count, dateTime, megabytes } from '../kit/format';
import { hostName } from '../kit/hosts';
import { Bar, Shape, State, Until, type Mark } from '../kit/small';
import { apps, framework } from './live';
import { AgentLink } from './master';
import { change } from './plan';

const POLL_SECONDS = 3;
/** Volumes that a confirmation names. */
const NAMED = 8;

/** A row of `/tepui/v1/volumes`. Only the volumes of services have `service` and `instance`. */
interface ListedVolume {
  id: string;
  service?: string;
  instance?: string;
  index?: number;
  framework_id?: string;
  role: string;
  agent_id: string;
  host: string;
  container_path: string;
  root?: string;
  size_mb: number;
  used_mb?: number;
  state: 'in_use' | 'idle' | 'released' | 'away';
  /** Why its agent takes no tasks. */
  reason?: string;
  released_at?: number;
  purge_at?: number;
}

export interface Volume extends ListedVolume {
  key: string;
}

/** Follows the volumes that match `query`. A scheduler's own port lists only that scheduler's. */
export function useVolumes(query: { service?: string | undefined; framework?: string }): { volumes: Volume[] | undefined; problem: Refused | undefined } {
  const { value, problem } = useAnswer<{ volumes: ListedVolume[] }>(serverCall('tepui/v1/volumes', query), POLL_SECONDS);
  const volumes = value.value?.volumes.map((it) => ({ ...it, key: [it.agent_id, it.role, it.id, it.released_at].join(' ') }));
  return { volumes, problem: problem.value };
}

const MARKS: Record<Volume['state'], Mark> = { in_use: 'running', idle: 'ended', released: 'changing', away: 'failed' };

function Use({ of }: { of: Volume }): JSX.Element {
  if (of.used_mb === undefined) return <span class="muted">not measured</span>;
  return (
    <span class="amount">
      <Bar kind="actual" used={of.used_mb} total={of.size_mb} /> {megabytes(of.used_mb)}
    </span>
  );
}

const nameOf = (it: Volume): string => `${it.container_path}${it.index === undefined ? '' : ` #${it.index}`}`;

export const VOLUME_COLUMNS: Choice<Volume>[] = [
  { name: 'name', title: 'Volume', sort: 'container_path,index', isWide: true, line: 1, show: (it) => <span title={it.id}>{nameOf(it)}</span> },
  { name: 'state', title: 'State', width: 110, sort: 'state', line: 2, show: (it) => <State of={it.state} mark={MARKS[it.state]} /> },
  { name: 'host', title: 'Agent', width: 150, sort: 'host', line: 2, show: (it) => <AgentLink id={it.agent_id} host={it.host} /> },
  { name: 'size_mb', title: 'Size', width: 90, sort: '-size_mb', isNumber: true, show: (it) => megabytes(it.size_mb) },
  { name: 'used_mb', title: 'Used', width: 170, sort: '-used_mb', isSpare: true, show: (it) => <Use of={it} /> },
  { name: 'purge_at', title: 'Purged', caption: 'purged', width: 110, sort: 'purge_at', line: 2, show: (it) => <Until at={it.purge_at} /> },
];

export function describe(it: Volume): string {
  const used = it.used_mb === undefined ? '' : `${megabytes(it.used_mb)} of `;
  return `${nameOf(it)}${it.service ? ` of ${it.service}` : ''} on ${hostName(it.host)} (${used}${megabytes(it.size_mb)})`;
}

/** An item of a list of concerns for each volume whose agent takes no tasks. */
export function AbsentVolumes({ volumes }: { volumes: Volume[] }): JSX.Element {
  const absent = volumes.filter((volume) => volume.state === 'away');
  return (
    <>
      {absent.slice(0, NAMED).map((volume) => (
        <li key={volume.key} class="failed">
          <Shape mark="failed" />
          <span>
            {nameOf(volume)} {volume.service && `of ${volume.service} `}is away: {volume.reason ?? `${hostName(volume.host)} takes no tasks`}. Bring that host back, or wipe the volume to start with an empty one.
          </span>
        </li>
      ))}
      {absent.length > NAMED && <li class="muted">and {count(absent.length - NAMED)} more</li>}
    </>
  );
}

/** Names the volumes that the deletion of `services` releases. */
export function ReleasedByDeletion({ services }: { services: string[] }): JSX.Element | null {
  const { volumes, problem } = useVolumes({ service: services.length === 1 ? services[0] : undefined, framework: framework.value });
  // An earlier release keeps no data.
  if (!volumes) return problem ? <p>The persistent volumes cannot be listed, and their data may be deleted for good.</p> : <p class="muted">Listing the persistent volumes…</p>;
  const held = volumes.filter((it) => it.state !== 'released' && services.includes(it.service ?? ''));
  if (held.length === 0) return null;
  return (
    <>
      <p>
        These volumes will be released. Their agents keep the data for 24 hours by default, and until then you can restore it under <em>Volumes</em>.
      </p>
      <ul class="named sentence">
        {held.slice(0, NAMED).map((it) => (
          <li key={it.key}>{describe(it)}</li>
        ))}
        {held.length > NAMED && <li class="muted">and {count(held.length - NAMED)} more</li>}
      </ul>
    </>
  );
}

/** An instance's volumes are restored together. Returns the released ones of a service, by instance. */
function releasedInstances(all: Volume[], of: Volume): Volume[][] {
  const instances = new Map<string | undefined, Volume[]>();
  for (const it of all) {
    if (it.state !== 'released' || it.service !== of.service || it.framework_id !== of.framework_id) continue;
    instances.set(it.instance, [...(instances.get(it.instance) ?? []), it]);
  }
  return [...instances.values()];
}

function restoreBodyOf(volumes: Volume[]): object {
  const { instance, agent_id: agent, host, role } = volumes[0]!;
  return { instance, agent, host, role, volumes: volumes.map(({ id, root }) => ({ id, root })) };
}

/** Restores `volume` of `service`, and those of other instances that the user selects. */
export function restore(service: string, volume: Volume, all: Volume[]): Question {
  const instances = releasedInstances(all, volume);
  const isChosen = (it: Volume[]) => it[0]!.instance === volume.instance;
  const selected = signal(instances.filter(isChosen));
  const select = (it: Volume[], isSelected: boolean) => (selected.value = isSelected ? [...selected.value, it] : selected.value.filter((other) => other !== it));
  const exists = apps.value?.some((it) => it.id === service);
  return {
    title: `Restore volumes of ${service}?`,
    verb: 'Restore',
    isHarmless: !exists,
    children: (
      <>
        <p>
          {exists
            ? 'An instance starts on the restored data, in place of a current one. The volumes of the replaced instance are released, and can be restored in turn.'
            : `${service} is created again from its last definition. Instances whose volumes you do not restore start empty.`}
        </p>
        {instances.map((it) => (
          <label key={it[0]!.key} class="check">
            <input type="checkbox" defaultChecked={isChosen(it)} disabled={isChosen(it)} onChange={(event) => select(it, event.currentTarget.checked)} />
            <span class="sentence">
              {it.map(describe).join(', ')}, released {dateTime(it[0]!.released_at!)}
            </span>
          </label>
        ))}
      </>
    ),
    act: () => change('POST', `tepui/v1/restore${service}`, {}, { instances: selected.value.map(restoreBodyOf) }),
    done: `Restoring the volumes of ${service}.`,
  };
}

/** Only masters purge, so this works only in the console. */
export function purge(volume: Volume): Question {
  return {
    title: 'Purge this volume?',
    verb: 'Purge',
    typed: volume.service ?? volume.container_path,
    children: <p class="sentence">The data of {describe(volume)} will be deleted. This cannot be undone.</p>,
    act: () => send(serverCall('tepui/v1/volumes', { agent: volume.agent_id, id: volume.id }), { method: 'DELETE' }),
    done: 'Purging the volume.',
  };
}
