//! The directory of teams as the masters list it, and the dialogs that change it.

import { signal, type Signal } from '@preact/signals';
import { call } from '../kit/address';
import { order } from '../kit/api';
import type { Question } from '../kit/dialog';
import { shellWord as word } from '../kit/format';
import { logIn, who, type Grants, type Level } from '../kit/who';
import { changeQuota } from './quota';

export interface Team {
  name: string;
  user: string;
  hosts: string[];
  directories?: string[];
  root: boolean;
}

export interface User {
  name: string;
  grants: Grants;
  password: boolean;
  unix_account?: string;
}

export interface Token {
  name: string;
  grants: Grants;
  expires: number;
  created_by: string;
}

export interface Directory {
  enforced: boolean;
  teams: Team[];
  users: User[];
  tokens: Token[];
  provider?: { issuer: string; client_id: string; audience: string; groups_claim: string } | null;
}

interface Remarks {
  left?: { kind: string; name: string; command: string }[];
  warnings?: string[];
}

/** A token or a password that has just been made, and cannot be shown again. */
export const newSecret = signal<{ title: string; text: string } | undefined>(undefined);
/** What the masters have said about the last change: what it leaves behind, and what looks like a mistake. */
export const remarks = signal<Remarks | undefined>(undefined);
/** Counts this page's changes, so that it reads the directory again. */
export const changes = signal(0);

const LEVELS: Level[] = ['viewer', 'deployer', 'operator'];
/** In place of a team. No team's name has a space. */
export const CLUSTER = 'the cluster';

/** `then` runs before the page reads the directory again. */
async function change(kind: string, fields: object, then?: () => Promise<void>): Promise<{ token?: string }> {
  const response = await order(call('tepui/v1/teams/update'), { [kind]: fields });
  await then?.();
  changes.value += 1;
  const result = (await response.json()) as Remarks & { token?: string };
  if (result.left?.length || result.warnings?.length) remarks.value = result;
  return result;
}

const list = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);

function Text({ label, of, isOptional, isNumber }: { label: string; of: Signal<string>; isOptional?: boolean; isNumber?: boolean }) {
  const common = { required: !isOptional, defaultValue: of.peek(), onInput: (event: { currentTarget: HTMLInputElement }) => (of.value = event.currentTarget.value.trim()) };
  return (
    <label class="field">
      <span>{label}</span>
      {isNumber ? <input type="number" min="0" step="any" {...common} /> : <input spellcheck={false} autocomplete="off" {...common} />}
    </label>
  );
}

function Choice({ label, of, among }: { label: string; of: Signal<string>; among: string[] }) {
  return (
    <label class="field">
      <span>{label}</span>
      <select value={of.value} onChange={(event) => (of.value = event.currentTarget.value)}>
        {among.map((it) => (
          <option key={it}>{it}</option>
        ))}
      </select>
    </label>
  );
}

const HOSTS = 'Host names that it may route, such as *.shop.example.org';

export function createTeam(): Question {
  const [name, cpus, mem, hosts] = [signal(''), signal(''), signal(''), signal('')];
  const option = (flag: string, value: string) => (value ? ` --${flag} ${word(value)}` : '');
  return {
    title: 'Create team',
    verb: 'Create',
    isHarmless: true,
    children: (
      <>
        <Text label="Name" of={name} />
        <Text label="CPU limit" of={cpus} isNumber isOptional />
        <Text label="Memory limit (MB)" of={mem} isNumber isOptional />
        <Text label={HOSTS} of={hosts} isOptional />
      </>
    ),
    command: () => `tepui team create ${word(name.value)}${option('cpus', cpus.value)}${option('mem', mem.value)}${option('hosts', list(hosts.value).join())}`,
    act: async () => {
      await change('create_team', { name: name.value, hosts: list(hosts.value) });
      const limits = Object.fromEntries(Object.entries({ cpus: cpus.value, mem: mem.value }).filter(([, it]) => it));
      if (Object.keys(limits).length > 0) await changeQuota(name.value, { guarantees: {}, limits });
      changes.value += 1;
    },
    done: 'Created the team.',
  };
}

export function editHosts(team: Team): Question {
  const hosts = signal(team.hosts.join(', '));
  return {
    title: `Edit the host names of ${team.name}`,
    verb: 'Save',
    isHarmless: true,
    children: <Text label={HOSTS} of={hosts} isOptional />,
    command: () => `tepui team update ${team.name} --hosts ${word(list(hosts.value).join())}`,
    act: () => change('update_team', { name: team.name, hosts: list(hosts.value) }),
    done: `Updated team ${team.name}.`,
  };
}

export function remove(kind: 'team' | 'user', name: string): Question {
  return {
    title: `Remove ${name}?`,
    verb: 'Remove',
    typed: name,
    children: <p>Its grants and tokens end with it.</p>,
    command: () => `tepui ${kind} remove ${word(name)}`,
    act: () => change(`remove_${kind}`, { name }),
    done: `Removed ${name}.`,
  };
}

/** Creates a user, or replaces the password of `existing`. */
export function setPassword(all: User[], existing?: string): Question {
  const name = signal(existing ?? '');
  return {
    title: existing ? `Replace the password of ${existing}?` : 'Create user',
    verb: existing ? 'Replace' : 'Create',
    isHarmless: !existing,
    children: existing ? <p>The user's sessions end.</p> : <Text label="Name" of={name} />,
    command: () => `tepui user ${existing ? 'password' : 'create'} ${word(name.value)}`,
    act: async () => {
      if (!existing && all.some((it) => it.name === name.value && it.password)) throw new Error(`The user ${name.value} exists.`);
      const password = Array.from(crypto.getRandomValues(new Uint8Array(16)), (it) => it.toString(16).padStart(2, '0')).join('');
      await change('set_password', { name: name.value, password }, async () => {
        newSecret.value = { title: `Password of ${name.value}`, text: password };
        // The caller's own session has just ended.
        if (name.value === who.value.principal) await logIn(name.value, password);
      });
    },
    done: 'Stored the password.',
  };
}

const placeOption = (place: string): string => (place === CLUSTER ? '--cluster' : `--team ${place}`);
const setLevel = (name: string, place: string, level: string | null) => change('set_level', { name, team: place === CLUSTER ? null : place, level });

/** `places` are those that the caller manages. */
export function grant(places: string[]): Question {
  const [name, level, place] = [signal(''), signal('viewer'), signal(places[0] ?? '')];
  return {
    title: 'Grant access',
    verb: 'Grant',
    isHarmless: true,
    children: (
      <>
        <Text label="User, or group:NAME for single sign-on" of={name} />
        <Choice label="Level" of={level} among={LEVELS} />
        <Choice label="Team" of={place} among={places} />
      </>
    ),
    command: () => `tepui auth grant ${word(name.value)} ${level.value} ${placeOption(place.value)}`,
    act: () => setLevel(name.value, place.value, level.value),
    done: 'Granted the level.',
  };
}

export function revokeLevel(name: string, place: string, level: Level): Question {
  return {
    title: `Revoke ${level} in ${place} from ${name}?`,
    verb: 'Revoke',
    children: <p>Its open streams and shells end.</p>,
    command: () => `tepui auth revoke ${word(name)} ${level} ${placeOption(place)}`,
    act: () => setLevel(name, place, null),
    done: `Revoked the level of ${name}.`,
  };
}

/** `owners` are the teams that the caller manages and the caller itself, each with the most that its token can have. */
export function createToken(owners: Map<string, Grants>): Question {
  const names = [...owners.keys()];
  const [owner, name, level, days] = [signal(names[0] ?? ''), signal(''), signal('deployer'), signal('90')];
  const fullName = () => `${owner.value}/${name.value}`;
  return {
    title: 'Create token',
    verb: 'Create',
    isHarmless: true,
    children: (
      <>
        <Choice label="Owner" of={owner} among={names} />
        <Text label="Name" of={name} />
        <Choice label="Level" of={level} among={LEVELS} />
        <Text label="Days until it expires" of={days} isNumber />
      </>
    ),
    command: () => `tepui token create ${word(fullName())} --level ${level.value} --expires ${days.value}d`,
    act: async () => {
      const { cluster, teams = {} } = owners.get(owner.value) ?? {};
      const limit = (held: Level) => LEVELS.find((it) => it === held || it === level.value);
      const scope = { cluster: cluster && limit(cluster), teams: Object.fromEntries(Object.entries(teams).map(([team, held]) => [team, limit(held)])) };
      const { token = '' } = await change('create_token', { name: fullName(), scope, seconds: Math.round(Number(days.value) * 86_400) });
      newSecret.value = { title: `Token ${fullName()}`, text: token };
    },
    done: 'Created the token.',
  };
}

export function revokeToken(name: string): Question {
  return {
    title: `Revoke ${name}?`,
    verb: 'Revoke',
    children: <p>Its open streams and shells end.</p>,
    command: () => `tepui token revoke ${word(name)}`,
    act: () => change('revoke_token', { name }),
    done: `Revoked ${name}.`,
  };
}
