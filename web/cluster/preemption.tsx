//! The preemption settings of the roles.

import type { JSX } from 'preact';
import { call } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { count } from '../kit/format';
import { Short } from '../kit/table';

interface Settings {
  grace_seconds: number;
  roles: { role: string; priority: number; preempts: boolean; preemptible: boolean; by_priority: boolean; lends: boolean; source: 'flag' | 'command' }[];
}

const REFRESH_SECONDS = 10;

const rulesOf = (it: Settings['roles'][number]): string =>
  [it.preempts && 'preempts', it.preemptible && 'is preemptible', it.by_priority && 'preempts its own tasks by priority', it.lends && 'lends its unused guarantee']
    .filter(Boolean)
    .join(', ') || 'none';

/** Shows nothing if the leader does not report the settings. */
export function Preemption(): JSX.Element | null {
  const answer = useAnswer<Settings>(call('tepui/v1/preemption'), REFRESH_SECONDS);
  const settings = answer.value.value;
  if (!settings || answer.problem.value?.status === 404) return null;
  const isOn = settings.roles.length > 0;
  return (
    <section class="block" aria-labelledby="preemption">
      <h2 id="preemption">Preemption</h2>
      <p class="muted">
        {isOn ? `Victims get ${count(settings.grace_seconds)} s to stop. ` : 'Preemption is off. '}
        Change the settings with <code>tepui preemption set</code>.
      </p>
      {isOn && (
        <Short<Settings['roles'][number] & { key: string }>
          label="Preemption"
          rows={settings.roles.map((it) => ({ ...it, key: it.role }))}
          columns={[
            { name: 'role', title: 'Role', width: 240, line: 1, show: (it) => it.role },
            { name: 'priority', title: 'Priority', width: 90, isNumber: true, line: 2, show: (it) => it.priority },
            { name: 'rules', title: 'Rules', isWide: true, line: 2, show: rulesOf },
            { name: 'source', title: 'Set by', width: 110, line: 2, show: (it) => it.source },
          ]}
        />
      )}
    </section>
  );
}
