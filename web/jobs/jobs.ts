//! Jobs and their runs: their pages, and how their states are drawn.

import type { Jumps } from '../kit/jump';
import type { Mark } from '../kit/small';
import { to } from './links';
import { jobs } from './live';

/** Of jobs and of runs. */
export const MARKS: Record<string, Mark> = {
  running: 'running',
  reporting: 'running',
  waiting: 'changing',
  failed: 'failed',
  excused: 'failed',
  succeeded: 'running',
  killed: 'ended',
  skipped: 'ended',
  disabled: 'ended',
  idle: 'ended',
};

export const jobPage = (name: string) => ['jobs', name];
/** `at` is the time in its id. */
export const runPage = (job: string, at: number | string) => ['runs', job, String(at)];

/** `backup@1797000000123` */
export function partsOf(run: string): { job: string; at: string } {
  const at = run.lastIndexOf('@');
  return { job: run.slice(0, at), at: run.slice(at + 1) };
}

/** Those that fit better come first: the name itself, then names that begin so. */
function rank(name: string, text: string): number {
  const lower = name.toLowerCase();
  return lower === text ? 0 : lower.startsWith(text) ? 1 : 2;
}

/** How many are listed. */
const FOUND = 20;

export const jumps: Jumps = {
  what: 'Job',
  find: async (text) => {
    const wanted = text.trim().toLowerCase();
    const found = (jobs.peek() ?? []).filter((it) => it.name.toLowerCase().includes(wanted));
    const sorted = found.sort((one, other) => rank(one.name, wanted) - rank(other.name, wanted)).slice(0, FOUND);
    return sorted.map((it) => ({ about: 'jobs', key: it.name, id: it.name, detail: it.state }));
  },
  address: (found) => to(jobPage(found.id)),
};
