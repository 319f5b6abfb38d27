//! All apps as the scheduler tells them: one stream for all pages (docs/reference/web-api.md, "Services").

import { batch, signal, type Signal } from '@preact/signals';
import type { Refused } from '../kit/api';
import type { Answer } from '../kit/ask';
import { now, setClock } from '../kit/connection';
import { createFeed, useFollowed as useNews } from '../kit/follow';
import { names } from '../kit/known';
import type { Row } from '../kit/list';
import { call } from './links';

/** An alert that the scheduler raises about a service. */
export interface Alert {
  level: 'error' | 'warning';
  service: string;
  text: string;
  remedy?: string;
}

/** The canaries of a service. Errors and requests are counted since they started. */
export interface Canary {
  /** Instances of this version or a later one are canaries. */
  version: string;
  instances: number;
  ready: number;
  automatic: boolean;
  requests: number;
  errors: number;
  stableRequests: number;
  stableErrors: number;
}

/** What a service's deployment waits for before it replaces instances. */
export interface Release {
  phase: 'preDeploy' | 'canary' | 'resize';
  deployment: string;
  text: string;
  /** The task of the preDeploy command. */
  task?: string;
  canary?: Canary;
}

export type MovePhase = 'preparing' | 'reserved' | 'stopping' | 'stopped' | 'replacing' | 'done' | 'canceled';

/** The move of one instance to another host. */
export interface Moving {
  instance: string;
  from: string;
  to?: string;
  phase: MovePhase;
  obstacle?: string;
  copied_bytes: number;
}

/** An app in a few words; what is zero or false is left out. */
interface Told {
  id: string;
  instances: number;
  staged?: number;
  running?: number;
  healthy?: number;
  unhealthy?: number;
  old?: number;
  waiting?: number;
  /** Why a waiting instance can never be placed: `fits on no agent: ...`. */
  unplaceable?: string;
  alert?: Alert;
  release?: Release;
  moving?: Moving;
  delayed_until?: number;
  failed_at?: number;
  deploying?: boolean;
  checked?: boolean;
  daemon?: boolean;
  resident?: boolean;
  stateful?: boolean;
  pod?: boolean;
  cpus: number;
  mem: number;
  labels?: Record<string, string>;
  changed: number;
}

export interface App extends Told, Row {
  /** In the words of Marathon's own pages. */
  state: string;
  staged: number;
  running: number;
  healthy: number;
  unhealthy: number;
  old: number;
  waiting: number;
}

/** What `/v2/deployments` does not say of one. */
export interface Underway {
  id: string;
  since: number;
  /** From 1. */
  step: number;
  waits_for?: string[];
  deadline?: number;
}

interface Page {
  apps: Told[];
  gone?: string[];
  groups?: string[];
  deployments?: Underway[];
  orphans?: Alert[];
  framework?: string;
  past?: boolean;
  at: number;
}

/** What has changed last. */
export interface News {
  apps: Set<string>;
  deployments: boolean;
  /** Anything may have: there was no connection before. */
  all: boolean;
}

/** Sorted as a tree: what is in a group follows it. Nothing before the first answer. */
export const apps: Signal<App[] | undefined> = signal(undefined);
export const groups: Signal<string[]> = signal([]);
export const deployments: Signal<Underway[]> = signal([]);
/** One alert for each service with tasks or volumes that the scheduler has no record of. */
export const orphans: Signal<Alert[]> = signal([]);
/** Whose tasks these are to masters and agents. */
export const framework = signal('');
export const problem: Signal<Refused | undefined> = signal(undefined);
const news: Signal<News> = signal({ apps: new Set<string>(), deployments: false, all: true });

const known = new Map<string, App>();

function stateOf(it: Told): string {
  if (it.unplaceable) return 'fits on no agent';
  if ((it.delayed_until ?? 0) > now.peek()) return 'delayed';
  if (it.waiting) return 'waiting';
  if (it.deploying) return 'deploying';
  const tasks = (it.running ?? 0) + (it.staged ?? 0);
  if (it.instances === 0 && tasks === 0) return 'suspended';
  return it.running ? 'running' : 'starting';
}

/** Spaces come before everything that names can have: so a group's content comes before its neighbours. */
export const keyOf = (id: string) => id.replaceAll('/', ' ');

function rowOf(it: Told): App {
  const none = { staged: 0, running: 0, healthy: 0, unhealthy: 0, old: 0, waiting: 0 };
  return { ...none, ...it, key: keyOf(it.id), state: stateOf(it) };
}

function take(page: Page, isAll: boolean): void {
  setClock(page.at);
  now.value = page.at;
  let isMoved = isAll;
  if (isAll) known.clear();
  for (const it of page.apps) {
    isMoved ||= !known.has(it.id);
    known.set(it.id, rowOf(it));
  }
  for (const id of page.gone ?? []) isMoved = known.delete(id) || isMoved;
  batch(() => {
    const before = apps.peek() ?? [];
    apps.value = isMoved ? [...known.values()].sort((one, other) => names.compare(one.key, other.key)) : before.map((it) => known.get(it.id)!);
    if (page.groups) groups.value = page.groups;
    if (page.deployments) deployments.value = page.deployments;
    if (page.orphans || isAll) orphans.value = page.orphans ?? [];
    if (page.framework) framework.value = page.framework;
    problem.value = undefined;
    news.value = { apps: new Set([...page.apps.map((it) => it.id), ...(page.gone ?? [])]), deployments: page.deployments !== undefined, all: isAll };
  });
}

/** The pod that was created here last. Its page opens before the stream reports it. */
export const createdPod = signal('');

export const isPod = (id: string): boolean => (known.has(id) ? known.get(id)?.pod === true : id === createdPod.peek());

/** The path of an app's or a pod's definition, or of a subresource such as `versions`. */
export function pathOf(id: string, subresource?: string): string {
  const [base, separator] = isPod(id) ? ['v2/pods', '::'] : ['v2/apps', '/'];
  return `${base}${id}${subresource ? separator + subresource : ''}`;
}

/** The path of an app with its tasks, or of a pod in the same form. */
export const statusPathOf = (id: string): string => `${isPod(id) ? 'tepui/v1/pods' : 'v2/apps'}${id}`;

export const feed = createFeed<Page>(() => call('tepui/v1/services'), take, problem);

/** An answer that is asked for again whenever something has changed that `concerns` it. */
export const useFollowed = <T>(address: string | undefined, concerns: (news: News) => boolean): Answer<T> =>
  useNews<T, News>(address, news, (it) => it.all || concerns(it));
