//! The overview's counts by state, and its short lists of services and jobs.

import type { JSX } from 'preact';
import { to } from '../kit/address';
import { count } from '../kit/format';
import { Icon } from '../kit/icons';
import { quoted } from '../kit/known';
import type { SectionKind } from '../kit/mount';
import type { SummaryRow } from '../kit/section';
import { markOf, State, type Mark } from '../kit/small';

const TITLES = { services: 'Services', jobs: 'Jobs', tasks: 'Tasks', agents: 'Agents', frameworks: 'Frameworks' };

const SEVERITY: Mark[] = ['failed', 'changing', 'running', 'ended'];
const MAX_ROWS = 8;

interface StateCount {
  state: string;
  mark: Mark;
  count: number;
}

/** The master also remembers completed frameworks and gone agents, which are no part of the cluster. */
export const currentCounts = (states: Record<string, number>): StateCount[] =>
  Object.entries(states)
    .filter(([state]) => state !== 'completed' && state !== 'gone')
    .map(([state, number]) => ({ state, mark: markOf(state), count: number }));

export function countStates(rows: SummaryRow[]): StateCount[] {
  const counts = new Map<string, StateCount>();
  for (const { state, mark } of rows) counts.set(state, { state, mark, count: (counts.get(state)?.count ?? 0) + 1 });
  return [...counts.values()];
}

/** The total is always the sum of the counts below it. */
export function CountTile({ about, counts }: { about: keyof typeof TITLES; counts: StateCount[] }): JSX.Element {
  const total = counts.reduce((sum, it) => sum + it.count, 0);
  const sorted = counts.toSorted((one, other) => other.count - one.count);
  return (
    <div class="panel tile" role="group" aria-label={TITLES[about]}>
      <a class="total" href={to([about])}>
        <Icon name={about} /> {TITLES[about]} <strong>{count(total)}</strong>
      </a>
      <span class="shares" aria-hidden="true">
        {sorted.map((it) => (
          <i key={it.state} class={it.mark} style={{ flexGrow: it.count }} />
        ))}
      </span>
      <ul>
        {sorted.map((it) => (
          <li key={it.state}>
            <a href={to([about], { where: `state=${quoted(it.state)}` })}>
              <State of={`${count(it.count)} ${it.state}`} mark={it.mark} />
            </a>
          </li>
        ))}
      </ul>
    </div>
  );
}

/** The first few services or jobs, those with problems first. */
export function SummaryList({ kind, rows }: { kind: SectionKind; rows: SummaryRow[] }): JSX.Element {
  const shown = rows.toSorted((one, other) => SEVERITY.indexOf(one.mark) - SEVERITY.indexOf(other.mark)).slice(0, MAX_ROWS);
  return (
    <section class="panel" aria-labelledby={`${kind}-summary`}>
      <div class="title">
        <h2 id={`${kind}-summary`}>{TITLES[kind]}</h2>
        <a href={to([kind])}>All {kind}</a>
      </div>
      {rows.length === 0 && (
        <p class="muted">
          No {kind} yet. <a href={to([kind, 'create'])}>Create one</a>
        </p>
      )}
      <ul class="summary">
        {shown.map((it) => (
          <li key={it.name}>
            <a class="message" href={it.address}>
              {it.name}
            </a>
            <span class="muted message">{it.detail}</span>
            <State of={it.state} mark={it.mark} />
          </li>
        ))}
      </ul>
    </section>
  );
}
