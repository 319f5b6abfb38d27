//! Runs of jobs over time: what was, what is under way, and what comes.
//!
//! Lanes are a picture of what tables say as well: their marks can be pressed, and keys pass them by.

import { useComputed } from '@preact/signals';
import { useRef } from 'preact/hooks';
import { usePlace } from '../kit/address';
import { now } from '../kit/connection';
import { clock, counted, duration, months, offset } from '../kit/format';
import { Loading, Problem } from '../kit/notice';
import { call, to as page } from './links';
import { jobOf, useFollowed } from './live';
import { MARKS, runPage } from './jobs';
import { JobLink } from './small';

/** A run, in seconds since the epoch. */
interface Mark {
  run: number;
  state: string;
  due: number;
  start?: number;
  end?: number;
}

interface Lane {
  name: string;
  runs: Mark[];
  coming: number[];
}

/** What can be seen at a time, and how far lines are apart there, in seconds. */
const SPANS: Record<string, [length: number, line: number]> = {
  hour: [3600, 600],
  day: [86_400, 10_800],
  week: [604_800, 86_400],
  month: [2_592_000, 432_000],
};

const USUAL = 'day';
/** Seconds: a part of every step in which spans move. */
const STEP = 150;

interface Span {
  from: number;
  to: number;
  line: number;
}

const place = (at: number, { from, to }: Span) => `${(100 * (at - from)) / (to - from)}%`;
const size = (length: number, { from, to }: Span) => `${(100 * Math.max(0, length)) / (to - from)}%`;

/** Full hours and days, by the clock here. */
function lines({ from, to, line }: Span): number[] {
  const shift = new Date(from * 1000).getTimezoneOffset() * 60;
  const first = Math.ceil((from - shift) / line) * line + shift;
  return Array.from({ length: Math.max(0, Math.ceil((to - first) / line)) }, (_, at) => first + at * line);
}

function label(at: number, { line }: Span): string {
  const date = new Date(at * 1000);
  return line < 86_400 ? date.toTimeString().slice(0, 5) : `${date.getDate()} ${months[date.getMonth()]}`;
}

/** An end of what is shown, always with its day: `23 Dec 07:00`. */
function edge(at: number): string {
  const date = new Date(at * 1000);
  return `${date.getDate()} ${months[date.getMonth()]} ${date.toTimeString().slice(0, 5)}`;
}

function words({ state, due, start, end }: Mark): string {
  const took = start && end ? `, ${duration(end - start)}` : '';
  return `${state}, ${clock(start ?? due)}${took}`;
}

/** One that is under way grows. */
function Bar({ job, of, span }: { job: string; of: Mark; span: Span }) {
  const begin = Math.max(span.from, of.start ?? of.due);
  const end = of.end ?? now.value;
  const style = { left: place(begin, span), width: size(Math.min(end, span.to) - begin, span) };
  return <a class={`mark ${MARKS[of.state]} ${of.state}`} style={style} href={page(runPage(job, of.run))} title={words(of)} tabIndex={-1} />;
}

function Track({ of, span }: { of: Lane; span: Span }) {
  return (
    <div class="track" aria-hidden="true">
      {of.runs.map((it) => (
        <Bar key={it.run} job={of.name} of={it} span={span} />
      ))}
      {of.coming.map((at) => (
        <i key={at} class="due" style={{ left: place(at, span) }} title={clock(at)} />
      ))}
    </div>
  );
}

function Now({ span }: { span: Span }) {
  const at = now.value;
  return at > span.from && at < span.to ? <i class="now" style={{ left: place(at, span) }} /> : null;
}

/** What a lane shows, for who does not see it. */
function sum({ name, runs, coming }: Lane): string {
  const failed = runs.filter((it) => it.state === 'failed').length;
  const next = jobOf(name)?.next;
  return [`${counted(runs.length, 'run')}`, failed > 0 && `${failed} failed`, coming.length > 0 && next && `next ${clock(next)}`].filter(Boolean).join(', ');
}

/** So many jobs at most. */
export const LANES = 100;

export function Lanes({ names }: { names: string[] }) {
  const { query, change } = usePlace();
  const chosen = query.span && query.span in SPANS ? query.span : USUAL;
  const [length, line] = SPANS[chosen]!;
  // Time goes on in steps, so that the same is asked for a while.
  const minutes = useComputed(() => Math.floor(now.value / STEP)).value;
  const step = length / 24;
  const here = Math.floor((minutes * STEP) / step) * step;
  const middle = Math.round(Number(query.at)) || here;
  const span = { from: middle - length / 2, to: middle + length / 2, line };
  const several = names.map((it) => `&job=${encodeURIComponent(it)}`).join('');
  const answer = useFollowed<{ jobs: Lane[] }>(`${call('tepui/v1/timeline', { from: span.from, to: span.to })}${several}`, names);
  // What was there before stays until the next answer.
  const last = useRef<Lane[] | undefined>(undefined);
  last.current = answer.value.value?.jobs ?? last.current;
  const lanes = last.current;
  const move = (by: number) => change({ at: Math.round(middle + (by * length) / 2) });
  return (
    <section class="panel timeline" aria-label="Timeline">
      <div class="tools">
        <span class="quick" role="group" aria-label="Time range">
          {Object.keys(SPANS).map((it) => (
            <button key={it} type="button" aria-pressed={it === chosen} onClick={() => change({ span: it === USUAL ? undefined : it })}>
              {it}
            </button>
          ))}
        </span>
        <span class="quick">
          <button type="button" onClick={() => move(-1)}>
            Earlier
          </button>
          <button type="button" disabled={!query.at} onClick={() => change({ at: undefined })}>
            Now
          </button>
          <button type="button" onClick={() => move(1)}>
            Later
          </button>
        </span>
        <span class="muted">
          {edge(span.from)} to {edge(span.to)} ({offset()})
        </span>
      </div>
      {!lanes && (answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />)}
      {lanes && (
        <div class="lanes">
          <div class="over" aria-hidden="true">
            {lines(span).map((it) => (
              <i key={it} class="line" style={{ left: place(it, span) }}>
                <span>{label(it, span)}</span>
              </i>
            ))}
            <Now span={span} />
          </div>
          <ul>
            {lanes.map((it) => (
              <li key={it.name}>
                <JobLink name={it.name} />
                <span class="unseen">: {sum(it)}</span>
                <Track of={it} span={span} />
              </li>
            ))}
          </ul>
        </div>
      )}
    </section>
  );
}
