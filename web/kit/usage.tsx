//! CPU and memory of a service or a task over time.

import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import { call } from './address';
import { useAnswer } from './ask';
import type { ChartProps, Marker } from './chart';
import { count, megabytes } from './format';
import { page } from './load';
import { Problem } from './notice';

const Chart = page(() => import('./chart'));

interface UsageSeries {
  from: number;
  step: number;
  series: Record<string, (number | null)[] | undefined>;
}

const POLL_SECONDS = 15;

function chartsOf({ from, step, series }: UsageSeries): ChartProps[] {
  const allocated = series.cpus_allocated ?? [];
  const first = allocated.findIndex((it) => it !== null);
  if (first < 0) return [];
  const times = allocated.map((_, at) => from + at * step).slice(first);
  const figures = (resource: string): ChartProps['figures'] => [
    { name: 'Allocated', colour: '--allocated', isDashed: true, values: (series[`${resource}_allocated`] ?? []).slice(first) },
    { name: 'Actual', colour: '--actual', isFilled: true, values: (series[`${resource}_used`] ?? []).slice(first) },
  ];
  return [
    { title: 'CPUs', times, figures: figures('cpus'), write: count },
    { title: 'Memory', times, figures: figures('mem'), write: megabytes, unit: 'megabytes' },
  ];
}

/** Only masters have the series, so this works only in the console. */
export function UsageCharts({ of, markers }: { of: { service: string; from: number } | { framework: string; task: string }; markers?: Marker[] | undefined }): JSX.Element | null {
  const { value, problem } = useAnswer<UsageSeries>(call('tepui/v1/usage/series', of), POLL_SECONDS);
  const charts = useMemo(() => value.value && chartsOf(value.value), [value.value]);
  if (!charts && problem.value?.status !== 404) return problem.value ? <Problem of={problem.value} /> : null;
  if (!charts?.length) return <p class="muted">No CPU or memory usage has been recorded.</p>;
  return (
    <div class="charts">
      {charts.map((it) => (
        <Chart key={it.title} {...it} markers={markers} />
      ))}
    </div>
  );
}
