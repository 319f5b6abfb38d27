//! The overview's alerts: the master's, and those that only the schedulers know.

import type { JSX } from 'preact';
import { jobAddress } from '../jobs/links';
import { to } from '../kit/address';
import type { SummaryRow } from '../kit/section';
import { Ago, Shape } from '../kit/small';
import { serviceAddress } from '../services/links';

/** An entry of `attention` in the master's overview. */
export interface MasterAlert {
  level: string;
  about: string;
  text: string;
  remedy?: string;
  where: string;
  since?: number;
  service?: string;
  job?: string;
}

interface Alert {
  level: string;
  text: string;
  remedy?: string | undefined;
  address: string;
  since?: number | undefined;
}

/** The others are collapsed. */
const MAX_SHOWN = 6;
const MAX_LISTED = 100;

function addressOf(it: MasterAlert): string {
  if (it.service) return serviceAddress(it.service);
  if (it.job) return jobAddress(it.job);
  return to([it.about], { where: it.where });
}

/** Errors come first. A service or job gets one alert, the more severe or else its scheduler's. */
export function mergeAlerts(fromMaster: MasterAlert[], rows: SummaryRow[]): Alert[] {
  const own = rows.flatMap((it) => (it.alert ? [{ ...it.alert, address: it.address }] : []));
  const ofCluster = fromMaster.filter((it) => !it.service && !it.job).map((it) => ({ ...it, address: addressOf(it) }));
  const ofWorkloads = new Map<string, Alert>(own.map((it) => [it.address, it]));
  for (const it of fromMaster.filter((alert) => alert.service || alert.job)) {
    const address = addressOf(it);
    if (ofWorkloads.get(address)?.level !== 'error') ofWorkloads.set(address, { ...it, address });
  }
  return [...ofCluster, ...ofWorkloads.values()].sort((one, other) => Number(other.level === 'error') - Number(one.level === 'error'));
}

function AlertItems({ alerts }: { alerts: Alert[] }): JSX.Element {
  return (
    <ul class="concerns">
      {alerts.map((it) => {
        const mark = it.level === 'error' ? 'failed' : 'changing';
        return (
          <li key={it.text} class={mark}>
            <Shape mark={mark} />
            <a href={it.address} title={it.remedy}>
              {it.text}
            </a>
            {it.since && (
              <span class="muted">
                for <Ago at={it.since} />
              </span>
            )}
          </li>
        );
      })}
    </ul>
  );
}

export function Alerts({ alerts }: { alerts: Alert[] }): JSX.Element {
  const hidden = alerts.slice(MAX_SHOWN, MAX_LISTED);
  return (
    <>
      <AlertItems alerts={alerts.slice(0, MAX_SHOWN)} />
      {hidden.length > 0 && (
        <details class="more">
          <summary>{alerts.length > MAX_LISTED ? `${hidden.length} of ${alerts.length - MAX_SHOWN}` : hidden.length} more</summary>
          <AlertItems alerts={hidden} />
        </details>
      )}
    </>
  );
}
