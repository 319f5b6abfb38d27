//! Follows the output of several tasks, with a bounded number of requests and lines.

import { signal } from '@preact/signals';
import { afar } from '../kit/address';
import { Refused, send } from '../kit/api';
import { visible } from '../kit/connection';
import { framesOf, type Place, type Source, type Stream } from '../kit/output';

export const MAX_TASKS = 20;
export const MAX_LINES = 2000;
const MAX_LINE_LENGTH = 4000;
/** Browsers allow six connections to a host, and event streams hold some of them. So no request waits for output. */
const PARALLEL_REQUESTS = 2;
/** How much of a task's earlier output is shown. */
const TAIL_BYTES = 8192;
const POLL_MS = 1000;
const TIMEOUT_MS = 5000;
const RETRY_MS = 5000;

export interface TailLine {
  key: number;
  task: string;
  /** Absent in a note about the output. */
  stream?: Stream;
  text: string;
}

interface Tail {
  task: string;
  source: Source;
  /** Absent if the next request starts near the end. */
  position?: Place | undefined;
  /** For each stream, the text after the last newline, and the decoder that holds an incomplete character. */
  pending: Record<Stream, { text: string; decoder: TextDecoder }>;
  isComplete: boolean;
  retryAt: number;
  problem?: string | undefined;
}

const noPendingText = (): Tail['pending'] => ({ stdout: { text: '', decoder: new TextDecoder() }, stderr: { text: '', decoder: new TextDecoder() } });

export class Tails {
  /** In the order of arrival, because output has no timestamps. */
  readonly lines = signal<TailLine[]>([]);
  /** Why the output of a task cannot be read, by task ID. */
  readonly problems = signal<[string, string][]>([]);
  readonly isLoaded = signal(false);
  /** The tasks to follow, by ID. One that is removed is read until its output ends. */
  wanted = new Map<string, Source>();

  private readonly tails = new Map<string, Tail>();
  private nextKey = 0;

  async follow(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      await visible();
      this.updateTails();
      const due = [...this.tails.values()].filter((it) => !it.isComplete && it.retryAt <= performance.now());
      const work = async () => {
        for (let tail = due.shift(); tail && !stop.aborted; tail = due.shift()) await this.poll(tail, stop);
      };
      await Promise.all(Array.from({ length: PARALLEL_REQUESTS }, work));
      this.problems.value = [...this.tails.values()].flatMap((it): [string, string][] => (it.problem ? [[it.task, it.problem]] : []));
      this.isLoaded.value = true;
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  private updateTails(): void {
    for (const [task, source] of this.wanted) {
      if (!this.tails.has(task)) this.tails.set(task, { task, source, pending: noPendingText(), isComplete: false, retryAt: 0 });
    }
    for (const [task, tail] of this.tails) {
      const isDone = tail.isComplete || tail.retryAt > 0 || this.tails.size > 2 * MAX_TASKS;
      if (isDone && !this.wanted.has(task)) this.tails.delete(task);
    }
  }

  private async poll(tail: Tail, stop: AbortSignal): Promise<void> {
    try {
      await this.read(tail, AbortSignal.any([stop, AbortSignal.timeout(TIMEOUT_MS)]));
      [tail.retryAt, tail.problem] = [0, undefined];
    } catch (reason) {
      // A task that is starting has no sandbox yet.
      const isMissing = reason instanceof Refused && reason.status === 404;
      tail.retryAt = performance.now() + (isMissing ? POLL_MS : RETRY_MS);
      tail.problem = isMissing ? undefined : reason instanceof Error ? reason.message : String(reason);
    }
  }

  private async read(tail: Tail, stop: AbortSignal): Promise<void> {
    const { agent, ...run } = tail.source;
    const response = await send(afar(agent, 'tepui/v1/output', { ...run, streams: 'both', ...(tail.position ?? { back: TAIL_BYTES }) }), { signal: stop });
    const header = (name: string) => Number(response.headers.get(`tepui-${name}`) ?? 0);
    const position = { stdout: header('stdout'), stderr: header('stderr') };
    const lines: Pick<TailLine, 'stream' | 'text'>[] = [];
    for (const { stream, at, bytes } of framesOf(await response.arrayBuffer(), position)) {
      const pending = tail.pending[stream];
      const texts = (pending.text + pending.decoder.decode(bytes, { stream: true })).split('\n');
      pending.text = texts.pop()!.slice(0, MAX_LINE_LENGTH + 1);
      for (const text of texts) lines.push({ stream, text });
      position[stream] = at + bytes.length;
    }
    const isBehind = header('stdout-end') + header('stderr-end') - position.stdout - position.stderr > TAIL_BYTES;
    const isAtEnd = position.stdout >= header('stdout-end') && position.stderr >= header('stderr-end');
    tail.isComplete = isAtEnd && response.headers.get('tepui-ended') === 'true';
    tail.position = isBehind ? undefined : position;
    if (tail.isComplete || isBehind) {
      for (const stream of ['stdout', 'stderr'] as const) if (tail.pending[stream].text) lines.push({ stream, text: tail.pending[stream].text });
      lines.push({ text: isBehind ? 'Lines were skipped, because the instance writes too fast for this view.' : 'The instance has ended.' });
      tail.pending = noPendingText();
    }
    if (lines.length === 0) return;
    const added = lines.slice(-MAX_LINES).map(({ text, ...line }) => ({
      ...line,
      key: this.nextKey++,
      task: tail.task,
      text: text.length > MAX_LINE_LENGTH ? `${text.slice(0, MAX_LINE_LENGTH)} …` : text,
    }));
    this.lines.value = [...this.lines.peek(), ...added].slice(-MAX_LINES);
  }
}
