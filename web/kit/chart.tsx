//! Lines over time. The one place that knows uPlot.

import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import { clock, timeLabels } from './format';
import { theme } from './settings';

export interface Figure {
  name: string;
  /** A token of the style sheet: `--running`. */
  colour: string;
  values: (number | null)[];
  /** Shades the area below the line. */
  isFilled?: boolean;
  /** Tells the line from another without its colour. */
  isDashed?: boolean;
}

/** An event on the time axis. Screen readers skip the plot, so the page must also list the events. */
export interface Marker {
  at: number;
  /** A few characters beside the line. */
  label: string;
  /** The tooltip. */
  text: string;
}

export interface ChartProps {
  title: string;
  /** Seconds since the epoch, one for each value. */
  times: number[];
  figures: Figure[];
  /** What each figure is at this moment, where that is known; otherwise its last point is named. */
  newest?: (number | undefined)[];
  markers?: Marker[] | undefined;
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
  /** Amounts are written with two decimals. */
  fraction: powers(10, 11).flatMap((it) => [it / 100, it / 50, it / 20]),
};

/** Seconds between two ticks of the time axis. */
const TIME_STEPS = [10, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, 86_400, 172_800, 604_800];

const HEIGHT = 120;
const DARK = matchMedia('(prefers-color-scheme: dark)');

/** Pixels that a marker's label takes for each character. */
const LABEL_CHARACTER_WIDTH = 8;

/** Returns a line for each marker. A label is left out where it would overlap that of a newer marker. */
function markerLines(plot: uPlot, markers: Marker[]): HTMLElement[] {
  let occupiedFrom = Infinity;
  return markers
    .toSorted((a, b) => b.at - a.at)
    .map(({ at, label, text }) => {
      const left = plot.valToPos(at, 'x');
      const line = Object.assign(document.createElement('div'), { className: 'marker', title: `${clock(at)} ${text}` });
      line.style.left = `${left}px`;
      const half = (label.length * LABEL_CHARACTER_WIDTH) / 2 + 2;
      if (label && left + half < occupiedFrom) {
        line.append(Object.assign(document.createElement('span'), { textContent: label }));
        occupiedFrom = left - half;
      }
      return line;
    });
}

export default function Chart({ title, times, figures, newest = [], markers, write, unit = 'fraction' }: ChartProps) {
  const [hovered, setHovered] = useState<number>();
  const [isDark, setDark] = useState(DARK.matches);
  useEffect(() => {
    const update = () => setDark(DARK.matches);
    DARK.addEventListener('change', update);
    return () => DARK.removeEventListener('change', update);
  }, []);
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
    const markerLayer = document.createElement('div');
    const marked = markers?.map((it) => it.at) ?? [];
    const plot = new uPlot(
      {
        width: element.clientWidth,
        height: HEIGHT,
        legend: { show: false },
        cursor: { y: false, drag: { x: false } },
        padding: [marked.length > 0 ? 20 : 8, 24, 0, 0],
        hooks: {
          setCursor: [(it) => setHovered(it.cursor.idx ?? undefined)],
          draw: [(it) => markerLayer.replaceChildren(...markerLines(it, markers ?? []))],
        },
        scales: {
          x: { range: () => [Math.min(times[0]!, times.at(-1)! - 60, ...marked), Math.max(times.at(-1)!, ...marked)] },
          y: { range: (_, __, most) => [0, Math.max(most * 1.1, 2 * STEPS[unit][0]!)] },
        },
        axes: [
          { ...axis, size: 24, space: 90, incrs: TIME_STEPS, values: (_, marks) => timeLabels(marks) },
          { ...axis, size: 60, space: 24, incrs: STEPS[unit], values: (_, marks) => marks.map(write) },
        ],
        series: [
          {},
          ...figures.map((it) => ({
            label: it.name,
            stroke: colour(it.colour),
            width: 1.5,
            // A single sample makes no line.
            points: { show: it.values.filter((value) => value !== null).length === 1 },
            ...(it.isDashed && { dash: [6, 4] }),
            ...(it.isFilled && { fill: colour(it.colour).replace(')', ', 0.14)') }),
          })),
        ],
      },
      [times, ...figures.map((it) => it.values)],
      element,
    );
    plot.over.append(markerLayer);
    const observer = new ResizeObserver(() => plot.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      plot.destroy();
    };
  }, [times, figures, markers, theme.value, isDark]);
  const last = (it: Figure) => it.values.findLast((value) => value !== null);
  return (
    <figure class="chart">
      <figcaption>
        <strong>{hovered === undefined || !times[hovered] ? title : clock(times[hovered])}</strong>
        {figures.map((it, at) => {
          const value = hovered === undefined ? (newest[at] ?? last(it)) : it.values[hovered];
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
