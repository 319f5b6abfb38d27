//! The room that is claimed for waiting work, by the master or by the job scheduler.

import { call as callJobs } from '../jobs/links';
import type { QueuePlace } from '../jobs/rows';
import { call } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { useAvailability } from './schedulers';

/** An entry of `/tepui/v1/claims`, or a hold of the job scheduler, which has no expiry. */
export interface Claim {
  agent_id: string;
  framework_id: string;
  role: string;
  kind: string;
  workload: string;
  resources: Record<string, number>;
  expires_in_seconds?: number;
}

interface Queue {
  framework?: string;
  runs: (QueuePlace & { id: string; cpus: number; mem: number })[];
}

const REFRESH_SECONDS = 2;
/** A hold is for its role's first run that does not fit, so it is near the front of the queue. */
const QUEUE_LIMIT = 100;

/** The master repeats a job scheduler's hold only if it also binds other frameworks. */
function useJobHolds(): Claim[] {
  const isAvailable = useAvailability('jobs') === 'available';
  const answer = useAnswer<Queue>(isAvailable ? callJobs('tepui/v1/queue', { limit: QUEUE_LIMIT }) : undefined, REFRESH_SECONDS);
  const queue = isAvailable && !answer.problem.value ? answer.value.value : undefined;
  return (queue?.runs ?? []).flatMap(({ held, id, role, cpus, mem }) =>
    held ? [{ agent_id: held.agentId, framework_id: queue?.framework ?? '', role, kind: 'hold', workload: id.slice(0, id.lastIndexOf('@')), resources: { cpus, mem } }] : [],
  );
}

export function useClaims(): Claim[] {
  const answer = useAnswer<{ claims: Claim[] }>(call('tepui/v1/claims'), REFRESH_SECONDS);
  // A leader of an earlier release answers 404.
  const claims = answer.problem.value ? [] : (answer.value.value?.claims ?? []);
  const holds = useJobHolds();
  const isRepeated = (claim: Claim): boolean =>
    claim.kind === 'hold' && holds.some((it) => it.agent_id === claim.agent_id && it.framework_id === claim.framework_id && it.role === claim.role);
  return [...claims.filter((it) => !isRepeated(it)), ...holds];
}
