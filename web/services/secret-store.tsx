//! The dialogs that create, replace and delete the stored secrets. No value is ever read back.

import { signal, type Signal } from '@preact/signals';
import type { JSX } from 'preact';
import { ask, Refused, send } from '../kit/api';
import type { Question } from '../kit/dialog';
import { plainText } from '../kit/fields';
import { shellWord } from '../kit/format';
import { call } from './links';

function addressOf(name: string): string {
  const segments = name.split('/');
  // A browser would resolve dots as a relative path, and send the value to another endpoint.
  if (segments.some((segment) => /^\.{0,2}$/.test(segment))) throw new Refused(400, 'Invalid name: expected words separated by single slashes, such as shop/db-password.');
  return call(`v2/secrets/${segments.map(encodeURIComponent).join('/')}`);
}

const store = (address: string, value: string) => send(address, { method: 'PUT', headers: { 'Content-Type': 'application/octet-stream' }, body: value });

function Value({ of: value }: { of: Signal<string> }): JSX.Element {
  return (
    <label class="field">
      <span>Value</span>
      <textarea {...plainText} required rows={3} onInput={(event) => (value.value = event.currentTarget.value)} />
    </label>
  );
}

export function createSecret(onCreated: () => void): Question {
  const [name, value] = [signal(''), signal('')];
  return {
    title: 'Create secret',
    verb: 'Create secret',
    isHarmless: true,
    children: (
      <>
        <p>Instances receive the value at launch. It cannot be viewed again.</p>
        <label class="field">
          <span>Name</span>
          <input {...plainText} required autofocus placeholder="shop/db-password" onInput={(event) => (name.value = event.currentTarget.value.trim().replace(/^\/+/, ''))} />
        </label>
        <Value of={value} />
      </>
    ),
    command: () => `tepui secret set ${shellWord(name.value || 'NAME')} --file FILE`,
    act: async () => {
      const address = addressOf(name.value);
      const { secrets } = await ask<{ secrets: string[] }>(call('v2/secrets'));
      if (secrets.includes(name.value)) throw new Refused(409, `Secret ${name.value} already exists. Choose another name, or set its value under Secrets in the console.`);
      await store(address, value.value);
      onCreated();
    },
    done: 'Secret created.',
  };
}

export function replaceSecret(name: string): Question {
  const value = signal('');
  return {
    title: `Set the value of ${name}`,
    verb: 'Set value',
    children: (
      <>
        <p>The present value is lost. Running tasks keep it until they are restarted.</p>
        <Value of={value} />
      </>
    ),
    command: () => `tepui secret set ${shellWord(name)} --file FILE`,
    act: () => store(addressOf(name), value.value),
    done: `Stored the new value of ${name}.`,
  };
}

export function deleteSecret(name: string, onDeleted: () => void): Question {
  return {
    title: `Delete the secret ${name}?`,
    verb: 'Delete',
    typed: name,
    children: <p>Running tasks keep its value. New tasks that refer to it cannot start.</p>,
    command: () => `tepui secret delete ${shellWord(name)}`,
    act: async () => {
      await send(addressOf(name), { method: 'DELETE' });
      onDeleted();
    },
    done: `Deleted ${name}.`,
  };
}
