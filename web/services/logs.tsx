//! The logs of all instances of a service in one view.

import type { JSX } from 'preact';
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { usePlace } from '../kit/address';
import { pieces } from '../kit/ansi';
import { Filter } from '../kit/browse';
import { now } from '../kit/connection';
import { count, counted } from '../kit/format';
import { Loading, Notice } from '../kit/notice';
import { wrap } from '../kit/settings';
import { shortOf, to } from './links';
import { framework } from './live';
import { instancePage, sourceOf, timeOf, type Whole } from './rows';
import { MAX_LINES, MAX_TASKS, Tails, type TailLine } from './tails';

/** How long the last failed instance stays in the view. */
const RECENT_SECONDS = 3600;
const TAG_COLORS = ['blue', 'magenta', 'cyan', 'green', 'yellow'];

/** A line of output with its ANSI colors. */
export function Colored({ text }: { text: string }): JSX.Element {
  return <>{pieces(text).map((it) => (it.style ? <span class={it.style}>{it.text}</span> : it.text))}</>;
}

/** The agent of each task: a recent failure first, then the newest instances. */
function tasksOf(app: Whole): Map<string, string> {
  const failure = app.lastTaskFailure;
  const tasks = new Map<string, string>();
  if (failure?.slaveId && now.peek() - timeOf(failure.timestamp)! < RECENT_SECONDS) tasks.set(failure.taskId, failure.slaveId);
  for (const it of app.tasks.toSorted((one, other) => (other.stagedAt ?? '').localeCompare(one.stagedAt ?? ''))) {
    for (const { id } of it.containers ?? [it]) tasks.set(id, it.slaveId);
  }
  return tasks;
}

function Lines({ tasks, filter }: { tasks: [task: string, agent: string][]; filter: string }): JSX.Element {
  const tails = useMemo(() => new Tails(), []);
  // Tasks that have ended keep their color and link for as long as they have lines.
  const tags = useMemo(() => new Map<string, { color: string; address: string }>(), []);
  const tagged = useRef(0);
  const frame = useRef<HTMLDivElement>(null);
  // The lines at the moment the user scrolled up. Newer ones would push out those that are being read.
  const [paused, setPaused] = useState<TailLine[]>();
  tails.wanted = new Map(tasks.map(([task, agent]) => [task, sourceOf(task, agent, framework.value)]));
  for (const [task, agent] of tasks) {
    if (!tags.has(task)) tags.set(task, { color: TAG_COLORS[tagged.current++ % TAG_COLORS.length]!, address: to(instancePage(task), { agent }) });
  }
  for (const task of tags.keys()) if (tags.size > MAX_LINES && !tails.wanted.has(task)) tags.delete(task);
  useEffect(() => {
    const stop = new AbortController();
    void tails.follow(stop.signal);
    return () => stop.abort();
  }, []);
  const all = paused ?? tails.lines.value;
  const wanted = filter.trim().toLowerCase();
  const lines = wanted ? all.filter((it) => `${shortOf(it.task)} ${it.text}`.toLowerCase().includes(wanted)) : all;
  useLayoutEffect(() => {
    const element = frame.current;
    if (paused || !element) return undefined;
    const toEnd = () => void (element.scrollTop = element.scrollHeight);
    toEnd();
    // Lines wrap anew when the window changes its size, which moves the end.
    const observer = new ResizeObserver(toEnd);
    observer.observe(element);
    return () => observer.disconnect();
  }, [all, wanted, paused, wrap.value]);
  useEffect(() => setPaused(undefined), [wanted]);
  const scroll = (event: Event) => {
    const { scrollHeight, scrollTop, clientHeight } = event.currentTarget as HTMLElement;
    setPaused(scrollHeight - scrollTop - clientHeight < 24 ? undefined : all);
  };
  const [problem] = tails.problems.value;
  return (
    <>
      {problem && (
        <p class="problem">
          Cannot read the logs of {tails.problems.value.length > 1 ? counted(tails.problems.value.length, 'instance') : shortOf(problem[0])}: {problem[1]}
        </p>
      )}
      {lines.length > 0 ? (
        <div class={`log joint-log ${wrap.value === 'on' ? 'wrap' : ''}`} ref={frame} onScroll={scroll} tabIndex={0} role="log" aria-live="off" aria-label="Log output of all instances">
          {lines.map((it) => (
            <div key={it.key} class={it.stream ?? 'muted'}>
              <a class={`ansi-${tags.get(it.task)?.color}`} href={tags.get(it.task)?.address} tabIndex={-1}>
                {shortOf(it.task)}
              </a>{' '}
              <span>
                <Colored text={it.text} />
              </span>
            </div>
          ))}
        </div>
      ) : tails.isLoaded.value ? (
        <Notice title={wanted ? 'No lines match this filter' : tasks.length === 0 ? 'No logs: no instance is running' : 'No output yet'} />
      ) : (
        <Loading />
      )}
      <p class="hint">
        {paused ? 'Paused: scroll to the end to follow.' : 'Following.'} Lines are in the order of arrival, up to {count(MAX_LINES)}. An instance's own page has its full logs.
      </p>
    </>
  );
}

export function ServiceLogs({ app }: { app: Whole }): JSX.Element {
  const { query, change } = usePlace();
  const tasks = tasksOf(app);
  const chosen = query.instance ?? '';
  // Reversed, so that the view opens at the output of the failed or newest instance.
  const followed = [...tasks].filter(([task]) => !chosen || task === chosen).slice(0, MAX_TASKS).reverse();
  return (
    <section class="logs" aria-label="Logs">
      <div class="tools">
        <Filter value={query.text ?? ''} label="Filter log lines" example="error" onChange={(text) => change({ text })} />
        <select aria-label="Instance" value={chosen} onChange={(event) => change({ instance: event.currentTarget.value })}>
          <option value="">{tasks.size > MAX_TASKS ? `Newest ${MAX_TASKS} of ${count(tasks.size)} instances` : 'All instances'}</option>
          {[...new Set([...tasks.keys(), chosen])].filter(Boolean).map((it) => (
            <option key={it} value={it}>
              {shortOf(it)}
            </option>
          ))}
        </select>
        <span class="space" />
        <label class="check">
          <input type="checkbox" checked={wrap.value === 'on'} onChange={(event) => (wrap.value = event.currentTarget.checked ? 'on' : 'off')} />
          Wrap
        </label>
      </div>
      <Lines key={chosen} tasks={followed} filter={query.text ?? ''} />
    </section>
  );
}
