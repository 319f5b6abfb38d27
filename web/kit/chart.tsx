//! Lines over time. The one place that knows uPlot.

import { useEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import { theme } from './settings';

export interface Figure {
  name: string;
  /** A token of the style sheet: `--running`. */
  colour: string;
  values: (number | null)[];
  /** Shades the area below the line. */
  isFilled?: boolean;
}

export interface ChartProps {
  title: string;
  /** Seconds since the epoch, one for each value. */
  times: number[];
  figures: Figure[];
  /** What each figure is at this moment, where that is known; otherwise its last point is named. */
  newest?: (number | undefined)[];
  write(value: number): string;
  /** What round numbers are, unless it is anything. */
  unit?: keyof typeof STEPS | undefined;
}

const powers = (of: number, length: number) => Array.from({ length }, (_, power) => of ** power);
/** What may lie between two marks. */
const STEPS = {
  /** Of what comes in wholes. */
  whole: powers(10, 9).flatMap((it) => [it, 2 * it, 5 * it]),
  megabytes: powers(2, 40),
};

const HEIGHT = 120;

export default function Chart({ title, times, figures, newest = [], write, unit }: ChartProps) {
  const frame = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const element = frame.current!;
    const style = getComputedStyle(element);
    // A canvas knows no light-dark(): what the browser makes of it as a colour.
    const colour = (token: string) => {
      element.style.color = `var(${token})`;
      const found = style.color;
      element.style.color = '';
      return found;
    };
    const axis = { stroke: colour('--muted'), font: `11px ${style.fontFamily}`, grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false } };
    const plot = new uPlot(
      {
        width: element.clientWidth,
        height: HEIGHT,
        legend: { show: false },
        cursor: { y: false },
        scales: { y: { range: (_, __, most) => [0, Math.max(most * 1.1, 1e-9)] } },
        axes: [
          { ...axis, size: 24, space: 80, values: (_, marks) => marks.map((it) => new Date(it * 1000).toTimeString().slice(0, 5)) },
          { ...axis, size: 56, space: 30, values: (_, marks) => marks.map(write), ...(unit && { incrs: STEPS[unit] }) },
        ],
        series: [{}, ...figures.map((it) => ({ label: it.name, stroke: colour(it.colour), width: 1.5, points: { show: false } }))],
      },
      [times, ...figures.map((it) => it.values)],
      element,
    );
    const observer = new ResizeObserver(() => plot.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      plot.destroy();
    };
  }, [times, figures, theme.value]);
  const last = (it: Figure) => it.values.findLast((value) => value !== null);
  return (
    <figure class="chart">
      <figcaption>
        <strong>{title}</strong>
        {figures.map((it, at) => {
          const value = newest[at] ?? last(it);
          return (
            <span key={it.name}>
              <i style={{ background: `var(${it.colour})` }} /> {it.name} {value !== undefined && value !== null && write(value)}
            </span>
          );
        })}
      </figcaption>
      <div ref={frame} aria-hidden="true" />
    </figure>
  );
}
