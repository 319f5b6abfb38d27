//! The quotas and claims for which the master withholds resources from a scheduler. Its offers do not show them.

import type { JSX } from 'preact';
import { call } from './address';
import { useAnswer } from './ask';
import { counted } from './format';
import { isConsole } from './mount';

interface Explanation {
  clients?: { role: string; reasons?: { reason: string; message: string; agents: number }[] }[];
}

const REASONS = new Set(['QUOTA_LIMIT', 'KEPT_FOR_GUARANTEES', 'CLAIMED', 'TEAM_SHARE']);
const MAX_LINES = 5;
const REFRESH_SECONDS = 5;

/** Covers all roles of the framework unless one is given. Shows nothing on a scheduler's own port. */
export function Withheld({ framework, role }: { framework: string; role?: string | undefined }): JSX.Element {
  const answer = useAnswer<Explanation>(isConsole && framework ? call('allocator/explain', { framework, role }) : undefined, REFRESH_SECONDS);
  const clients = answer.problem.value ? [] : (answer.value.value?.clients ?? []);
  const lines = clients.flatMap((client) =>
    (client.reasons ?? []).filter((it) => REASONS.has(it.reason)).map((it) => `Withheld from role ${client.role} on ${counted(it.agents, 'agent')}: ${it.message}.`),
  );
  return (
    <>
      {lines.slice(0, MAX_LINES).map((it) => (
        <p key={it}>{it}</p>
      ))}
    </>
  );
}
