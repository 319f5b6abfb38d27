//! Amounts and times as people read them.

const plain = new Intl.NumberFormat('en', { maximumFractionDigits: 2 });
const rough = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });

export function count(value: number): string {
  return plain.format(value);
}

/** `3 tasks`, `one task`. */
export function counted(value: number, one: string, several = `${one}s`): string {
  return value === 1 ? `1 ${one}` : `${count(value)} ${several}`;
}

const ordinals = new Intl.PluralRules('en', { type: 'ordinal' });
const SUFFIXES: Record<string, string> = { one: 'st', two: 'nd', few: 'rd' };

/** `1st`, `12th`, `23rd`. */
export function ordinal(value: number): string {
  return count(value) + (SUFFIXES[ordinals.select(value)] ?? 'th');
}

/** `37%`. A share that would round to nothing is `<1%`. */
export function percent(part: number, whole: number): string {
  const share = whole > 0 ? (part / whole) * 100 : 0;
  return share > 0 && share < 0.5 ? '<1%' : `${Math.round(share)}%`;
}

/** Megabytes as `512 MB` or `1.5 GB`. */
export function megabytes(value: number): string {
  if (value < 1024) return `${rough.format(value)} MB`;
  if (value < 1024 * 1024) return `${rough.format(value / 1024)} GB`;
  return `${rough.format(value / 1024 / 1024)} TB`;
}

export function bytes(value: number): string {
  if (value < 1024) return `${value} B`;
  return value < 1 << 20 ? `${rough.format(value / 1024)} kB` : megabytes(value / (1 << 20));
}

/** Seconds as `40 s`, `5 min`, `3 h` or `12 d`. */
export function duration(seconds: number): string {
  const steps = [
    [60, 1, 's'],
    [3600, 60, 'min'],
    [48 * 3600, 3600, 'h'],
    [Infinity, 86400, 'd'],
  ] as const;
  const length = Math.max(0, seconds);
  const [, unit, name] = steps.find(([end]) => length < end)!;
  return `${Math.floor(length / unit)} ${name}`;
}

const two = (value: number) => String(value).padStart(2, '0');
export const months = ['Jan', 'Feb', 'Mar', 'Apr', 'May', 'Jun', 'Jul', 'Aug', 'Sep', 'Oct', 'Nov', 'Dec'];

/** Local time; with its day when that is not today. */
export function clock(seconds: number): string {
  const date = new Date(seconds * 1000);
  const time = `${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}`;
  const today = new Date();
  if (date.toDateString() === today.toDateString()) return time;
  const year = date.getFullYear() === today.getFullYear() ? '' : ` ${date.getFullYear()}`;
  return `${date.getDate()} ${months[date.getMonth()]}${year} ${time}`;
}

/** A full time, `28 Dec 2026 07:30 CET`, in an IANA time zone or the browser's. Seconds appear unless they are zero. */
export function dateTime(seconds: number, zone?: string): string {
  const options = { year: 'numeric', month: 'numeric', day: 'numeric', hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23', timeZoneName: 'short' } as const;
  let format;
  try {
    format = new Intl.DateTimeFormat('en-GB', { ...options, timeZone: zone || undefined });
  } catch {
    // The browser does not know the zone. The result names the zone that it is in.
    format = new Intl.DateTimeFormat('en-GB', options);
  }
  const part = Object.fromEntries(format.formatToParts(seconds * 1000).map((it) => [it.type, it.value]));
  const time = `${part.hour}:${part.minute}${part.second === '00' ? '' : `:${part.second}`}`;
  return `${Number(part.day)} ${months[Number(part.month) - 1]} ${part.year} ${time} ${part.timeZoneName!.replace('GMT', 'UTC')}`;
}

/** Labels for the ticks of a time axis: the shortest form in which no two are equal. */
export function timeLabels(ticks: number[]): string[] {
  const time = (date: Date) => date.toTimeString().slice(0, ticks.some((it) => it % 60 !== 0) ? 8 : 5);
  const day = (date: Date) => `${date.getDate()} ${months[date.getMonth()]} ${time(date)}`;
  const forms = [time, day].map((form) => ticks.map((it) => form(new Date(it * 1000))));
  // An hour repeats when daylight saving time ends.
  return forms.find((it) => new Set(it).size === it.length) ?? ticks.map((it) => dateTime(it).split(' ').slice(3).join(' '));
}

/** A time in UTC, for who compares it with logs. */
export function utc(seconds: number): string {
  return `${new Date(seconds * 1000).toISOString().replace('T', ' ').slice(0, 19)} UTC`;
}

/** How local times differ from UTC: `UTC+01:00`. */
export function offset(): string {
  const minutes = -new Date().getTimezoneOffset();
  const size = Math.abs(minutes);
  return minutes === 0 ? 'UTC' : `UTC${minutes < 0 ? '-' : '+'}${two(Math.floor(size / 60))}:${two(size % 60)}`;
}

/** Quotes a word for a shell. */
export const shellWord = (text: string): string => (/^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`);
