//! The names under which hosts have joined, which pages show in place of their agents' hostnames.

import { signal } from '@preact/signals';
import { call } from './address';
import { ask } from './api';
import { isConsole } from './mount';
import { who } from './who';

interface NamedAgents {
  rows: { host: string; host_name: string }[];
  next?: string;
}

const PAUSE_MILLISECONDS = 10_000;

const names = signal(new Map<string, string>());
/** Only a hostname that is new to the page makes it ask again. */
const seen = new Set<string>();
let isScheduled = false;
let loadedAt = -Infinity;

async function load(): Promise<void> {
  const loaded = new Map<string, string>();
  let after: string | undefined;
  do {
    const page: NamedAgents = await ask(call('tepui/v1/list/agents', { where: 'host_name!=', columns: 'host,host_name', limit: 1000, after }));
    for (const row of page.rows) loaded.set(row.host, row.host_name);
    after = page.next;
  } while (after);
  // A host that is down for maintenance has no agent, and keeps its name.
  names.value = new Map([...names.peek(), ...loaded]);
}

function loadSoon(): void {
  if (isScheduled) return;
  isScheduled = true;
  const start = () => {
    [isScheduled, loadedAt] = [false, performance.now()];
    // Hostnames are shown meanwhile, as with a leader of an earlier release.
    load().catch(() => seen.clear());
  };
  setTimeout(start, Math.max(0, loadedAt + PAUSE_MILLISECONDS - performance.now()));
}

/** Hosts join only clusters with teams, and only masters know them. */
const mayHaveNames = (): boolean => isConsole && who.value.grants !== undefined && !who.value.login;

/** The name of the host whose agent has this hostname, or else the hostname. A component that calls it follows changes. */
export function hostName<Hostname extends string | undefined>(hostname: Hostname): string | Hostname {
  if (!hostname || !mayHaveNames()) return hostname;
  const name = names.value.get(hostname);
  if (name === undefined && !seen.has(hostname)) {
    seen.add(hostname);
    loadSoon();
  }
  return name ?? hostname;
}

/** Replaces the names of hosts with the hostnames of their agents, which the masters' calls take. */
export async function toHostnames(given: string[]): Promise<string[]> {
  if (mayHaveNames()) await load().catch(() => undefined);
  const hostnames = new Map([...names.peek()].map(([hostname, name]) => [name, hostname]));
  return given.map((name) => hostnames.get(name) ?? name);
}
