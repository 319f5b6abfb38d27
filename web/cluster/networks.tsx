//! The dialogs that create and remove virtual networks.

import { signal } from '@preact/signals';
import { call } from '../kit/address';
import { order } from '../kit/api';
import type { Question } from '../kit/dialog';
import { plainText } from '../kit/fields';
import { shellWord } from '../kit/format';

const change = (body: object) => order(call('tepui/v1/networks/update'), body);

/** Proposes the first /16 from 10.64.0.0 that no network starts in. The masters check the rest. */
function proposeSubnet(taken: string[]): string {
  let second = 64;
  while (taken.some((subnet) => subnet.startsWith(`10.${second}.`))) second += 1;
  return `10.${second}.0.0/16`;
}

export function createNetwork(takenSubnets: string[], onCreated: (name: string) => void): Question {
  const [name, subnet] = [signal(''), signal(proposeSubnet(takenSubnets))];
  return {
    title: 'Create network',
    verb: 'Create network',
    isHarmless: true,
    children: (
      <>
        <p>Each task on it gets an address that all hosts reach. Its traffic is not encrypted. A network named TEAM.NAME belongs to that team.</p>
        <label class="field">
          <span>Name</span>
          <input {...plainText} required placeholder="apps" onInput={(event) => (name.value = event.currentTarget.value.trim())} />
        </label>
        <label class="field">
          <span>Subnet, which nothing else uses</span>
          <input {...plainText} required defaultValue={subnet.peek()} onInput={(event) => (subnet.value = event.currentTarget.value.trim())} />
        </label>
      </>
    ),
    command: () => `tepui network create ${shellWord(name.value || 'NAME')} --subnet ${shellWord(subnet.value)}`,
    act: async () => {
      await change({ create: { name: name.value, subnet: subnet.value } });
      onCreated(name.value);
    },
    done: 'Network created.',
  };
}

export function removeNetwork(name: string, onRemoved: () => void): Question {
  return {
    title: `Remove the network ${name}?`,
    verb: 'Remove',
    children: <p>It must have no tasks. Services and jobs that name it cannot start afterwards.</p>,
    command: () => `tepui network remove ${shellWord(name)}`,
    act: async () => {
      await change({ remove: { name } });
      onRemoved();
    },
    done: `Removed ${name}.`,
  };
}
