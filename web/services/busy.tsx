//! What a change does about a deployment that changes the same app.

import { signal, type Signal } from '@preact/signals';
import type { Parameters } from '../kit/address';
import { apps } from './live';

export type Way = Signal<'force' | 'queue'>;

/** The newer change counts, unless somebody wants both. */
export const newWay = (): Way => signal('force');

const isBusy = (touches: (id: string) => boolean) => (apps.value ?? []).some((it) => it.deploying && touches(it.id));

/** What is sent with the change. */
export const queryOf = (way: Way, touches: (id: string) => boolean): Parameters => (isBusy(touches) ? { [way.value]: true } : {});

/** Asks for it, where there is such a deployment. */
export function Busy({ way, touches }: { way: Way; touches: (id: string) => boolean }) {
  if (!isBusy(touches)) return null;
  return (
    <div class="field">
      <label htmlFor="way">Another deployment is in progress</label>
      <select id="way" value={way.value} onChange={(event) => (way.value = event.currentTarget.value as 'force' | 'queue')}>
        <option value="force">Force: cancel it and deploy this change</option>
        <option value="queue">Queue: deploy after it finishes</option>
      </select>
    </div>
  );
}
