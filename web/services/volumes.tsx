//! The form's parts for volumes and fetched files.

import type { ComponentChildren, JSX } from 'preact';
import { read, write, type Definition, type Json, type Place } from '../kit/definition';
import { Amount, Check, Choice, Entries, Part, put, Remove, Text, type Draft } from '../kit/fields';

const VOLUMES: Place = ['container', 'volumes'];

export const volumesOf = (definition: Definition): Definition[] => {
  const volumes = read(definition, VOLUMES);
  return Array.isArray(volumes) ? (volumes as Definition[]) : [];
};

/** Volumes need a container, and a container that has nothing else is removed with the last one. */
function withVolumes(definition: Definition, volumes: Definition[]): Definition {
  const container = { type: 'MESOS', ...(definition.container as Definition | undefined), volumes };
  const isBare = volumes.length === 0 && Object.keys(container).length === 2;
  return write(definition, ['container'], isBare ? undefined : container) as Definition;
}

export const isSecretFile = (volume: Json): boolean => read(volume, ['secret']) !== undefined;

interface VolumeListProps {
  draft: Draft;
  /** `volume` or `secret file` */
  what: string;
  /** Selects this list's entries of `container.volumes`. */
  includes(volume: Json): boolean;
  fresh: Definition;
  show(at: Place, volume: Definition): ComponentChildren;
}

export function VolumeList({ draft, what, includes, fresh, show }: VolumeListProps): JSX.Element {
  const entries = [...volumesOf(draft.value).entries()].filter(([, it]) => includes(it));
  const change = (edit: (volumes: Definition[]) => Definition[]) => draft.put(withVolumes(draft.value, edit(volumesOf(draft.value))));
  return (
    <div class="entries">
      {entries.map(([index, volume], number) => (
        <div key={index} class="entry" role="group" aria-label={`${what[0]!.toUpperCase()}${what.slice(1)} ${number + 1}`}>
          {show([...VOLUMES, index], volume)}
          <Remove what={`${what} ${number + 1}`} onClick={() => change((all) => all.toSpliced(index, 1))} />
        </div>
      ))}
      <button type="button" onClick={() => change((all) => [...all, fresh])}>
        Add {what}
      </button>
    </div>
  );
}

/** The field that makes a volume one of each type, with its initial value. */
const TYPES: Record<string, [label: string, initial: Json]> = {
  hostPath: ['Host path', ''],
  persistent: ['Persistent', { size: 1024 }],
  external: ['External', { name: '', provider: 'dvdi', options: { 'dvdi/driver': '' } }],
};

const typeOf = (volume: Definition): string => ['persistent', 'external'].find((it) => read(volume, [it])) ?? 'hostPath';

function Volume({ draft, at, volume }: { draft: Draft; at: Place; volume: Definition }): JSX.Element {
  const type = typeOf(volume);
  const setType = (next: string) => put(draft, [[...at, type], undefined], [[...at, next], TYPES[next]![1]], [[...at, 'mode'], 'RW']);
  const id = [...at, 'type'].join('.');
  return (
    <>
      <div class="field">
        <label htmlFor={id}>Volume type</label>
        <select id={id} value={type} onChange={(event) => setType(event.currentTarget.value)}>
          {Object.entries(TYPES).map(([name, [label]]) => (
            <option key={name} value={name}>
              {label}
            </option>
          ))}
        </select>
      </div>
      <Text draft={draft} at={[...at, 'containerPath']} label="Container path" isKept />
      {type === 'hostPath' && <Text draft={draft} at={[...at, 'hostPath']} label="Host path" isKept />}
      {type === 'persistent' && <Amount draft={draft} at={[...at, 'persistent', 'size']} label="Size (MB)" whole />}
      {type === 'external' && (
        <>
          <Text draft={draft} at={[...at, 'external', 'name']} label="Volume name" isKept />
          <Text draft={draft} at={[...at, 'external', 'options', 'dvdi/driver']} label="Driver" isKept />
        </>
      )}
      {type !== 'persistent' && <Choice draft={draft} at={[...at, 'mode']} label="Access" of={[['RW', 'Read-write'], ['RO', 'Read-only']]} />}
    </>
  );
}

export function Volumes({ draft }: { draft: Draft }): JSX.Element {
  return (
    <Part title="Volumes" hint="A persistent volume pins its instance to one agent. An external volume follows the instance to any agent.">
      <VolumeList
        draft={draft}
        what="volume"
        includes={(it) => !isSecretFile(it)}
        fresh={{ containerPath: '', hostPath: '', mode: 'RW' }}
        show={(at, volume) => <Volume draft={draft} at={at} volume={volume} />}
      />
      {volumesOf(draft.value).some((it) => typeOf(it) === 'persistent') && (
        <Text draft={draft} at={['role']} label="Role" hint="Volumes are reserved for this role. Leave it empty to use the scheduler's --mesos_role, or else the top-level group, such as shop for /shop/db." />
      )}
    </Part>
  );
}

export function FetchedFiles({ draft }: { draft: Draft }): JSX.Element {
  return (
    <Part title="Fetched files" hint="These are downloaded into the sandbox before an instance starts.">
      <Entries
        draft={draft}
        at={['fetch']}
        what="file"
        fresh={() => ({ uri: '', extract: true })}
        show={(at, file) => (
          <>
            <Text draft={draft} at={[...at, 'uri']} label="URI" isKept />
            <Text draft={draft} at={[...at, 'destPath']} label="Save as" />
            {/* Unlike other flags, this one is on by default. */}
            <label class="check">
              <input type="checkbox" checked={read(file, ['extract']) !== false} onChange={(event) => put(draft, [[...at, 'extract'], event.currentTarget.checked])} />
              Extract archive
            </label>
            <Check draft={draft} at={[...at, 'executable']} label="Executable" />
          </>
        )}
      />
    </Part>
  );
}
