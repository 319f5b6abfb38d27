//! Definitions of jobs, as forms and texts have them.

import { without, type Definition } from '../kit/definition';
import { zoneOf } from './schedule';

/** What a job has done: the scheduler keeps it, whatever is sent. */
const TOLD = ['successCount', 'errorCount', 'lastSuccess', 'lastError', 'errorsSinceLastSuccess'];

/** What people have defined. */
export const plain = (job: object): Definition => without(job, TOLD);

/** What is meant by what was written. */
export function tidy(it: Definition): Definition {
  const meant = { ...it };
  if (typeof it.name === 'string') meant.name = it.name.trim();
  if (typeof it.scheduleTimeZone === 'string') meant.scheduleTimeZone = zoneOf(it.scheduleTimeZone);
  // Lines that were added, and not written into.
  for (const field of ['parents', 'excludedDays']) if (Array.isArray(it[field])) meant[field] = it[field].filter((one) => one !== '');
  return meant;
}

/** Decides when a job runs. */
const TIMING = ['schedule', 'scheduleId', 'scheduleTimeZone', 'scheduleEnd', 'excludedDays', 'excludedCalendars', 'parents', 'parentRule'];

/** That alone, whatever else is still missing. A new job needs no name of its own yet. */
export function timingOf(it: Definition, name = '-'): Definition {
  const timing = Object.entries(tidy(it)).filter(([field]) => TIMING.includes(field));
  return { name, ...Object.fromEntries(timing) };
}

/** What nobody else has to have changed for a change to be right: a schedule moves on by itself. */
export function constant(it: Definition): string {
  const { schedule, ...rest } = plain(it);
  const text = String(schedule ?? '');
  return JSON.stringify([rest, text.startsWith('R') ? text.slice(text.lastIndexOf('/')) : text]);
}
