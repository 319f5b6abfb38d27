//! What a service runs and stores: its images, its mounts, and the state of its persistent volumes.

import type { JSX } from 'preact';
import type { Choice } from '../kit/browse';
import { read, type Definition, type Json } from '../kit/definition';
import { count, counted, megabytes } from '../kit/format';
import { quoted } from '../kit/known';
import { Facts } from '../kit/small';
import { Short } from '../kit/table';
import { plain } from './definition';
import { to } from './links';
import { framework } from './live';
import { InstanceVolumeActions } from './moves';
import type { Whole } from './rows';
import { AbsentVolumes, useVolumes, VOLUME_COLUMNS, type Volume } from './storage';

/** Volumes that are listed here. The Volumes page has all. */
const MAX_ROWS = 5;
const ORDER: Volume['state'][] = ['away', 'in_use', 'idle', 'released'];

const listOf = (it: Json | undefined): Definition[] => (Array.isArray(it) ? (it as Definition[]) : []);

function sourceOf(volume: Definition | undefined): string {
  const size = read(volume, ['persistent', 'size']);
  if (size !== undefined) return `persistent, ${megabytes(Number(size))}`;
  if (volume?.secret) return 'secret';
  if (volume?.external) return `external, ${read(volume, ['external', 'name'])}`;
  return String(volume?.hostPath ?? volume?.host ?? 'ephemeral');
}

/** Returns each path in a container, with what is mounted there. */
function mountsOf(definition: Definition): string[] {
  const ofPod = listOf(definition.containers).flatMap((it) => listOf(it.volumeMounts));
  const podMounts = ofPod.map((mount) => `${mount.mountPath} (${sourceOf(listOf(definition.volumes).find((it) => it.name === mount.name))})`);
  // A persistent volume at an absolute path is stored as two entries, of which one mounts the other.
  const volumes = listOf(read(definition, ['container', 'volumes']));
  const targetOf = (mount: Definition) => volumes.find((it) => it.persistent && it.containerPath === mount.hostPath) ?? mount;
  const shown = volumes.filter((it) => !volumes.some((other) => other !== it && targetOf(other) === it));
  return [...new Set(podMounts), ...shown.map((it) => `${it.containerPath} (${sourceOf(targetOf(it))})`)];
}

function Digests({ of }: { of: NonNullable<Whole['images']> }): JSX.Element {
  return (
    <ul class="digests">
      {of.map(({ image, digest, tasks }) => (
        <li key={`${image}@${digest}`}>
          <code>{digest}</code> <span class="muted">{of.length > 1 && `${image}, ${counted(tasks.length, 'task')}`}</span>
        </li>
      ))}
    </ul>
  );
}

export function Contents({ app }: { app: Whole }): JSX.Element | null {
  const definition = plain(app);
  const images = app.pod ? app.pod.containers.map((it) => it.image?.id) : [read(definition, ['container', 'docker', 'image'])];
  const image = [...new Set(images.filter(Boolean))].join(', ');
  const facts: [string, string | JSX.Element][] = [
    ['Image', image && <code>{image}</code>],
    ['Digest', app.images ? <Digests of={app.images} /> : ''],
    ['Volumes', mountsOf(definition).join(', ')],
    ['Configuration files', listOf(definition.files).map((it) => it.path).join(', ')],
  ];
  return facts.some(([, value]) => value) ? <Facts of={facts} /> : null;
}

/** Shows nothing if the masters cannot list volumes. */
export function ServiceVolumes({ service }: { service: string }): JSX.Element | null {
  const { volumes = [] } = useVolumes({ service, framework: framework.value });
  if (volumes.length === 0) return null;
  const actions: Choice<Volume> = { name: 'actions', title: 'Actions', width: 170, line: 1, show: (volume) => <InstanceVolumeActions of={volume} all={volumes} /> };
  const shown = volumes.toSorted((one, other) => ORDER.indexOf(one.state) - ORDER.indexOf(other.state)).slice(0, MAX_ROWS);
  return (
    <section class="block" aria-labelledby="volumes">
      <div class="title">
        <h2 id="volumes">Persistent volumes</h2>
        <a href={to(['volumes'], { where: `service=${quoted(service)}` })}>{volumes.length > MAX_ROWS ? `All ${count(volumes.length)}` : 'Manage'}</a>
      </div>
      {shown[0]!.state === 'away' && (
        <ul class="concerns">
          <AbsentVolumes volumes={volumes} />
        </ul>
      )}
      <Short label="Persistent volumes" rows={shown} columns={[...VOLUME_COLUMNS, actions]} />
    </section>
  );
}
