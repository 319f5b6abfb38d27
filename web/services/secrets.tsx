//! The form's parts for environment variables and secrets, which share the field `env`.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { useAnswer } from '../kit/ask';
import { read, write, type Definition, type Json, type Place } from '../kit/definition';
import { Act } from '../kit/dialog';
import { Labelled, NamedValues, Part, plainText, put, Remove, Text, type Draft } from '../kit/fields';
import { call } from './links';
import { createSecret } from './secret-store';
import { isSecretFile, VolumeList, volumesOf } from './volumes';

/** A variable's name, and the key of its secret in the definition's `secrets`. */
type SecretVariable = [name: string, key: string];

const objectAt = (definition: Definition, field: string): Definition => (definition[field] ?? {}) as Definition;

/** The keys of `secrets` that a definition refers to. */
function usedKeys(definition: Definition): (Json | undefined)[] {
  const users = [...Object.values(objectAt(definition, 'env')), ...volumesOf(definition), read(definition, ['container', 'docker', 'pullConfig'])];
  return users.map((it) => read(it, ['secret']));
}

/** Whether a file's template may read the secret. */
function isInTemplate(definition: Definition, key: string): boolean {
  const files = Array.isArray(definition.files) ? definition.files : [];
  return files.some((it) => read(it, ['template']) === true && String(read(it, ['content'])).includes(key));
}

/** A draft whose changes also remove the declarations of the secrets that they stop using. */
function pruning(draft: Draft): Draft {
  return {
    get value() {
      return draft.value;
    },
    faults: draft.faults,
    put(next) {
      const used = usedKeys(next);
      const unused = usedKeys(draft.value).filter((it) => typeof it === 'string' && it in objectAt(next, 'secrets') && !used.includes(it) && !isInTemplate(next, it));
      draft.put(unused.reduce<Json>((all, key) => write(all, ['secrets', key as string], undefined), next) as Definition);
    },
  };
}

/** Declares a stored secret unless the definition already does, and returns its key. */
function declare(draft: Draft, source: string): string {
  const secrets = objectAt(draft.value, 'secrets');
  const existing = Object.keys(secrets).find((it) => read(secrets, [it, 'source']) === source);
  if (existing !== undefined) return existing;
  let number = 0;
  while (`secret${number}` in secrets) number += 1;
  put(draft, [['secrets', `secret${number}`], { source }]);
  return `secret${number}`;
}

interface SecretChoiceProps {
  draft: Draft;
  at: Place;
  stored: string[];
  /** A key of `secrets`, or empty. */
  chosen: string;
  onChange(key: string): void;
}

function SecretChoice({ draft, at, stored, chosen, onChange }: SecretChoiceProps): JSX.Element {
  const source = String(read(draft.value, ['secrets', chosen, 'source']) ?? '');
  return (
    <Labelled draft={draft} at={at} label="Secret">
      {(marks) => (
        <select {...marks} value={source} onChange={(event) => onChange(declare(draft, event.currentTarget.value))}>
          {!source && <option value="">{stored.length > 0 ? 'Select a secret' : 'No secrets yet'}</option>}
          {[...new Set([...stored, source])].filter(Boolean).map((it) => (
            <option key={it} value={it}>
              {it}
            </option>
          ))}
        </select>
      )}
    </Labelled>
  );
}

export function Environment({ draft: whole }: { draft: Draft }): JSX.Element {
  const draft = pruning(whole);
  const answer = useAnswer<{ secrets: string[] }>(call('v2/secrets'));
  const stored = answer.value.value?.secrets ?? [];
  // Both lists are kept here, so that a name that briefly equals another while it is typed does not overwrite it.
  const initial = Object.entries(objectAt(draft.value, 'env'));
  const [plain, setPlain] = useState<Definition>(() => Object.fromEntries(initial.filter(([, it]) => read(it, ['secret']) === undefined)));
  const [secret, setSecret] = useState(() => initial.filter(([name]) => !Object.hasOwn(plain, name)).map(([name, it]): SecretVariable => [name, String(read(it, ['secret']))]));
  const update = (nextPlain: Definition, nextSecret: SecretVariable[]) => {
    setPlain(nextPlain);
    setSecret(nextSecret);
    // A row without a name is sent too if it has a secret, so that the scheduler rejects it.
    const references = nextSecret.filter(([name, key]) => name || key).map(([name, key]) => [name, { secret: key }]);
    put(draft, [['env'], { ...nextPlain, ...Object.fromEntries(references) }]);
  };
  const plainDraft: Draft = { value: { env: plain }, faults: draft.faults, put: (next) => update(objectAt(next, 'env'), secret) };
  return (
    <>
      <Part title="Environment variables">
        <NamedValues draft={plainDraft} at={['env']} what="variable" />
      </Part>
      <Part title="Secrets" hint="Instances receive a secret as an environment variable or as a file. The definition holds only its name.">
        {answer.problem.value && <p class="problem">Cannot list the secrets: {answer.problem.value.message}</p>}
        <div class="entries">
          {secret.map(([name, key], index) => {
            const isTaken = name !== '' && (Object.hasOwn(plain, name) || secret.findIndex(([it]) => it === name) < index);
            return (
              <div key={index} class="entry" role="group" aria-label={`Secret variable ${index + 1}`}>
                <label class="field">
                  <span>Variable</span>
                  <input {...plainText} aria-invalid={isTaken} value={name} onInput={(event) => update(plain, secret.with(index, [event.currentTarget.value, key]))} />
                </label>
                <SecretChoice draft={draft} at={['secretVariables', index]} stored={stored} chosen={key} onChange={(next) => update(plain, secret.with(index, [name, next]))} />
                <Remove what={`secret variable ${index + 1}`} onClick={() => update(plain, secret.toSpliced(index, 1))} />
                {isTaken && <span class="problem">This replaces another variable with the same name.</span>}
              </div>
            );
          })}
          <button type="button" onClick={() => setSecret([...secret, ['', '']])}>
            Add secret variable
          </button>
        </div>
        <VolumeList
          draft={draft}
          what="secret file"
          includes={isSecretFile}
          fresh={{ containerPath: '', secret: '' }}
          show={(at, volume) => (
            <>
              <Text draft={draft} at={[...at, 'containerPath']} label="File path" isKept />
              <SecretChoice draft={draft} at={[...at, 'secret']} stored={stored} chosen={String(volume.secret)} onChange={(key) => put(draft, [[...at, 'secret'], key])} />
            </>
          )}
        />
        <div class="buttons">
          <Act needs="change" question={() => createSecret(answer.again)}>
            Create secret
          </Act>
        </div>
      </Part>
    </>
  );
}
