//! Finds the services and jobs schedulers behind the gateway, and loads their sections on demand.

import { useEffect, useState } from 'preact/hooks';
import { call } from '../kit/address';
import { ask, Refused, send } from '../kit/api';
import { visible } from '../kit/connection';
import { mount, schedulerNames, type SectionKind } from '../kit/mount';
import type { Section, SummaryRow } from '../kit/section';

export const SECTIONS: Record<SectionKind, () => Promise<{ default: Section }>> = {
  services: () => import('../services/section'),
  jobs: () => import('../jobs/section'),
};

interface Scheduler {
  name: string;
  kind: string;
  available: boolean;
}

const POLL_MILLISECONDS = 3000;

/** Points the section at the first available scheduler of its kind, and returns whether there is one. */
async function locate(kind: SectionKind): Promise<boolean> {
  const { services } = await ask<{ services: Scheduler[] }>(call('tepui/v1/gateway'));
  const candidates = services.filter((it) => it.kind === kind);
  // During a failover, an open page must not switch to another scheduler's data.
  const scheduler = candidates.find((it) => it.name === schedulerNames[kind]) ?? candidates.find((it) => it.available) ?? candidates[0];
  if (scheduler) schedulerNames[kind] = scheduler.name;
  return scheduler?.available ?? false;
}

/** Returns the section with current data, or `undefined` if its scheduler is not available. */
export async function refreshSection(kind: SectionKind): Promise<Section | undefined> {
  if (!(await locate(kind))) return undefined;
  const { default: section } = await SECTIONS[kind]();
  await section.feed.refresh();
  return section;
}

/** Calls `load` repeatedly while the component is mounted and the tab is visible. */
function usePolled<T>(load: () => Promise<T>, pause: (value: T) => number): T | undefined {
  const [value, setValue] = useState<T>();
  useEffect(() => {
    let isMounted = true;
    const poll = async () => {
      await visible();
      if (!isMounted) return;
      const next = await load();
      setValue(next);
      setTimeout(poll, pause(next));
    };
    void poll();
    return () => void (isMounted = false);
  }, []);
  return value;
}

/** `available`, the reason why the scheduler is not, or `undefined` before the first response. */
export function useAvailability(kind: SectionKind): 'available' | Refused | undefined {
  const check = async () => {
    try {
      // The list omits schedulers that the user may not view. The gateway's refusal tells the cases apart.
      if (!(await locate(kind))) await send(mount(kind).call('ping'), { signal: AbortSignal.timeout(POLL_MILLISECONDS) });
      return 'available';
    } catch (problem) {
      return problem instanceof Refused ? problem : new Refused(0, String(problem));
    }
  };
  return usePolled<'available' | Refused>(check, () => POLL_MILLISECONDS);
}

/** All services or jobs, or `undefined` while their scheduler is not available. */
export function useSummary(kind: SectionKind): SummaryRow[] | undefined {
  const load = async () => (await refreshSection(kind).catch(() => undefined))?.summary();
  // Larger responses are fetched less often: every 28 seconds for 5,000 services.
  return usePolled(load, (rows) => POLL_MILLISECONDS + 5 * (rows?.length ?? 0));
}
