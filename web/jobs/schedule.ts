//! Schedules as people say them, and as the scheduler reads them: cron texts, and repetitions of ISO 8601.

/** In the order of a week. */
export const DAYS = ['MON', 'TUE', 'WED', 'THU', 'FRI', 'SAT', 'SUN'] as const;
export type Day = (typeof DAYS)[number];

export const UNITS = ['minutes', 'hours', 'days', 'weeks', 'months', 'years'] as const;
export type Unit = (typeof UNITS)[number];

/**
 * When a job is due. Times are of the clock in the job's zone: `07:30`, and `2026-12-24T07:30` for a day's. Where no zone is
 * named, `offset` says how far the clock is from UTC: `+01:00`.
 */
export type When =
  | { kind: 'week'; days: Day[]; time: string }
  /** `day` is 1 to 31, or `L` for the last one. */
  | { kind: 'month'; day: string; time: string }
  /** From `start` on, or at once; `times` at most. */
  | { kind: 'every'; count: number; unit: Unit; start: string; offset: string; times: number | undefined }
  | { kind: 'once'; at: string; offset: string }
  | { kind: 'hand' }
  | { kind: 'text'; text: string };

const PERIODS: Record<Unit, [before: string, after: string]> = {
  minutes: ['PT', 'M'],
  hours: ['PT', 'H'],
  days: ['P', 'D'],
  weeks: ['P', 'W'],
  months: ['P', 'M'],
  years: ['P', 'Y'],
};

const two = (text: string) => text.padStart(2, '0');

/** `MON-FRI` and `SAT,SUN` as days; nothing when it says something else. */
function daysOf(text: string): Day[] | undefined {
  if (text === '*') return [...DAYS];
  const days = new Set<Day>();
  for (const part of text.toUpperCase().split(',')) {
    const [first, last = first] = part.split('-').map((it) => DAYS.indexOf((/^[0-7]$/.test(it) ? DAYS[(Number(it) + 6) % 7]! : it) as Day));
    if (first === undefined || last === undefined || first < 0 || last < first) return undefined;
    DAYS.slice(first, last + 1).forEach((it) => days.add(it));
  }
  return DAYS.filter((it) => days.has(it));
}

/** As short as people write them. */
function textOfDays(days: Day[]): string {
  const places = DAYS.flatMap((it, at) => (days.includes(it) ? [at] : []));
  const [first = 0] = places;
  const last = places.at(-1) ?? 0;
  if (places.length === DAYS.length) return '*';
  const isRow = places.length > 2 && last - first === places.length - 1;
  return isRow ? `${DAYS[first]}-${DAYS[last]}` : places.map((it) => DAYS[it]).join();
}

function whenOfCron(text: string): When | undefined {
  const [minute = '', hour = '', day = '', month, days = '', ...more] = text.trim().split(/\s+/);
  const isClock = /^\d{1,2}$/.test(minute) && /^\d{1,2}$/.test(hour) && Number(minute) < 60 && Number(hour) < 24;
  if (!isClock || month !== '*' || more.length > 0) return undefined;
  const time = `${two(hour)}:${two(minute)}`;
  const known = daysOf(days);
  if (day === '*' && known) return { kind: 'week', days: known, time };
  return days === '*' && /^(\d{1,2}|L)$/.test(day) ? { kind: 'month', day, time } : undefined;
}

/** What a text says; itself when there is no simpler way to say it. */
export function whenOf(text: string): When {
  const other: When = { kind: 'text', text };
  const [, times, start = '', period = ''] = /^R(\d*)\/(.*)\/([^/]*)$/.exec(text) ?? [];
  if (times === undefined) return whenOfCron(text) ?? other;
  if (times === '0') return { kind: 'hand' };
  const [, minute = '', second = '', offset = ''] = /^(\d{4}-\d\d-\d\dT\d\d:\d\d)(:\d\d)?(?:\.\d+)?(Z|[+-][\d:]+)?$/.exec(start) ?? [];
  if (start && !minute) return other;
  const clock = minute + (second === ':00' ? '' : second);
  if (times === '1' && clock) return { kind: 'once', at: clock, offset };
  const [, time, count, letter] = /^P(T?)(\d+)([A-Z])$/.exec(period) ?? [];
  const unit = UNITS.find((it) => PERIODS[it][0] === `P${time}` && PERIODS[it][1] === letter);
  if (!unit || Number(count) < 1) return other;
  return { kind: 'every', count: Number(count), unit, start: clock, offset, times: times ? Number(times) : undefined };
}

/** A moment as ISO 8601 has it. */
const moment = (clock: string, offset: string) => clock && `${clock.padEnd(19, ':00')}${offset}`;

/** The text of a schedule, by the clock of a zone if one is named; an empty one while something is missing. */
export function textOf(when: When, zone = ''): string {
  switch (when.kind) {
    case 'week': {
      const [hour, minute] = when.time.split(':').map(Number);
      return when.time && when.days.length > 0 ? `${minute} ${hour} * * ${textOfDays(when.days)}` : '';
    }
    case 'month': {
      const [hour, minute] = when.time.split(':').map(Number);
      return when.time && when.day ? `${minute} ${hour} ${when.day} * *` : '';
    }
    case 'every': {
      const [before, after] = PERIODS[when.unit];
      return when.count >= 1 ? `R${when.times ?? ''}/${moment(when.start, zone ? '' : when.offset)}/${before}${when.count}${after}` : '';
    }
    case 'once':
      return when.at && `R1/${moment(when.at, zone ? '' : when.offset)}/P1D`;
    case 'hand':
      return 'R0//P1D';
    case 'text':
      return when.text;
  }
}

const NAMES: Record<Day, string> = { MON: 'Mon', TUE: 'Tue', WED: 'Wed', THU: 'Thu', FRI: 'Fri', SAT: 'Sat', SUN: 'Sun' };

export const nameOf = (day: Day) => NAMES[day];

function wordsOfDays(days: Day[]): string {
  const text = textOfDays(days);
  const known: Record<string, string> = { '*': 'Every day', 'MON-FRI': 'Weekdays', 'SAT,SUN': 'Weekends' };
  return known[text] ?? days.map(nameOf).join(', ');
}

/** `Fri`, of a date that is meant in UTC. */
export const weekdayOf = (date: Date) => NAMES[DAYS[(date.getUTCDay() + 6) % 7]!];

/** The day on which longer steps come, and the time: ` on Fri at 07:30`. */
function placeOf(unit: Unit, start: string): string {
  if (!start || unit === 'minutes' || unit === 'hours') return '';
  const date = new Date(`${start}Z`);
  const day = { days: '', weeks: ` on ${weekdayOf(date)}`, months: ` on day ${date.getUTCDate()}`, years: ` on ${start.slice(5, 10)}` }[unit];
  return `${day} at ${start.slice(11, 16)}`;
}

/** Cron texts that repeat within the hour, for which the form has no fields: `Every 5 minutes`. */
function wordsOfMinutes(text: string): string | undefined {
  const match = /^(?:\*(?:\/(\d+))?|([0-5]?\d))(?:\s+\*){4}$/.exec(text.trim());
  if (!match) return undefined;
  const [, step, minute] = match;
  if (minute) return `Every hour at :${two(minute)}`;
  const minutes = Number(step ?? 1);
  // Steps start again with each hour, so only its divisors are evenly spaced.
  if (60 % minutes !== 0) return undefined;
  return minutes === 1 ? 'Every minute' : `Every ${minutes} minutes`;
}

/** A schedule in a few words: `Weekdays at 07:30`. */
export function wordsOf(text: string): string {
  const when = whenOf(text);
  switch (when.kind) {
    case 'week':
      return `${wordsOfDays(when.days)} at ${when.time}`;
    case 'month':
      return `${when.day === 'L' ? 'Last day' : `Day ${when.day}`} of each month at ${when.time}`;
    case 'every': {
      const unit = when.count === 1 ? when.unit.slice(0, -1) : `${when.count} ${when.unit}`;
      return `Every ${unit}${placeOf(when.unit, when.start)}${when.times ? `, ${when.times} times` : ''}`;
    }
    case 'once':
      return `Once, ${when.at.slice(0, 16).replace('T', ' at ')}`;
    case 'hand':
      return 'Manual only';
    case 'text':
      return wordsOfMinutes(when.text) ?? when.text;
  }
}

/** Whose clock counts for a schedule: the job's zone, or how far that of the first start is from UTC. */
export function clockOf(text: string, zone = ''): string {
  const [, offset = 'Z'] = /([+-]\d\d:?\d\d)\/[^/]*$/.exec(text) ?? [];
  return zone || (offset === 'Z' ? 'UTC' : `UTC${offset}`);
}

/** The same zone in the form that `Intl` takes: a name, or an offset such as `+01:00`. */
export const zoneIdOf = (text: string, zone = ''): string => zone || clockOf(text).replace(/^UTC(?=.)/, '');

/** Names of zones that browsers know. */
export const ZONES: string[] = [...new Set(['UTC', ...Intl.supportedValuesOf('timeZone')])];

/** Where somebody looks at the page. */
export const homeZone = () => Intl.DateTimeFormat().resolvedOptions().timeZone;

/** The zone that somebody means by `rome` or `New York`; the same text when it is none of a city. */
export function zoneOf(text: string): string {
  const wanted = text.trim().replaceAll(' ', '_').toLowerCase();
  const isMeant = (zone: string) => zone.toLowerCase() === wanted || zone.toLowerCase().endsWith(`/${wanted}`);
  return (wanted && ZONES.find(isMeant)) || text.trim();
}
