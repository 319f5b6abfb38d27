//! A service's charts: requests, errors and latency by version, and in the console CPU and memory.

import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import { call as serverCall } from '../kit/address';
import { useAnswer } from '../kit/ask';
import type { ChartProps, Marker } from '../kit/chart';
import { clock, count } from '../kit/format';
import { page } from '../kit/load';
import { isConsole } from '../kit/mount';
import { RangeButtons, useTimeRange } from '../kit/range';
import { UsageCharts } from '../kit/usage';
import { apps, framework } from './live';
import { timeOf } from './rows';

const Chart = page(() => import('../kit/chart'));

const POLL_SECONDS = 5;
/** Versions that have their own line. All earlier ones share another. */
const NEWEST = 3;

interface Point {
  at: number;
  requests_per_second: number;
  errors_per_second: number;
  latency_ms: number | null;
}

/** The response of `/tepui/v1/traffic`. Versions are sorted, oldest first. */
interface Traffic {
  versions: { version: string; points: Point[] }[];
  step: number;
}

const sum = (points: Point[], of: (it: Point) => number): number => points.reduce((total, it) => total + of(it), 0);
const requestsOf = (points: Point[]): number => sum(points, (it) => it.requests_per_second);
const errorsOf = (points: Point[]): number => sum(points, (it) => it.errors_per_second);

function latencyOf(points: Point[]): number | null {
  const requests = requestsOf(points);
  return requests > 0 ? sum(points, (it) => (it.latency_ms ?? 0) * it.requests_per_second) / requests : null;
}

/** `canary` is the first version of the canaries, if there are any. */
function chartsOf({ versions, step }: Traffic, canary: string | undefined): ChartProps[] {
  const drawn = versions.filter((it) => it.points.length > 0).toReversed();
  if (drawn.length === 0) return [];
  const first = Math.min(...drawn.map((it) => it.points[0]!.at));
  const last = Math.max(...drawn.map((it) => it.points.at(-1)!.at));
  const times = Array.from({ length: (last - first) / step + 1 }, (_, index) => first + index * step);
  const nameOf = (version: string) => `${clock(timeOf(version)!)}${canary && version >= canary ? ' (canary)' : ''}`;
  const lines = drawn.slice(0, NEWEST).map((it) => ({ name: nameOf(it.version), points: it.points }));
  if (drawn.length > NEWEST) lines.push({ name: 'earlier', points: drawn.slice(NEWEST).flatMap((it) => it.points) });
  const figures = (measure: (points: Point[]) => number | null) =>
    lines.map(({ name, points }, index) => {
      const byTime = times.map((): Point[] => []);
      for (const it of points) byTime[(it.at - first) / step]?.push(it);
      return { name, colour: `--line-${index}`, isDashed: index % 2 === 1, values: byTime.map((it) => (it.length > 0 ? measure(it) : null)) };
    });
  return [
    { title: 'Requests', times, figures: figures(requestsOf), write: (it) => `${count(it)}/s` },
    { title: 'Errors', times, figures: figures(errorsOf), write: (it) => `${count(it)}/s` },
    { title: 'Latency', times, figures: figures(latencyOf), write: (it) => `${count(it)} ms` },
  ];
}

interface ServiceChartsProps {
  service: string;
  /** Whether a load balancer serves it. */
  isBalanced: boolean;
  markers?: Marker[];
}

export function ServiceCharts({ service, isBalanced, markers }: ServiceChartsProps): JSX.Element | null {
  const range = useTimeRange('1h');
  const address = serverCall('tepui/v1/traffic', { service, framework: framework.value, since: range.since });
  // A master of an earlier release has no such endpoint, so errors are not shown.
  const traffic = useAnswer<Traffic>(address, POLL_SECONDS).value.value;
  const canary = apps.value?.find((it) => it.id === service)?.release?.canary?.version;
  const charts = useMemo(() => (traffic ? chartsOf(traffic, canary) : []), [traffic, canary]);
  const isIdle = traffic !== undefined && isBalanced && charts.length === 0;
  if (!isConsole && !isIdle && charts.length === 0) return null;
  return (
    <section class="block service-charts" aria-label="Metrics">
      <div class="head">
        <h2>Metrics</h2>
        {charts.length > 0 && <span class="muted">Requests are split by version, named by the time of its deployment.</span>}
        <span class="space" />
        <RangeButtons of={range} />
      </div>
      {isIdle && <p class="muted">The load balancers have reported no requests in this time range.</p>}
      {charts.length > 0 && (
        <div class="charts">
          {charts.map((it) => (
            <Chart key={it.title} {...it} />
          ))}
        </div>
      )}
      {isConsole && <UsageCharts of={{ service, from: range.since }} markers={markers} />}
    </section>
  );
}
