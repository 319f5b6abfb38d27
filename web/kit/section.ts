//! What a scheduler's UI gives to the console, and to its own `main.tsx`.

import type { AnyComponent } from 'preact';
import type { Feed } from './follow';
import type { Jumps } from './jump';
import type { Tab } from './shell';
import type { Mark } from './small';

/** A service or a job on the console's overview. */
export interface SummaryRow {
  name: string;
  address: string;
  state: string;
  mark: Mark;
  /** `3 of 3 healthy`, `next run in 5 min`. */
  detail: string;
  /** A full sentence for the overview's alerts, if it needs attention. */
  alert?: { level: 'error' | 'warning'; text: string; remedy?: string };
}

export interface Section {
  /** The page at the section's root. */
  first: AnyComponent;
  /** The other pages, by their paths below the section's root. */
  pages: Record<string, unknown>;
  /** The list pages. The console shows them as sub-tabs. */
  tabs: Tab[];
  feed: Feed;
  /** Searches the feed's data. */
  jumps: Jumps;
  /** All services or jobs from the feed's data, or `undefined` before it has any. */
  summary(): SummaryRow[] | undefined;
}
