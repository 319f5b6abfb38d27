//! Calendars: days on which several jobs do not run, such as the holidays of a company.

import { signal } from '@preact/signals';
import { ask, order, Refused, send } from '../kit/api';
import { useAnswer } from '../kit/ask';
import type { Question } from '../kit/dialog';
import { plainText } from '../kit/fields';
import { call } from './links';

/** Days of each calendar, as they are written. */
export type Calendars = Record<string, string[]>;

export const useCalendars = () => useAnswer<Calendars>(call('v1/scheduler/calendars'));

/** What may be written for a day. */
export const DAY_FORMS = '2026-12-25, 12-25 (every year), 2026-12-24/2027-01-06, or SUN';

const addressOf = (name: string) => call(`v1/scheduler/calendars/${encodeURIComponent(name)}`);

/** One day on a line, or several with commas between them. */
const daysOf = (text: string) => text.split(/[\s,]+/).filter((it) => it !== '');

/** Makes one, or changes the one of this name. `then` knows what to do with its name. */
export function write(known: { name: string; days: string[] } | undefined, then: (name: string) => void): Question {
  const name = signal(known?.name ?? '');
  const days = signal((known?.days ?? []).join('\n'));
  const Days = () => (
    <>
      {!known && (
        <label class="field">
          <span>Name</span>
          <input {...plainText} name="calendar" autofocus required value={name.value} onInput={(event) => (name.value = event.currentTarget.value.trim())} />
        </label>
      )}
      <div class="field">
        <label htmlFor="days">Days (one per line)</label>
        <textarea {...plainText} id="days" rows={8} aria-describedby="day-forms" value={days.value} onInput={(event) => (days.value = event.currentTarget.value)} />
        <span class="hint" id="day-forms">
          {DAY_FORMS}
        </span>
      </div>
    </>
  );
  return {
    title: known ? `Edit ${known.name}` : 'Create calendar',
    verb: known ? 'Save changes' : 'Create calendar',
    isHarmless: true,
    children: (
      <>
        <p>{known ? 'Changes apply immediately to jobs that use this calendar.' : 'Jobs that use this calendar do not run on these days.'}</p>
        <Days />
      </>
    ),
    command: () => (name.value ? ['tepui job calendar set', name.value, ...daysOf(days.value)].join(' ') : ''),
    act: async () => {
      if (!known && name.value in (await ask<Calendars>(call('v1/scheduler/calendars')))) {
        throw new Refused(409, `Calendar ${name.value} already exists. Edit it instead.`);
      }
      await order(addressOf(name.value), daysOf(days.value), 'PUT');
      then(name.value);
    },
    done: known ? `Updated ${known.name}.` : 'Calendar created.',
  };
}

export function remove(name: string, then: () => void): Question {
  return {
    title: `Delete ${name}?`,
    verb: 'Delete',
    children: <p>The calendar and its excluded days will be deleted.</p>,
    command: () => `tepui job calendar delete ${name}`,
    act: async () => {
      await send(addressOf(name), { method: 'DELETE' });
      then();
    },
    done: `Deleted ${name}.`,
  };
}
