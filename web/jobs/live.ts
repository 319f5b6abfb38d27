//! All jobs as the scheduler tells them: one stream for all pages (docs/reference/web-api.md, "Jobs").

import { batch, computed, signal, type Signal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import type { Refused } from '../kit/api';
import type { Answer } from '../kit/ask';
import { now, setClock } from '../kit/connection';
import { createFeed, useFollowed as useNews } from '../kit/follow';
import { names } from '../kit/known';
import type { Row } from '../kit/list';
import { call } from './links';
import type { Run } from './rows';

/** A job in a few words; what is zero, empty or false is left out. */
interface Told {
  name: string;
  /** As a client wrote it, or with its next start. */
  schedule?: string;
  zone?: string;
  parents?: string[];
  any?: boolean;
  /** On their days it does not run. */
  calendars?: string[];
  owner?: string;
  disabled?: boolean;
  queued?: number;
  running?: number;
  next?: number;
  last?: string;
  ended?: number;
  /** A letter for each of the last runs, the latest last: `s`, `f`, `e`, `k`, `-`. */
  recent?: string;
}

export interface Job extends Told, Row {
  state: string;
  parents: string[];
}

interface Page {
  jobs: Told[];
  gone?: string[];
  framework?: string;
  mail?: boolean;
  past?: boolean;
  at: number;
}

/** Jobs that have changed last; all may have, after there was no connection. */
export type News = Set<string> | 'all';

/** By name. Nothing before the first answer. */
export const jobs: Signal<Job[] | undefined> = signal(undefined);
/** Whose tasks these are to masters and agents. */
export const framework = signal('');
/** Whether owners get mail when their jobs fail. */
export const hasMail = signal(true);
export const problem: Signal<Refused | undefined> = signal(undefined);
export const news: Signal<News> = signal('all');

const known = new Map<string, Job>();

function stateOf(it: Told): string {
  if (it.running) return 'running';
  if (it.queued) return 'waiting';
  if (it.disabled) return 'disabled';
  return it.last === 'failed' || it.last === 'excused' ? 'failed' : 'idle';
}

const rowOf = (it: Told): Job => ({ ...it, parents: it.parents ?? [], key: it.name, state: stateOf(it) });

function take(page: Page, isAll: boolean): void {
  setClock(page.at);
  now.value = page.at;
  let isMoved = isAll;
  if (isAll) known.clear();
  for (const it of page.jobs) {
    isMoved ||= !known.has(it.name);
    known.set(it.name, rowOf(it));
  }
  for (const name of page.gone ?? []) isMoved = known.delete(name) || isMoved;
  batch(() => {
    const before = jobs.peek() ?? [];
    jobs.value = isMoved ? [...known.values()].sort((one, other) => names.compare(one.name, other.name)) : before.map((it) => known.get(it.name)!);
    if (page.framework) framework.value = page.framework;
    if (page.mail !== undefined) hasMail.value = page.mail;
    problem.value = undefined;
    news.value = isAll ? 'all' : new Set([...page.jobs.map((it) => it.name), ...(page.gone ?? [])]);
  });
}

export const feed = createFeed<Page>(() => call('tepui/v1/jobs'), take, problem);

/** An answer that is asked for again whenever something about one of these jobs has changed. */
export const useFollowed = <T>(address: string | undefined, about: string[]): Answer<T> =>
  useNews<T, News>(address, news, (it) => it === 'all' || about.some((name) => it.has(name)));

const QUEUE_REFRESH_MS = 3000;

/** The runs of a job. They are polled while one is queued, because the stream does not report places and reasons. */
export function useRuns(name: string | undefined): Answer<Run[]> {
  const answer = useFollowed<Run[]>(name && call(`v1/scheduler/job/${encodeURIComponent(name)}/runs`), name ? [name] : []);
  const isQueued = answer.value.value?.some((it) => it.waitsFor?.kind === 'offers');
  useEffect(() => {
    if (!isQueued) return undefined;
    const timer = setInterval(() => document.hidden || answer.again(), QUEUE_REFRESH_MS);
    return () => clearInterval(timer);
  }, [answer, isQueued]);
  return answer;
}

const byName = computed(() => new Map((jobs.value ?? []).map((it) => [it.name, it])));

export const jobOf = (name: string): Job | undefined => byName.value.get(name);

/** Who runs after whom. */
const after = computed(() => {
  const found = new Map<string, string[]>();
  for (const { name, parents } of jobs.value ?? []) for (const it of parents) found.set(it, [...(found.get(it) ?? []), name]);
  return found;
});

export const childrenOf = (name: string): string[] => after.value.get(name) ?? [];
