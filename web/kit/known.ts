//! Lists that are all in the browser, filtered and sorted there by the same words as those of masters
//! (docs/reference/web-api.md).

import { Refused } from './api';
import type { Row } from './list';

/** All rows of something, as an answer brought them. */
export interface Known<R extends Row> {
  /** Nothing before the first answer. */
  rows: R[] | undefined;
  /** Why there is no newer one. */
  problem?: Refused | undefined;
  /** What the reader has chosen to see: when that changes, rows may move at once. */
  choice?: string;
  /** Fields that are seconds since the epoch: `since<10m` compares their age. */
  times?: string[];
}

type Value = string | number | boolean | undefined;

interface Condition {
  /** Without one, any text of a row is meant. */
  field: string | undefined;
  operator: string;
  value: string;
}

const OPERATORS = ['!=', '!~', '<=', '>=', '=', '~', '<', '>'];

/** Splits at spaces and operators outside of quotes. */
function conditions(text: string): Condition[] {
  const found: Condition[] = [];
  let now: Condition | undefined;
  let isQuoted = false;
  for (let at = 0; at < text.length; at += 1) {
    const sign = text[at]!;
    const operator = isQuoted || !now || now.field !== undefined ? undefined : OPERATORS.find((it) => text.startsWith(it, at));
    if (/\s/.test(sign) && !isQuoted) {
      now = undefined;
      continue;
    }
    if (!now) found.push((now = { field: undefined, operator: '~', value: '' }));
    if (sign === '"') isQuoted = !isQuoted;
    else if (operator) {
      [now.field, now.operator, now.value] = [now.value, operator, ''];
      at += operator.length - 1;
    } else {
      if (sign === '\\' && isQuoted) at += 1;
      now.value += text[at] ?? '';
    }
  }
  if (isQuoted) throw new Refused(400, 'where has unbalanced quotes: expected a closing "');
  return found;
}

/** What a row has in a field, or in an entry of one: `labels.team`. Its `host` is also found by `host_name`. */
function valuesOf(row: object, field: string): Value[] {
  const known = row as Record<string, unknown>;
  if (field === 'host' && known.host_name) return [known.host_name as Value, known.host as Value];
  const entry = () => {
    const [first = '', ...rest] = field.split('.');
    return (known[first] as Record<string, unknown> | undefined)?.[rest.join('.')];
  };
  const found = field in known ? known[field] : entry();
  if (Array.isArray(found)) return found;
  return found !== null && typeof found === 'object' ? Object.entries(found).flat() : [found as Value];
}

/** A value as `where` needs it: in quotes when it has spaces or signs. */
export function quoted(text: string): string {
  return /^[\w.:/@-]+$/.test(text) ? text : `"${text.replace(/(["\\])/g, '\\$1')}"`;
}

const has = (value: Value, part: string) => typeof value === 'string' && value.toLowerCase().includes(part.toLowerCase());

/** `512`, `4G` in megabytes, or `10m` in seconds. */
function amount({ field, value }: Condition, isTime: boolean): number {
  const units: Record<string, number> = isTime
    ? { s: 1, m: 60, h: 3600, d: 86_400, w: 604_800 }
    : { k: 1 / 1024, m: 1, g: 1024, t: 1024 * 1024 };
  const [, number, unit = ''] = /^(-?[\d.]+)\s*([a-z]?)(?:i?b)?$/i.exec(value) ?? [];
  const factor = unit ? units[unit.toLowerCase()] : 1;
  const found = Number(number) * (factor ?? NaN);
  if (Number.isNaN(found)) throw new Refused(400, `where: invalid value "${value}" for ${field}: expected ${isTime ? 'an age such as 10m, 2h or 3d' : 'a number, or a size such as 4G'}`);
  return found;
}

function test(it: Condition, times: string[], now: number): (row: object) => boolean {
  const { field, operator, value } = it;
  if (field === undefined) return (row) => Object.keys(row).some((name) => valuesOf(row, name).some((own) => has(own, value)));
  const isNot = operator.startsWith('!');
  if (operator.endsWith('~')) return (row) => valuesOf(row, field).some((own) => has(own, value)) !== isNot;
  if (operator.endsWith('=') && !/[<>]/.test(operator)) {
    const wanted = value.toLowerCase().split(',');
    return (row) => valuesOf(row, field).some((own) => wanted.includes(String(own ?? '').toLowerCase())) !== isNot;
  }
  const isTime = times.includes(field);
  const bound = amount(it, isTime);
  return (row) => {
    const [own] = valuesOf(row, field);
    if (typeof own !== 'number') return false;
    // Of one that comes it is how far away it is.
    const size = isTime ? Math.abs(now - own) : own;
    if (size === bound) return operator.endsWith('=');
    return size < bound === operator.startsWith('<');
  };
}

/** Compares names as people sort them: 9 comes before 10. */
export const names = new Intl.Collator('en', { numeric: true });

/** Rows without the field come last, whatever the direction. */
function order(one: Value, other: Value, isFalling: boolean): number {
  if (one === other) return 0;
  if (one === undefined || other === undefined) return one === undefined ? 1 : -1;
  const rising = typeof one === 'number' && typeof other === 'number' ? one - other : names.compare(String(one), String(other));
  return isFalling ? -rising : rising;
}

/**
 * The rows that `where` takes, in the order of `sort`.
 *
 * @throws Refused when `where` cannot be understood.
 */
export function select<R extends Row>({ rows = [], times = [] }: Known<R>, where: string, sort: string, now: number): R[] {
  const tests = conditions(where).map((it) => test(it, times, now));
  const fields = sort.split(',').filter(Boolean);
  const taken = rows.filter((row) => tests.every((takes) => takes(row)));
  return taken.sort((one, other) => {
    for (const field of fields) {
      const name = field.replace(/^-/, '');
      const found = order(valuesOf(one, name)[0], valuesOf(other, name)[0], name !== field);
      if (found !== 0) return found;
    }
    return names.compare(one.key, other.key);
  });
}
