//! How full each agent is, as a map: one byte an agent, drawn on a canvas. The table below it says the same in words.

import { useEffect, useRef, useState } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { call, to } from '../kit/address';
import { ask, send } from '../kit/api';
import { counted } from '../kit/format';
import { theme } from '../kit/settings';
import type { Agent } from './rows';

/** So few are seen at a glance in the table. */
const FEWEST = 24;
/** Bytes that are no share of what is used (0 to 200, half percents), but a state. */
const STATES: Record<number, string> = { 253: '--ended', 254: '--changing', 255: '--failed' };
/** Milliseconds between two looks. */
const PAUSE = 5000;
/** Pixels: a cell at most and at least, and the whole. */
const SIZE = { most: 18, least: 3, height: 200 };

/** A colour as numbers: what lies between two of them is computed here. */
function rgb(element: HTMLElement, token: string): [number, number, number] {
  element.style.color = `var(${token})`;
  const found = getComputedStyle(element).color.match(/[\d.]+/g) ?? [];
  element.style.color = '';
  return [Number(found[0]), Number(found[1]), Number(found[2])];
}

function draw(canvas: HTMLCanvasElement, cells: Uint8Array): { columns: number; size: number } {
  const width = canvas.parentElement!.clientWidth;
  const fitting = Math.floor(Math.sqrt((width * SIZE.height) / cells.length));
  const size = Math.max(SIZE.least, Math.min(SIZE.most, fitting));
  const columns = Math.max(1, Math.floor(width / size));
  const height = Math.ceil(cells.length / columns) * size;
  const scale = devicePixelRatio;
  canvas.width = width * scale;
  canvas.height = height * scale;
  canvas.style.height = `${height}px`;
  const pen = canvas.getContext('2d')!;
  pen.scale(scale, scale);
  const [empty, full] = [rgb(canvas, '--line'), rgb(canvas, '--allocated')];
  const colours = Array.from({ length: 256 }, (_, value) => {
    const state = STATES[value];
    if (state) return `rgb(${rgb(canvas, state).join()})`;
    const part = Math.min(1, value / 200);
    return `rgb(${empty.map((from, at) => Math.round(from + (full[at]! - from) * part)).join()})`;
  });
  const gap = size > 5 ? 2 : 1;
  cells.forEach((value, at) => {
    pen.fillStyle = colours[value]!;
    pen.fillRect((at % columns) * size, Math.floor(at / columns) * size, size - gap, size - gap);
  });
  return { columns, size };
}

export function HeatMap({ where }: { where: string }) {
  const [of, setOf] = useState<'cpus' | 'mem'>('cpus');
  const [cells, setCells] = useState<Uint8Array>(new Uint8Array());
  const [about, setAbout] = useState('');
  const canvas = useRef<HTMLCanvasElement>(null);
  const grid = useRef({ columns: 1, size: 1 });
  const pointing = useRef(0);
  const { route } = useLocation();
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    const turn = async () => {
      try {
        const answer = document.hidden ? undefined : await send(call('tepui/v1/map', { of, where }), { signal: stop.signal });
        if (answer) setCells(new Uint8Array(await answer.arrayBuffer()));
      } catch {
        // The table says what is wrong.
      }
      if (!stop.signal.aborted) timer = window.setTimeout(turn, PAUSE);
    };
    void turn();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [of, where]);
  const isShown = cells.length >= FEWEST;
  useEffect(() => {
    if (!isShown) return undefined;
    const redraw = () => void (grid.current = draw(canvas.current!, cells));
    const observer = new ResizeObserver(redraw);
    observer.observe(canvas.current!.parentElement!);
    return () => observer.disconnect();
  }, [cells, isShown, theme.value]);
  if (!isShown) return null;
  const find = async (event: MouseEvent): Promise<Agent | undefined> => {
    const { columns, size } = grid.current;
    const at = Math.floor(event.offsetY / size) * columns + Math.floor(event.offsetX / size);
    if (at >= cells.length) return undefined;
    const page = await ask<{ rows: Agent[] }>(call('tepui/v1/list/agents', { where, offset: at, limit: 1, columns: 'id,host,host_name,state,tasks' }));
    return page.rows[0];
  };
  const open = async (event: MouseEvent) => {
    const agent = await find(event);
    if (agent) route(to(['agents', agent.id]));
  };
  const point = (event: MouseEvent) => {
    clearTimeout(pointing.current);
    pointing.current = window.setTimeout(async () => {
      const agent = await find(event).catch(() => undefined);
      setAbout(agent ? `${agent.host_name ?? agent.host}: ${agent.state}, ${counted(agent.tasks, 'task')}` : '');
    }, 60);
  };
  return (
    <figure class="heat">
      <figcaption>
        <span class="quick" role="group" aria-label="Heat map resource">
          {(['cpus', 'mem'] as const).map((it) => (
            <button key={it} type="button" aria-pressed={of === it} onClick={() => setOf(it)}>
              {it === 'cpus' ? 'CPUs' : 'Memory'}
            </button>
          ))}
        </span>
        <span class="muted">{about || 'One cell per agent; a stronger color means higher allocation'}</span>
      </figcaption>
      <div>
        <canvas ref={canvas} aria-hidden="true" onClick={(event) => void open(event)} onMouseMove={point} onMouseLeave={() => setAbout('')} />
      </div>
    </figure>
  );
}
