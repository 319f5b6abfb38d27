//! Where a section's pages and API are: below a prefix in the console, and at the root on its scheduler's own port.

import { call, to, type Parameters } from './address';

export type SectionKind = 'services' | 'jobs';

/** Whether a master serves this document. */
export const isConsole = 'console' in document.documentElement.dataset;

/** The framework name of each section's scheduler. The console updates it from the gateway's list. */
export const schedulerNames: Record<SectionKind, string> = { services: 'marathon', jobs: 'chronos' };

export interface Mount {
  /** The full path of one of the section's pages, for the kit's `to` and `Tabs`. */
  path(path: readonly string[]): string[];
  /** The URL of one of the section's pages. */
  to(path: readonly string[], parameters?: Parameters): string;
  /** The URL of an endpoint of the section's scheduler. */
  call(path: string, parameters?: Parameters): string;
}

export function mount(kind: SectionKind): Mount {
  const path = (parts: readonly string[]): string[] => (isConsole ? [kind, ...parts] : [...parts]);
  return {
    path,
    to: (parts, parameters) => to(path(parts), parameters),
    call: (endpoint, parameters) => call(isConsole ? `service/${encodeURIComponent(schedulerNames[kind])}/${endpoint}` : endpoint, parameters),
  };
}
