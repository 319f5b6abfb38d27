//! Apps and groups: their pages, how their states are drawn, and the tree that they are in.

import type { Jumps } from '../kit/jump';
import type { Row } from '../kit/list';
import type { Mark } from '../kit/small';
import { to } from './links';
import { apps, groups, keyOf, type App } from './live';

export const MARKS: Record<string, Mark> = {
  running: 'running',
  deploying: 'changing',
  starting: 'changing',
  waiting: 'changing',
  delayed: 'failed',
  'fits on no agent': 'failed',
  suspended: 'ended',
};

const segments = (id: string) => id.split('/').filter(Boolean);

export const appPage = (id: string) => ['apps', ...segments(id)];
export const groupPage = (id: string) => (id === '/' ? [] : ['groups', ...segments(id)]);
export const editPage = (id: string) => ['edit', ...segments(id)];

/** The group that something is in: `/shop` of `/shop/web`. */
export const parentOf = (id: string) => id.slice(0, id.lastIndexOf('/')) || '/';

/** Whether something is in a group, at any depth. */
export const isWithin = (id: string, group: string) => group === '/' || id.startsWith(`${group}/`);

/** What the apps of a group are together. */
export interface Totals {
  apps: number;
  instances: number;
  running: number;
  healthy: number;
  unhealthy: number;
  checked: boolean;
  /** Of what is wanted. */
  cpus: number;
  mem: number;
  /** Apps by their state. */
  states: Record<string, number>;
}

const nothing = (): Totals => ({ apps: 0, instances: 0, running: 0, healthy: 0, unhealthy: 0, checked: false, cpus: 0, mem: 0, states: {} });

/** The instance count that a service should have. A daemon's definition says 1, however many agents match. */
export const desiredOf = (it: Pick<App, 'daemon' | 'running' | 'instances'>): number => (it.daemon ? it.running : it.instances);

function add(to: Totals, it: App): void {
  // What one has too much does not make up for another's lack.
  const wanted = desiredOf(it);
  to.apps += 1;
  to.instances += wanted;
  to.running += Math.min(it.running, wanted);
  to.healthy += Math.min(it.healthy, wanted);
  to.unhealthy += it.unhealthy;
  to.checked ||= it.checked ?? false;
  to.cpus += it.cpus * wanted;
  to.mem += it.mem * wanted;
  to.states[it.state] = (to.states[it.state] ?? 0) + 1;
}

export function totalsOf(all: App[]): Totals {
  const totals = nothing();
  for (const it of all) add(totals, it);
  return totals;
}

/** A row of the page of apps: an app, or a group with what is in it. */
export interface Line extends Row, Omit<App, keyof Row> {
  /** Of a group. */
  totals?: Totals;
  isOpen?: boolean;
  /** Below the group whose page it is. */
  depth: number;
}

export const lineOf = (it: App): Line => ({ ...it, depth: 0 });

/** So many rows are all shown; of more, groups are closed until somebody opens them. */
const OPEN = 200;

/** Groups and apps in a group, with what is in groups that are open. */
export function tree(all: App[], group: string, chosen: Map<string, boolean>): Line[] {
  const totals = new Map<string, Totals>();
  for (const it of groups.value) if (isWithin(it, group) && it !== group && it !== '/') totals.set(it, nothing());
  for (const it of all) {
    for (let at = parentOf(it.id); totals.has(at); at = parentOf(at)) add(totals.get(at)!, it);
  }
  const isSmall = all.length + totals.size <= OPEN;
  const isOpen = (id: string) => chosen.get(id) ?? isSmall;
  const isShown = (id: string) => {
    for (let at = parentOf(id); totals.has(at); at = parentOf(at)) if (!isOpen(at)) return false;
    return true;
  };
  const base = segments(group).length + 1;
  const depth = (id: string) => segments(id).length - base;
  const lines: Line[] = [];
  for (const [id, it] of totals) {
    if (!isShown(id)) continue;
    const { states, apps: count, ...amounts } = it;
    const none = { staged: 0, old: 0, waiting: 0, changed: 0, state: 'group' };
    lines.push({ ...none, ...amounts, id, key: keyOf(id), totals: it, isOpen: isOpen(id), depth: depth(id) });
  }
  for (const it of all) if (isShown(it.id)) lines.push({ ...it, depth: depth(it.id) });
  return lines;
}

/** Those that fit better come first: the name itself, then names that begin so. */
function rank(id: string, text: string): number {
  const name = id.slice(id.lastIndexOf('/') + 1).toLowerCase();
  return name === text || id === text || id === `/${text}` ? 0 : name.startsWith(text) ? 1 : 2;
}

export const jumps: Jumps = {
  what: 'Service or group',
  find: async (text) => {
    const wanted = text.trim().toLowerCase();
    const found = [
      ...(apps.peek() ?? []).map((it) => ({ about: 'services', key: it.id, id: it.id, detail: it.pod ? `pod, ${it.state}` : it.state })),
      ...groups.peek().map((it) => ({ about: 'groups', key: it, id: it, detail: '' })),
    ].filter((it) => it.id !== '/' && it.id.toLowerCase().includes(wanted));
    return found.sort((one, other) => rank(one.id, wanted) - rank(other.id, wanted)).slice(0, 20);
  },
  address: (found) => to(found.about === 'groups' ? groupPage(found.id) : appPage(found.id)),
};
