//! The part of the form that says when a job runs, in the words of people. What they choose becomes a text that the
//! scheduler knows; a text that says more than these words is shown as it is.

import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { read, type Json } from '../kit/definition';
import { askBefore } from '../kit/dialog';
import { Check, Choice, Entries, Labelled, Part, plainText, put, type Draft } from '../kit/fields';
import { DAY_FORMS, useCalendars, write } from './calendars';
import { jobs } from './live';
import { DAYS, homeZone, nameOf, textOf, UNITS, whenOf, ZONES, zoneOf, type Day, type Unit, type When } from './schedule';

type Kind = When['kind'] | 'parents';

const KINDS: [Kind, string][] = [
  ['week', 'Daily or weekly'],
  ['month', 'Monthly'],
  ['every', 'Fixed interval'],
  ['once', 'Once'],
  ['parents', 'After other jobs'],
  ['hand', 'Manual only'],
  ['text', 'Cron or ISO 8601 expression'],
];

const WEEKDAYS = DAYS.slice(0, 5);

/** The next full hour here: `2026-12-24T08:00`. */
function soon(): string {
  const at = new Date(Date.now() + 3_600_000);
  at.setMinutes(-at.getTimezoneOffset(), 0, 0);
  return at.toISOString().slice(0, 16);
}

/** What is there when somebody has chosen a kind; what was said before stays as far as it can. */
function fresh(kind: When['kind'], before: When): When {
  const time = 'time' in before ? before.time : '07:00';
  switch (kind) {
    case 'week':
      return { kind, days: WEEKDAYS, time };
    case 'month':
      return { kind, day: '1', time };
    case 'every':
      return { kind, count: 1, unit: 'hours', start: '', offset: '', times: undefined };
    case 'once':
      return { kind, at: soon(), offset: '' };
    case 'hand':
      return { kind };
    case 'text':
      return { kind, text: textOf(before) };
  }
}

interface PickProps<K extends When['kind']> {
  when: When & { kind: K };
  take(when: When): void;
  /** The field of the zone, which stands beside the time. */
  zone: ComponentChildren;
}

function Time({ value, onChange }: { value: string; onChange(time: string): void }) {
  return (
    <label class="field">
      <span>Time</span>
      <input type="time" name="time" required value={value} onInput={(event) => onChange(event.currentTarget.value)} />
    </label>
  );
}

function Week({ when, take, zone }: PickProps<'week'>) {
  const toggle = (day: Day) => take({ ...when, days: DAYS.filter((it) => (it === day) !== when.days.includes(it)) });
  const quick = (words: string, days: readonly Day[]) => (
    <button type="button" aria-pressed={days.join() === when.days.join()} onClick={() => take({ ...when, days: [...days] })}>
      {words}
    </button>
  );
  return (
    <>
      <div class="days" role="group" aria-label="Days">
        <span class="quick">
          {quick('Weekdays', WEEKDAYS)}
          {quick('Every day', DAYS)}
        </span>
        {DAYS.map((it) => (
          <label key={it} class="check">
            <input type="checkbox" checked={when.days.includes(it)} onChange={() => toggle(it)} />
            {nameOf(it)}
          </label>
        ))}
      </div>
      <div class="amounts">
        <Time value={when.time} onChange={(time) => take({ ...when, time })} />
        {zone}
      </div>
    </>
  );
}

function Month({ when, take, zone }: PickProps<'month'>) {
  return (
    <div class="amounts">
      <div class="field">
        <label htmlFor="day">Day</label>
        <select id="day" value={when.day} onChange={(event) => take({ ...when, day: event.currentTarget.value })}>
          {Array.from({ length: 31 }, (_, at) => String(at + 1)).map((it) => (
            <option key={it} value={it}>
              {it}
            </option>
          ))}
          <option value="L">Last day</option>
        </select>
      </div>
      <Time value={when.time} onChange={(time) => take({ ...when, time })} />
      {zone}
    </div>
  );
}

/** A whole number; nothing while none is written. */
const wholeOf = (input: HTMLInputElement) => (Number.isNaN(input.valueAsNumber) ? undefined : Math.trunc(input.valueAsNumber));

function Every({ when, take, zone }: PickProps<'every'>) {
  return (
    <div class="amounts">
      <label class="field">
        <span>Every</span>
        <input type="number" name="count" min="1" step="1" value={when.count || ''} onInput={(event) => take({ ...when, count: wholeOf(event.currentTarget) ?? 0 })} />
      </label>
      <div class="field">
        <label htmlFor="unit">Unit</label>
        <select id="unit" value={when.unit} onChange={(event) => take({ ...when, unit: event.currentTarget.value as Unit })}>
          {UNITS.map((it) => (
            <option key={it} value={it}>
              {it}
            </option>
          ))}
        </select>
      </div>
      <label class="field">
        <span>First run (default: now)</span>
        <input type="datetime-local" name="start" value={when.start} onInput={(event) => take({ ...when, start: event.currentTarget.value })} />
      </label>
      <label class="field">
        <span>Maximum runs (optional)</span>
        <input type="number" name="times" min="1" step="1" value={when.times ?? ''} onInput={(event) => take({ ...when, times: wholeOf(event.currentTarget) })} />
      </label>
      {zone}
    </div>
  );
}

function Once({ when, take, zone }: PickProps<'once'>) {
  return (
    <div class="amounts">
      <label class="field">
        <span>Date and time</span>
        <input type="datetime-local" name="at" value={when.at} onInput={(event) => take({ ...when, at: event.currentTarget.value })} />
      </label>
      {zone}
    </div>
  );
}

function Written({ when, take, zone }: PickProps<'text'>) {
  return (
    <>
      <div class="field">
        <label htmlFor="text">Expression</label>
        <input {...plainText} id="text" aria-describedby="forms" placeholder="30 7 * * MON-FRI" value={when.text} onInput={(event) => take({ ...when, text: event.currentTarget.value })} />
        <span class="hint" id="forms">
          Cron fields are seconds (optional), minute, hour, day, month and weekday: <code>*/15 8-18 * * MON-FRI</code>. ISO 8601 repeating interval: <code>R/2026-12-24T07:30:00Z/P1D</code>
        </span>
      </div>
      {zone}
    </>
  );
}

function Pick({ when, ...rest }: Omit<PickProps<When['kind']>, 'when'> & { when: When }) {
  switch (when.kind) {
    case 'week':
      return <Week when={when} {...rest} />;
    case 'month':
      return <Month when={when} {...rest} />;
    case 'every':
      return <Every when={when} {...rest} />;
    case 'once':
      return <Once when={when} {...rest} />;
    case 'text':
      return <Written when={when} {...rest} />;
    case 'hand':
      return null;
  }
}

const ZONE = ['scheduleTimeZone'];

function Zone({ draft, onChange }: { draft: Draft; onChange(zone: string): void }) {
  const value = read(draft.value, ZONE);
  return (
    <Labelled draft={draft} at={ZONE} label="Time zone" hint="Zone or city name, such as Rome">
      {(marks) => (
        <>
          <input
            {...plainText}
            {...marks}
            list="zones"
            value={typeof value === 'string' ? value : ''}
            onInput={(event) => onChange(event.currentTarget.value)}
            onChange={(event) => onChange(zoneOf(event.currentTarget.value))}
          />
          <datalist id="zones">
            {ZONES.map((it) => (
              <option key={it} value={it} />
            ))}
          </datalist>
        </>
      )}
    </Labelled>
  );
}

/** Jobs that can be picked; others are written. */
const LISTED = 1000;

function Parents({ draft }: { draft: Draft }) {
  const own = read(draft.value, ['name']);
  const names = read(draft.value, ['parents']);
  return (
    <>
      <Entries
        draft={draft}
        at={['parents']}
        what="parent job"
        fresh={() => ''}
        show={(at, name) => (
          <Labelled draft={draft} at={at} label="Parent job">
            {(marks) => <input {...plainText} {...marks} list="jobs" value={String(name)} onInput={(event) => put(draft, [at, event.currentTarget.value])} />}
          </Labelled>
        )}
      />
      <datalist id="jobs">
        {(jobs.value ?? []).filter((it) => it.name !== own).slice(0, LISTED).map((it) => (
          <option key={it.name} value={it.name} />
        ))}
      </datalist>
      {Array.isArray(names) && names.length > 1 && (
        <Choice
          draft={draft}
          at={['parentRule']}
          label="Run when"
          of={[
            ['ALL', 'All parent jobs succeed'],
            ['ANY', 'Any parent job succeeds'],
          ]}
        />
      )}
    </>
  );
}

const CALENDARS = ['excludedCalendars'];

/** Which calendars it keeps; one that is missing is made here, so that nothing written is lost. */
function Kept({ draft }: { draft: Draft }) {
  const { value, again } = useCalendars();
  const now = read(draft.value, CALENDARS);
  const kept = Array.isArray(now) ? now.map(String) : [];
  const names = [...new Set([...Object.keys(value.value ?? {}), ...kept])];
  const keep = (name: string, isKept: boolean) => {
    const next = [...kept.filter((it) => it !== name), ...(isKept ? [name] : [])];
    put(draft, [CALENDARS, next.length > 0 ? next : undefined]);
  };
  const create = () =>
    askBefore(
      write(undefined, (name) => {
        again();
        keep(name, true);
      }),
    );
  return (
    <div class="days" role="group" aria-label="Calendars">
      {names.length > 0 && <span>Excluded calendars</span>}
      {names.map((it) => (
        <label key={it} class="check">
          <input type="checkbox" checked={kept.includes(it)} onChange={(event) => keep(it, event.currentTarget.checked)} />
          {it}
        </label>
      ))}
      <button type="button" onClick={create}>
        Create calendar
      </button>
    </div>
  );
}

/** What few need. */
function Exceptions({ draft }: { draft: Draft }) {
  const end = read(draft.value, ['scheduleEnd']);
  return (
    <details class="more">
      <summary>End date, excluded days and missed runs</summary>
      <div class="amounts">
        <Labelled draft={draft} at={['scheduleEnd']} label="End date">
          {(marks) => <input type="date" {...marks} value={typeof end === 'string' ? end.slice(0, 10) : ''} onInput={(event) => put(draft, [['scheduleEnd'], event.currentTarget.value || undefined])} />}
        </Labelled>
        <Choice
          draft={draft}
          at={['misfirePolicy']}
          label="Misfire policy"
          of={[
            ['ONCE', 'Run once as soon as possible'],
            ['ALL', 'Run every missed occurrence'],
            ['SKIP', 'Skip missed runs'],
          ]}
        />
      </div>
      <Entries
        draft={draft}
        at={['excludedDays']}
        what="excluded day"
        fresh={() => ''}
        show={(at, day) => (
          <Labelled draft={draft} at={at} label="Excluded day" hint={DAY_FORMS}>
            {(marks) => <input {...plainText} {...marks} value={String(day)} onInput={(event) => put(draft, [at, event.currentTarget.value])} />}
          </Labelled>
        )}
      />
      <Kept draft={draft} />
    </details>
  );
}

export function Timing({ draft }: { draft: Draft }) {
  const [when, setWhen] = useState(() => whenOf(String(read(draft.value, ['schedule']) ?? '')));
  const zone = String(read(draft.value, ZONE) ?? '');
  const hasParents = read(draft.value, ['parents']) !== undefined;
  const kind: Kind = hasParents ? 'parents' : when.kind;
  const take = (now: When, there = zone) => {
    setWhen(now);
    put(draft, [['schedule'], textOf(now, there)], [ZONE, there], [['parents'], undefined], [['parentRule'], undefined]);
  };
  const choose = (now: Kind) => {
    if (now !== 'parents') return take(fresh(now, when), hasParents ? homeZone() : zone);
    const none = ['schedule', 'scheduleId', 'scheduleTimeZone', 'scheduleEnd', 'excludedDays', 'excludedCalendars'].map((it): [string[], Json | undefined] => [[it], undefined]);
    return put(draft, ...none, [['parents'], ['']]);
  };
  return (
    <Part title="Schedule">
      <Labelled draft={draft} at={[hasParents ? 'parents' : 'schedule']} label="Schedule type">
        {(marks) => (
          <select {...marks} value={kind} onChange={(event) => choose(event.currentTarget.value as Kind)}>
            {KINDS.map(([name, words]) => (
              <option key={name} value={name}>
                {words}
              </option>
            ))}
          </select>
        )}
      </Labelled>
      {hasParents ? <Parents draft={draft} /> : <Pick when={when} take={take} zone={<Zone draft={draft} onChange={(there) => take(when, there)} />} />}
      {!hasParents && when.kind !== 'hand' && <Exceptions draft={draft} />}
      <Check draft={draft} at={['concurrent']} label="Allow concurrent runs" />
    </Part>
  );
}
