//! What autoscaling does with a service: its measurements, and its decisions as a list and on the usage charts.

import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import { call as masterCall } from '../kit/address';
import { useAnswer } from '../kit/ask';
import type { Marker } from '../kit/chart';
import { count, counted } from '../kit/format';
import { quoted } from '../kit/known';
import { isConsole } from '../kit/mount';
import { Problem } from '../kit/notice';
import { useTimeRange } from '../kit/range';
import { Clock, Facts } from '../kit/small';
import { ServiceCharts } from './charts';
import { call } from './links';

const POLL_SECONDS = 5;
/** Decisions that are listed without opening the rest. */
const NEWEST = 3;

interface Decision {
  at: number;
  text: string;
}

/** The response of `/tepui/v1/autoscale/ID`. */
interface Status {
  min: number;
  max: number;
  instances: number;
  desired?: number;
  reason: string;
  measurements: { metric: string; value?: number; target: number }[];
  decisions: Decision[];
}

/** Each metric's name and unit. */
const METRICS: Record<string, [string, string]> = {
  cpu: ['CPU per instance', '%'],
  mem: ['Memory per instance', '%'],
  requests: ['Requests per instance', '/s'],
  url: ['Metric per instance', ''],
};

function factOf({ metric, value, target }: Status['measurements'][number]): [string, JSX.Element] {
  const [name, unit] = METRICS[metric] ?? [metric, ''];
  const measured = value === undefined ? 'not measured' : count(value) + unit;
  return [
    name,
    <>
      {measured} <span class="muted">(target {count(target) + unit})</span>
    </>,
  ];
}

function markerOf({ at, text }: Decision): Marker {
  const counts = /from (\d+) to (\d+)/.exec(text);
  return { at, text, label: counts ? `${counts[1]}→${counts[2]}` : '' };
}

function Decisions({ of }: { of: Decision[] }): JSX.Element {
  return (
    <ul class="events">
      {of.map((it, at) => (
        <li key={at}>
          <Clock at={it.at} />
          <span class="sentence">{it.text}</span>
        </li>
      ))}
    </ul>
  );
}

/** The panel of a service that has `autoscale`, followed by its charts. */
export function Autoscaling({ service, isBalanced }: { service: string; isBalanced: boolean }): JSX.Element {
  const { value, problem } = useAnswer<Status>(call(`tepui/v1/autoscale${service}`), POLL_SECONDS);
  const status = value.value;
  // The history has the decisions of earlier leaders too. The address changes once a minute.
  const from = useTimeRange('1h').since;
  const query = { where: `event=service_autoscaled service=${quoted(service)}`, from, columns: 'at,text', limit: 300 };
  const history = useAnswer<{ rows: Decision[] }>(isConsole ? masterCall('tepui/v1/history', query) : undefined, POLL_SECONDS).value.value?.rows ?? [];
  // New markers redraw the charts.
  const markers = useMemo(() => history.map(markerOf), [history.length, history[0]?.at]);
  const decisions = history.length > 0 ? history : (status?.decisions ?? []).toSorted((a, b) => b.at - a.at);
  return (
    <>
      <section class="panel" aria-labelledby="autoscaling">
        <h2 id="autoscaling">Autoscaling</h2>
        {!status && problem.value && <Problem of={problem.value} />}
        {status && (
          <Facts
            of={[
              ['Instances', `${count(status.instances)} (minimum ${count(status.min)}, maximum ${count(status.max)})`],
              ['Desired', status.desired !== undefined && count(status.desired)],
              ...status.measurements.map(factOf),
              ['Status', status.reason],
            ]}
          />
        )}
        {decisions.length > 0 && <Decisions of={decisions.slice(0, NEWEST)} />}
        {decisions.length > NEWEST && (
          <details class="more">
            <summary>{counted(decisions.length - NEWEST, 'earlier decision')}</summary>
            <Decisions of={decisions.slice(NEWEST)} />
          </details>
        )}
      </section>
      <ServiceCharts service={service} isBalanced={isBalanced} markers={markers} />
    </>
  );
}
