//! Quota and weight of a role. Only what somebody changed is sent; amounts of resources that this form does not know
//! stay as they are.

import { signal } from '@preact/signals';
import { call } from '../kit/address';
import { ask, order } from '../kit/api';
import type { Question } from '../kit/dialog';
import type { Role } from './rows';

type Amounts = Record<string, { value: number }>;

interface Config {
  role: string;
  guarantees?: Amounts;
  limits?: Amounts;
}

const KINDS = [
  ['cpus', 'CPUs'],
  ['mem', 'Memory (MB)'],
  ['disk', 'Disk (MB)'],
  ['gpus', 'GPUs'],
] as const;

/** Amounts with what was written into the form; an empty field takes one away. */
function merged(before: Amounts | undefined, written: Record<string, string>): Amounts {
  const amounts = { ...before };
  for (const [name, text] of Object.entries(written)) {
    if (text.trim() === '') delete amounts[name];
    else amounts[name] = { value: Number(text) };
  }
  return amounts;
}

export async function changeQuota(role: string, written: { guarantees: Record<string, string>; limits: Record<string, string> }) {
  // As it is now, not as it was when the form was opened.
  const { configs = [] } = await ask<{ configs?: Config[] }>(call('quota'));
  const before = configs.find((it) => it.role === role);
  const config = {
    role,
    guarantees: merged(before?.guarantees, written.guarantees),
    limits: merged(before?.limits, written.limits),
  };
  await order(call('api/v1'), { type: 'UPDATE_QUOTA', update_quota: { quota_configs: [config] } });
}

export function edit(role: Role): Question {
  const guarantees = signal<Record<string, string>>({});
  const limits = signal<Record<string, string>>({});
  const weight = signal(String(role.weight));
  /** The fields as they are, and those that were emptied. */
  const option = (name: 'guarantee' | 'limit', written: Record<string, string>) => {
    const amounts = KINDS.flatMap(([kind]) => {
      const text = written[kind] ?? String(role[`${kind}_${name}`] ?? '');
      return text || written[kind] !== undefined ? [`${kind}=${text || 'none'}`] : [];
    });
    return amounts.length > 0 && `--${name} ${amounts.join()}`;
  };
  return {
    title: `Edit quota and weight for ${role.name}`,
    verb: 'Save',
    isHarmless: true,
    children: (
      <>
        <p class="muted">The role receives at least its guarantee and at most its limit. Leave a field empty for no guarantee or no limit.</p>
        <table class="form">
          <thead>
            <tr>
              <th scope="col">Resource</th>
              <th scope="col">Guarantee</th>
              <th scope="col">Limit</th>
            </tr>
          </thead>
          <tbody>
            {KINDS.map(([kind, title]) => (
              <tr key={kind}>
                <th scope="row">{title}</th>
                {([['guarantee', guarantees], ['limit', limits]] as const).map(([name, written]) => (
                  <td key={name}>
                    <input
                      type="number"
                      min="0"
                      step="any"
                      aria-label={`${title} ${name}`}
                      defaultValue={String(role[`${kind}_${name}`] ?? '')}
                      onInput={(event) => (written.value = { ...written.value, [kind]: event.currentTarget.value })}
                    />
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
        <label class="field">
          <span>Weight (share relative to other roles)</span>
          <input type="number" min="0.000001" step="any" required defaultValue={weight.peek()} onInput={(event) => (weight.value = event.currentTarget.value)} />
        </label>
      </>
    ),
    command: () => {
      const set = [option('guarantee', guarantees.value), option('limit', limits.value)].filter(Boolean);
      const isWeighed = set.length === 0 || Number(weight.value) !== role.weight;
      return [set.length > 0 && `tepui quota set ${role.name} ${set.join(' ')}`, isWeighed && `tepui role weight ${role.name} ${weight.value}`]
        .filter(Boolean)
        .join(' && ');
    },
    act: async () => {
      if (Object.keys({ ...guarantees.value, ...limits.value }).length > 0) {
        await changeQuota(role.name, { guarantees: guarantees.value, limits: limits.value });
      }
      if (Number(weight.value) !== role.weight) {
        await order(call('api/v1'), { type: 'UPDATE_WEIGHTS', update_weights: { weight_infos: [{ role: role.name, weight: Number(weight.value) }] } });
      }
    },
    done: `Updated role ${role.name}.`,
  };
}
