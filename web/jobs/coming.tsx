//! When a job is due next: of one that is there, and of one that is being written.

import { useEffect, useState } from 'preact/hooks';
import { order, Refused, type Fault } from '../kit/api';
import type { Definition } from '../kit/definition';
import { dateTime, months } from '../kit/format';
import { Loading, Notice, Problem } from '../kit/notice';
import { Until } from '../kit/small';
import { Short } from '../kit/table';
import { timingOf } from './definition';
import { call } from './links';
import { useFollowed, type Job } from './live';
import { timeOf } from './rows';
import { clockOf, weekdayOf } from './schedule';

/** What the scheduler says of a definition that it does not have to keep. */
export interface Tried {
  /** By the clock of the job's zone: `2026-12-24T07:30:00.000+01:00`. */
  runs?: string[];
  /** What is left out, or taken for something else. */
  notices?: Fault[];
  /** What is wrong. */
  faults?: Fault[];
}

export async function tryOut(definition: Definition, count = 10): Promise<Tried> {
  return (await order(call('tepui/v1/preview', { count }), definition)).json() as Promise<Tried>;
}

/** What the clock shows there: `Thu 24 Dec 07:30`, with the year when it is another one. */
export function wallClock(text: string): string {
  const [day = '', time = ''] = text.split('T');
  const date = new Date(`${day}T00:00Z`);
  const year = date.getUTCFullYear();
  const seconds = time.slice(6, 8);
  const parts = [weekdayOf(date), date.getUTCDate(), months[date.getUTCMonth()], year !== new Date().getFullYear() && year];
  return `${parts.filter(Boolean).join(' ')} ${time.slice(0, 5)}${seconds === '00' ? '' : `:${seconds}`}`;
}

/** Milliseconds in which nothing was written. */
const PAUSE = 250;

/** Runs that are shown of one that is being written. */
const SHOWN = 4;

/** What a definition comes to, asked for while it is written, and which one: the next answer takes a moment. */
function useTried(definition: Definition | undefined): (Tried & { of: Definition }) | undefined {
  const text = definition && JSON.stringify(definition);
  const [tried, setTried] = useState<Tried & { of: Definition }>();
  useEffect(() => {
    if (!text) return undefined;
    let isOver = false;
    const timer = setTimeout(async () => {
      try {
        const asked = JSON.parse(text) as Definition;
        const told = await tryOut(asked, SHOWN);
        if (!isOver) setTried({ ...told, of: asked });
      } catch (reason) {
        // It says so when the job is sent.
        if (!(reason instanceof Refused)) throw reason;
      }
    }, PAUSE);
    return () => {
      isOver = true;
      clearTimeout(timer);
    };
  }, [text]);
  return tried;
}

const sentences = (faults: Fault[] = []) => faults.flatMap((it) => it.errors);

/** The next runs of a job that is being written, and what keeps it from having any. `name` is that of one that is there. */
export function Preview({ of, name }: { of: Definition | undefined; name?: string | undefined }) {
  const tried = useTried(of && timingOf(of, name));
  if (!of || !tried) return null;
  const runs = tried.runs ?? [];
  const { schedule, scheduleTimeZone: zone } = tried.of;
  const place = clockOf(String(schedule ?? ''), typeof zone === 'string' ? zone : '');
  return (
    <div class="block" role="status" aria-label="Next runs">
      {/* Nothing is wrong with a time that is still to be written. */}
      {of.schedule === '' && <p class="muted">Enter a schedule.</p>}
      {(of.schedule === '' ? [] : sentences(tried.faults)).map((it) => (
        <p key={it} class="problem">
          {it}
        </p>
      ))}
      {sentences(tried.notices).map((it) => (
        <p key={it} class="changing">
          {it}
        </p>
      ))}
      {runs.length > 0 && (
        <p>
          <strong>Next runs:</strong>{' '}
          {runs.map((it, at) => (
            <span key={it}>
              {at > 0 && ' · '}
              <time dateTime={it} title={dateTime(timeOf(it)!)}>
                {wallClock(it)}
              </time>
            </span>
          ))}
          <span class="muted"> in {place}</span>
        </p>
      )}
      {runs.length === 0 && !tried.faults && (
        <p class="muted">{Array.isArray(of.parents) ? `Runs after ${of.parents.join(', ')}.` : 'No scheduled runs: this job must be started manually.'}</p>
      )}
    </div>
  );
}

/** How many are listed. */
const LISTED = 20;

export function Coming({ job }: { job: Job }) {
  const answer = useFollowed<{ runs: string[] }>(call(`tepui/v1/coming/${encodeURIComponent(job.name)}`, { count: LISTED }), [job.name]);
  const runs = answer.value.value?.runs;
  if (!runs) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  if (runs.length === 0) return <Notice title={job.parents.length > 0 ? `Runs after ${job.parents.join(', ')}` : 'No scheduled runs: this job must be started manually'} />;
  return (
    <section class="block coming" aria-label="Next runs">
      {job.disabled && <p class="changing">This job is disabled. These runs will start only if it is enabled.</p>}
      <Short
        label="Next runs"
        rows={runs.map((it) => ({ key: it, at: timeOf(it)! }))}
        columns={[
          { name: 'there', title: `Time (${clockOf(job.schedule ?? '', job.zone)})`, width: 200, line: 1, isWide: true, show: (it) => <time dateTime={it.key}>{wallClock(it.key)}</time> },
          { name: 'here', title: 'Your time', width: 235, line: 2, show: (it) => dateTime(it.at) },
          { name: 'left', title: 'Starts', width: 130, line: 2, show: (it) => <Until at={it.at} /> },
        ]}
      />
    </section>
  );
}
