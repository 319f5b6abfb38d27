//! What several pages show of apps.

import { count } from '../kit/format';
import { Bar, State } from '../kit/small';
import { groupPage, MARKS, type Totals } from './apps';
import { serviceAddress, to } from './links';
import type { App } from './live';

/** A path, of which the last part is what people look for. */
export function Path({ of }: { of: string }) {
  const at = of.lastIndexOf('/') + 1;
  return (
    <>
      <span class="muted">{of.slice(0, at)}</span>
      {of.slice(at)}
    </>
  );
}

export function AppLink({ id }: { id: string }) {
  return (
    <a class="name" href={serviceAddress(id)}>
      <Path of={id} />
    </a>
  );
}

export function GroupLink({ id }: { id: string }) {
  return (
    <a class="name" href={to(groupPage(id))}>
      <Path of={id} />
    </a>
  );
}

export function AppState({ of }: { of: App }) {
  return <State of={of.state} mark={MARKS[of.state]} />;
}

type Counted = Pick<App, 'instances' | 'running' | 'healthy' | 'unhealthy' | 'checked' | 'daemon'> & { old?: number };

/** What health checks say. */
export function Health({ of }: { of: Counted }) {
  if (of.unhealthy > 0) return <State of={`${count(of.unhealthy)} unhealthy`} mark="failed" />;
  if (!of.checked) return of.running > 0 ? <span class="muted">no health checks</span> : null;
  if (of.healthy > 0) return <State of={`${count(of.healthy)} healthy`} mark="running" />;
  return of.running > (of.old ?? 0) ? <State of="in grace period" mark="changing" /> : null;
}

/** How many instances run, of those that are wanted. */
export function Instances({ of }: { of: Counted }) {
  return (
    <span class="amount">
      <Bar used={of.running} total={of.daemon ? of.running : of.instances} />
      <span>
        {count(of.running)}
        <span class="muted">{of.daemon ? ', one per agent' : ` of ${count(of.instances)}`}</span>
      </span>
    </span>
  );
}

/** The states that need a look come first. */
const ORDER = ['fits on no agent', 'delayed', 'waiting', 'deploying', 'starting', 'running', 'suspended'];

/** What the apps of a group are: all of it, or the state that needs a look before the others. */
export function States({ of, isWhole }: { of: Totals; isWhole?: boolean }) {
  const found = ORDER.filter((it) => of.states[it]);
  if (found.length === 0) return <span class="muted">empty</span>;
  const shown = isWhole ? found : found.slice(0, 1);
  return (
    <>
      {shown.map((it) => (
        <State key={it} of={found.length === 1 && !isWhole ? it : `${count(of.states[it]!)} ${of.states[it] === 1 ? it : it.replace('fits', 'fit')}`} mark={MARKS[it]} />
      ))}
    </>
  );
}
