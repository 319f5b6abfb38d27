//! The form's parts for a job's image, and for the network and volumes of its container.

import type { JSX } from 'preact';
import { call as masterCall } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { read, type Place } from '../kit/definition';
import { Choice, Entries, Labelled, Part, plainText, put, Text, type Draft } from '../kit/fields';
import { isConsole } from '../kit/mount';

const CONTAINER: Place = ['container'];
const IMAGE: Place = ['container', 'image'];
const NETWORK_MODE: Place = ['container', 'network'];
const NETWORK_NAME: Place = ['container', 'networkName'];
const VOLUMES: Place = ['container', 'volumes'];

const NETWORK_MODES: [string, string][] = [
  ['HOST', 'Host'],
  ['BRIDGE', 'Bridge'],
  ['USER', 'Virtual network'],
];

const ACCESS_MODES: [string, string][] = [
  ['RW', 'Read and write'],
  ['RO', 'Read-only'],
];

/** A container is nothing without an image. It stays while it has a network or a volume that would be lost. */
function takeImage(draft: Draft, image: string): void {
  const hasSettings = Boolean(read(draft.value, NETWORK_NAME) ?? read(draft.value, [...VOLUMES, 0]));
  if (!image) return put(draft, [hasSettings ? IMAGE : CONTAINER, undefined]);
  const isNew = read(draft.value, CONTAINER) === undefined;
  return isNew ? put(draft, [CONTAINER, { type: 'DOCKER', image }]) : put(draft, [IMAGE, image]);
}

export function Image({ draft }: { draft: Draft }): JSX.Element {
  const value = read(draft.value, IMAGE);
  return (
    <Labelled draft={draft} at={IMAGE} label="Docker image" hint="Leave empty to run as a process on the agent.">
      {(marks) => <input {...plainText} {...marks} value={typeof value === 'string' ? value : ''} onInput={(event) => takeImage(draft, event.currentTarget.value.trim())} />}
    </Labelled>
  );
}

/** Suggests the virtual networks, and also takes the name of a CNI or Docker network. */
function NetworkName({ draft }: { draft: Draft }): JSX.Element {
  const known = useAnswer<{ networks: { name: string }[] }>(isConsole ? masterCall('tepui/v1/networks') : undefined);
  const name = String(read(draft.value, NETWORK_NAME) ?? '');
  return (
    <Labelled draft={draft} at={NETWORK_NAME} label="Network name">
      {(marks) => (
        <>
          <input {...plainText} {...marks} required list="networks" value={name} onInput={(event) => put(draft, [NETWORK_NAME, event.currentTarget.value.trim() || undefined])} />
          <datalist id="networks">
            {known.value.value?.networks.map((network) => (
              <option key={network.name} value={network.name} />
            ))}
          </datalist>
        </>
      )}
    </Labelled>
  );
}

function Network({ draft }: { draft: Draft }): JSX.Element {
  if (read(draft.value, ['container', 'networkInfos', 0]) !== undefined) {
    return (
      <p class="hint">
        This job lists its networks in <code>networkInfos</code>. Switch to <em>JSON or YAML</em> to change them.
      </p>
    );
  }
  const isNamed = read(draft.value, NETWORK_MODE) === 'USER' || read(draft.value, NETWORK_NAME) !== undefined;
  return (
    <div class="amounts">
      <Choice draft={draft} at={NETWORK_MODE} label="Network mode" of={NETWORK_MODES} onChange={(mode) => put(draft, [NETWORK_MODE, mode], [NETWORK_NAME, undefined])} />
      {isNamed && <NetworkName draft={draft} />}
    </div>
  );
}

function Volume({ draft, at }: { draft: Draft; at: Place }): JSX.Element {
  const hostPath = [...at, 'hostPath'];
  const external = [...at, 'external'];
  const isExternal = read(draft.value, external) !== undefined;
  const setType = (type: string) => {
    if (type === 'external') put(draft, [hostPath, undefined], [external, { name: '', provider: '' }]);
    else put(draft, [external, undefined], [hostPath, '']);
  };
  return (
    <>
      <Labelled draft={draft} at={[...at, 'type']} label="Volume type">
        {(marks) => (
          <select {...marks} value={isExternal ? 'external' : 'hostPath'} onChange={(event) => setType(event.currentTarget.value)}>
            <option value="hostPath">Host path</option>
            <option value="external">External</option>
          </select>
        )}
      </Labelled>
      <Text draft={draft} at={[...at, 'containerPath']} label="Container path" isKept />
      {isExternal ? (
        <>
          <Text draft={draft} at={[...external, 'name']} label="Volume name" isKept />
          <Text draft={draft} at={[...external, 'provider']} label="Driver" isKept />
        </>
      ) : (
        <Text draft={draft} at={hostPath} label="Host path" isKept />
      )}
      <Choice draft={draft} at={[...at, 'mode']} label="Mode" of={ACCESS_MODES} />
    </>
  );
}

export function NetworkAndVolumes({ draft }: { draft: Draft }): JSX.Element {
  return (
    <Part title="Network and volumes">
      {read(draft.value, CONTAINER) === undefined ? (
        <p class="hint">Name an image to choose these. A process uses the network and the files of its host.</p>
      ) : (
        <>
          <Network draft={draft} />
          <Entries draft={draft} at={VOLUMES} what="volume" fresh={() => ({ containerPath: '', hostPath: '', mode: 'RW' })} show={(at) => <Volume draft={draft} at={at} />} />
        </>
      )}
    </Part>
  );
}
