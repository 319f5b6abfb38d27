//! The time range of a page's charts, which is kept in the URL.

import { computed } from '@preact/signals';
import type { JSX } from 'preact';
import { usePlace } from './address';
import { now } from './connection';

const SECONDS = { '15m': 900, '1h': 3600, '6h': 21_600, '24h': 86_400 };

type RangeName = keyof typeof SECONDS;

export interface TimeRange {
  name: RangeName;
  /** Its start in seconds since the epoch. It moves once a minute, and with it the URL of a request. */
  since: number;
  select(name: RangeName): void;
}

/** Rounded up, because servers answer with coarser data for anything older than an hour. */
const minute = computed(() => Math.ceil(now.value / 60) * 60);

export function useTimeRange(initial: RangeName): TimeRange {
  const { query, change } = usePlace();
  const name = Object.hasOwn(SECONDS, query.range ?? '') ? (query.range as RangeName) : initial;
  return { name, since: minute.value - SECONDS[name], select: (it) => change({ range: it !== initial && it }) };
}

export function RangeButtons({ of }: { of: TimeRange }): JSX.Element {
  return (
    <span class="quick" role="group" aria-label="Time range">
      {(Object.keys(SECONDS) as RangeName[]).map((it) => (
        <button key={it} type="button" aria-pressed={it === of.name} onClick={() => of.select(it)}>
          {it}
        </button>
      ))}
    </span>
  );
}
