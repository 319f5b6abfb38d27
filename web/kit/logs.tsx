//! What a task wrote and writes: opens at the end and follows; scrolling up stops that, reaching the end resumes it.

import { Component, type ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { afar, usePlace } from './address';
import { pieces } from './ansi';
import { ask, Refused } from './api';
import { now } from './connection';
import { bytes } from './format';
import { Notice } from './notice';
import { Output, sandboxOf, type Line, type Place, type Shown, type Source, type Stream } from './output';
import { say } from './dialog';
import { streams, wrap } from './settings';
import { copy } from './small';
import { moment } from './when';

const keyOf = (line: Line) => `${line.stream}:${line.at}`;

/** Lines that change together; the others are left as they are. */
class Block extends Component<{ lines: Line[]; marked: Line | undefined }> {
  override shouldComponentUpdate(next: { lines: Line[]; marked: Line | undefined }): boolean {
    return next.lines !== this.props.lines || next.marked !== this.props.marked;
  }

  override render() {
    const { lines, marked } = this.props;
    return (
      <div class="block">
        {lines.map((line) => (
          <div key={keyOf(line)} data-at={keyOf(line)} class={`${line.stream}${line === marked ? ' marked' : ''}`}>
            {pieces(line.text).map((it) => (it.style ? <span class={it.style}>{it.text}</span> : it.text))}
            {'\n'}
          </div>
        ))}
      </div>
    );
  }
}

/** The line that somebody has looked for, as long as it is there. */
function lineAt(output: Output, at: Place | undefined): Line | undefined {
  const begin = output.begin.value;
  if (!at || begin.stdout > at.stdout || begin.stderr > at.stderr) return undefined;
  for (const lines of output.blocks.value) {
    const found = lines.find((it) => it.at >= at[it.stream]);
    if (found) return found;
  }
  return undefined;
}

interface PaneProps {
  source: Source;
  stream: Shown;
  /** A position, `stdout:1200`, or a time in seconds to begin at. */
  at?: string | undefined;
  /** Instead of the stream's name, where there are many. */
  title?: ComponentChildren;
  /** Whose output it is, for who does not see the title. */
  of?: string;
  /** What is known of it where it cannot be read any more. */
  kept?: string | undefined;
}

export function Pane({ source, stream, at, title, of, kept }: PaneProps) {
  const output = useMemo(() => new Output(source, stream, title === undefined ? 1000 : 3000), [source.agent, source.framework, source.executor, source.container, source.task, stream]);
  const frame = useRef<HTMLDivElement>(null);
  const follows = useRef(at === undefined);
  useEffect(() => {
    follows.current = at === undefined;
    output.isWanted = () => {
      const element = frame.current;
      return follows.current || !element || element.scrollHeight - element.scrollTop - element.clientHeight < 400;
    };
    void output.follow(at);
    return () => output.close();
  }, [output, at]);
  const blocks = output.blocks.value;
  const marked = at === undefined ? undefined : lineAt(output, output.found.value);
  const isEmpty = output.isKnown.value && blocks.every((it) => it.length === 0);
  const last = useRef(0);
  useLayoutEffect(() => {
    const element = frame.current;
    if (!element) return undefined;
    // Blocks get their real heights when they are seen: the end moves, and is followed.
    const observer = new ResizeObserver(() => {
      if (follows.current) element.scrollTop = element.scrollHeight;
    });
    observer.observe(element);
    observer.observe(element.firstElementChild!);
    return () => observer.disconnect();
  }, [isEmpty]);
  useLayoutEffect(() => {
    if (!follows.current) frame.current?.querySelector('.marked')?.scrollIntoView({ block: 'center' });
  }, [at, blocks.length > 0]);
  const scroll = async (event: Event) => {
    const element = event.currentTarget as HTMLElement;
    const isUp = element.scrollTop < last.current - 2;
    last.current = element.scrollTop;
    if (element.scrollHeight - element.scrollTop - element.clientHeight < 24) follows.current = output.isAtEnd;
    else if (isUp) follows.current = false;
    if (element.scrollTop > 40 || follows.current) return;
    // What was the first line stays where it is.
    const first = element.querySelector<HTMLElement>('[data-at]');
    const top = first?.getBoundingClientRect().top ?? 0;
    if (!first || !(await output.before().catch(() => false))) return;
    requestAnimationFrame(() => {
      const same = element.querySelector(`[data-at="${first.dataset.at}"]`);
      if (same) element.scrollTop += same.getBoundingClientRect().top - top;
    });
  };
  const problem = output.problem.value;
  // On a page of its own it is within what is called so.
  const both = of ? 'logs' : 'stdout and stderr';
  const name = stream === 'both' ? both : stream;
  const { stdout, stderr } = output.end.value;
  const isMixed = stream === 'both' && stdout > 0 && stderr > 0;
  const written = stream !== 'both' ? stream : isMixed || stdout === stderr ? 'stdout and stderr' : stdout > 0 ? 'stdout' : 'stderr';
  return (
    <section class={`pane ${isEmpty ? 'empty' : ''}`} aria-label={of ? `${name} of ${of}` : name}>
      <h2>
        {title ?? written}
        <span class="muted">
          {isEmpty ? ' is empty' : output.isKnown.value && ` ${bytes(stdout + stderr)}`}
          {output.isKnown.value && !output.isOver.value && ', following'}
        </span>
      </h2>
      {problem && problem.status !== 0 && <p class="muted">{problem.message}</p>}
      {problem && kept && (
        <>
          <p>Last log lines:</p>
          <pre class="log">{kept}</pre>
        </>
      )}
      {!isEmpty && (
        <div class={`log ${isMixed ? 'mixed' : ''} ${wrap.value === 'on' ? 'wrap' : ''}`} ref={frame} onScroll={scroll} tabIndex={0} role="log" aria-live="off" aria-label={`Log output${of ? ` of ${of}` : ''}${stream === 'both' ? '' : ` (${stream})`}`}>
          <div>
            {blocks.map((lines) => (
              <Block key={lines[0] && keyOf(lines[0])} lines={lines} marked={marked} />
            ))}
          </div>
        </div>
      )}
    </section>
  );
}

interface Hit {
  stream: Stream;
  offset: number;
  text: string;
}

/** Looks through the whole output where it is. */
function Search({ source, searched, onFound }: { source: Source; searched: Stream[]; onFound(at: string): void }) {
  const [hits, setHits] = useState<{ lines: Hit[]; more: boolean }>();
  const [problem, setProblem] = useState('');
  const look = async (event: Event) => {
    event.preventDefault();
    const text = new FormData(event.currentTarget as HTMLFormElement).get('text') as string;
    setProblem('');
    setHits(undefined);
    if (!text) return;
    const time = moment(text, now.value);
    if (time !== undefined) return onFound(String(Math.floor(time)));
    const { agent, ...run } = source;
    try {
      const found = searched.map(async (stream) => {
        const asked = { ...run, stream, text, limit: 100 };
        const page = await ask<{ lines: Omit<Hit, 'stream'>[]; more: boolean }>(afar(agent, 'tepui/v1/output/search', asked));
        return { ...page, lines: page.lines.map((it) => ({ ...it, stream })) };
      });
      const pages = await Promise.all(found);
      setHits({ lines: pages.flatMap((it) => it.lines), more: pages.some((it) => it.more) });
    } catch (reason) {
      setProblem(reason instanceof Refused ? reason.message : String(reason));
    }
  };
  const where = searched.length > 1 ? 'logs' : searched[0];
  return (
    <form class="search" role="search" onSubmit={look} onKeyDown={(event) => event.key === 'Escape' && setHits(undefined)}>
      <input name="text" type="search" aria-label={`Search ${where} or jump to a time`} placeholder={`Search ${where}, or HH:MM`} spellcheck={false} />
      {problem && <p class="problem" role="alert">{problem}</p>}
      {hits && (
        <div class="hits">
          <p class="muted" role="status">
            {hits.lines.length === 0 ? 'No results' : `${hits.lines.length}${hits.more ? '+' : ''} found`}
          </p>
          <ul>
            {hits.lines.map((it) => (
              <li key={`${it.stream}:${it.offset}`}>
                <button
                  type="button"
                  onClick={() => {
                    setHits(undefined);
                    onFound(`${it.stream}:${it.offset}`);
                  }}
                >
                  {searched.length > 1 && <span class="muted">{it.stream}</span>}
                  <code>{it.text.slice(0, 300)}</code>
                </button>
              </li>
            ))}
          </ul>
        </div>
      )}
    </form>
  );
}

/** The line that is selected, or the first that can be seen. */
function lineIn(pane: Element): string | undefined {
  const selected = getSelection()?.anchorNode?.parentElement?.closest<HTMLElement>('[data-at]');
  if (selected && pane.contains(selected)) return selected.dataset.at;
  const log = pane.querySelector('.log');
  if (!log) return undefined;
  const { top } = log.getBoundingClientRect();
  const lines = [...log.querySelectorAll<HTMLElement>('[data-at]')];
  return lines.find((it) => it.getBoundingClientRect().bottom > top + 2)?.dataset.at;
}

/** What can be shown: panes, of which each has one stream or both. */
const VIEWS: Record<string, Shown[]> = { together: ['both'], apart: ['stdout', 'stderr'], stdout: ['stdout'], stderr: ['stderr'] };

/** Button labels that differ from the view's key, which is stored in URLs and settings. */
const VIEW_LABELS: Record<string, string> = { together: 'combined', apart: 'split' };

/** Output of one run. */
export function Logs({ source, kept }: { source: Source; kept?: string | undefined }) {
  const { query, change } = usePlace();
  const box = useRef<HTMLElement>(null);
  const view = [query.stream, streams.value].find((it) => it && it in VIEWS) ?? 'together';
  const panes = VIEWS[view]!;
  const searched: Stream[] = view === 'stdout' || view === 'stderr' ? [view] : ['stdout', 'stderr'];
  const path = (stream: Stream) => `${sandboxOf(source)}/${stream}`;
  const link = () => {
    const pane = box.current?.querySelector('.pane:not(.empty)');
    const at = pane && lineIn(pane);
    if (!at) return;
    change({ at, stream: view });
    void copy(location.href).then((isDone) => say(isDone ? 'Link copied to clipboard.' : 'The page URL now links to this line.'));
  };
  /** Whether a pane has what is looked for. */
  const has = (shown: Shown) => shown === 'both' || !query.at?.includes(':') || query.at.startsWith(shown);
  return (
    <section class="logs" ref={box} aria-label="Logs">
      <div class="tools">
        <span class="quick" role="group" aria-label="Log streams">
          {Object.keys(VIEWS).map((it) => (
            <button
              key={it}
              type="button"
              aria-pressed={view === it}
              onClick={() => {
                streams.value = it;
                change({ stream: undefined, at: undefined });
              }}
            >
              {VIEW_LABELS[it] ?? it}
            </button>
          ))}
        </span>
        <Search source={source} searched={searched} onFound={(at) => change({ at }, true)} />
        <span class="space" />
        {query.at && (
          <button type="button" onClick={() => change({ at: undefined })}>
            Jump to end
          </button>
        )}
        <label class="check">
          <input type="checkbox" checked={wrap.value === 'on'} onChange={(event) => (wrap.value = event.currentTarget.checked ? 'on' : 'off')} />
          Wrap
        </label>
        <button type="button" onClick={link}>
          Link to line
        </button>
        {(!source.container || source.task) && (
          <details class="menu">
            <summary>Download</summary>
            <div>
              {(['stdout', 'stderr'] as const).map((it) => (
                <a key={it} href={afar(source.agent, 'files/download', { path: path(it) })} download>
                  {it}
                </a>
              ))}
            </div>
          </details>
        )}
      </div>
      <div class="panes">
        {panes.map((it, number) => (
          <Pane key={it} source={source} stream={it} at={has(it) ? query.at : undefined} kept={number === 0 ? kept : undefined} />
        ))}
      </div>
    </section>
  );
}

export function NoLogs() {
  return <Notice title="No logs: the task has not started" />;
}
