//! Who looks at the page, and what he may do.

import { signal } from '@preact/signals';
import { call } from './address';
import { ask, Refused, send } from './api';
import { isPast, server, wantsLogin } from './connection';

export type Level = 'viewer' | 'deployer' | 'operator';

export interface Grants {
  cluster?: Level;
  teams?: Record<string, Level>;
  components?: string[];
}

export interface Who {
  principal?: string | null;
  login?: boolean;
  /** There is something to log in with. */
  accounts?: boolean;
  readonly?: boolean;
  /** Whoever reaches this server can run commands as root. */
  open?: boolean;
  cluster?: string;
  /** Present while teams are on. */
  grants?: Grants;
  /** Whether there is a provider of single sign-on. */
  sso?: boolean;
  /** By the names of access rules; what is not there is left to the server. */
  permitted?: Record<string, boolean>;
}

export const who = signal<Who>({});

export async function learnWho(): Promise<void> {
  try {
    who.value = await ask<Who>(call('tepui/v1/whoami'));
    if (who.value.login) wantsLogin.value = true;
  } catch (problem) {
    if (!(problem instanceof Refused)) throw problem;
  }
}

/** What masters say of a row: actions that are not permitted for it. */
export interface Guarded {
  forbidden?: string[];
}

/**
 * Why somebody cannot do something; nothing when he can. `deed` is what it is to him: `kill tasks`. Without an object it is
 * enough that he can do it to some.
 */
export function hindrance(action: string, deed = 'perform this action', object: Guarded = {}): string | undefined {
  const { readonly, permitted, principal } = who.value;
  if (isPast.value) return `Changes are disabled: no leading ${server.name}.`;
  if (readonly) return 'The web UI is read-only.';
  if (permitted?.[action] !== false && !object.forbidden?.includes(action)) return undefined;
  return `${principal ?? 'An anonymous user'} is not authorized to ${deed} (${action}).`;
}

/** Basic credentials are bytes of UTF-8. */
function basic(name: string, secret: string): string {
  const bytes = new TextEncoder().encode(`${name}:${secret}`);
  return `Basic ${btoa(String.fromCharCode(...bytes))}`;
}

export async function logIn(name: string, secret: string): Promise<void> {
  await send(call('tepui/v1/session'), { method: 'POST', headers: { Authorization: basic(name, secret) } });
  wantsLogin.value = false;
}

export async function logOut(): Promise<void> {
  await send(call('tepui/v1/session'), { method: 'DELETE' });
  location.reload();
}
