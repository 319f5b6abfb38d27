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

/** Points the section at a scheduler of its kind, and returns its entry. */
async function locate(kind: SectionKind): Promise<Scheduler | undefined> {
  const { services } = await ask<{ services: Scheduler[] }>(call('tepui/v1/gateway'));
  const candidates = services.filter((it) => it.kind === kind);
  // During a failover, an open page must not switch to another scheduler's data.
  const scheduler = candidates.find((it) => it.name === schedulerNames[kind]) ?? candidates.find((it) => it.available) ?? candidates[0];
  if (scheduler) schedulerNames[kind] = scheduler.name;
  return scheduler;
}

/** Returns the section with current data, or `undefined` if its scheduler is not available. */
export async function refreshSection(kind: SectionKind): Promise<Section | undefined> {
  if (!(await locate(kind))?.available) return undefined;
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
      const scheduler = await locate(kind);
      // The gateway would wait several seconds before it gives the same answer.
      if (scheduler && !scheduler.available) {
        return Object.assign(new Refused(503, `The framework ${scheduler.name} is registered, but has no connection to the leading master.`), { gateway: 'unavailable' });
      }
      // A scheduler of an earlier release is not listed under its kind. The gateway's refusal says so.
      if (!scheduler) await send(mount(kind).call('ping'), { signal: AbortSignal.timeout(4 * POLL_MILLISECONDS) });
      return 'available';
    } catch (problem) {
      return problem instanceof Refused ? problem : new Refused(0, String(problem));
    }
  };
  return usePolled<'available' | Refused>(check, () => POLL_MILLISECONDS);
}

/** All services or jobs, `null` if their scheduler is not running or refuses the user, or `undefined` until it answers. */
export function useSummary(kind: SectionKind): SummaryRow[] | null | undefined {
  const load = async () => {
    try {
      const section = await refreshSection(kind);
      return section ? section.summary() : null;
    } catch (problem) {
      return problem instanceof Refused && problem.status >= 400 && problem.status < 500 ? null : undefined;
    }
  };
  // Larger responses are fetched less often: every 28 seconds for 5,000 services.
  return usePolled(load, (rows) => POLL_MILLISECONDS + 5 * (rows?.length ?? 0));
}
