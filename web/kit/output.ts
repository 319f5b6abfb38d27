//! What a task writes, read piece by piece through the master while it is written.

import { signal } from '@preact/signals';
import { afar, type Parameters } from './address';
import { ask, Refused, send } from './api';
import { visible } from './connection';

export type Stream = 'stdout' | 'stderr';
/** Which are shown; both come in the order in which they were written. */
export type Shown = Stream | 'both';
/** Positions in both, counted from the first byte that was ever written. */
export type Place = Record<Stream, number>;

const STREAMS: Stream[] = ['stdout', 'stderr'];

export interface Line {
  stream: Stream;
  /** Position of its first byte. */
  at: number;
  text: string;
}

/** What one stream got before the other got something. */
interface Frame {
  stream: Stream;
  at: number;
  bytes: Uint8Array;
}

/** A run of a task on its agent. */
export interface Source {
  agent: string;
  framework: string;
  executor: string;
  container?: string | undefined;
  /** A task of a group, which has its own sandbox. */
  task?: string | undefined;
}

/** The path of the newest run's sandbox. */
export const sandboxOf = ({ framework, executor, task }: Source): string =>
  `/frameworks/${framework}/executors/${executor}/runs/latest${task ? `/tasks/${task}` : ''}`;

/** Bytes that are asked for at the end, and before what is shown. */
const PIECE = 64 * 1024;
/** The same before a line that somebody looks for. */
const CONTEXT = 4096;
/** Milliseconds for a piece to be drawn. */
const SOON = 100;
/** Lines that are held; older ones are dropped while the output is followed. */
const HELD = 5000;
/** The same for who reads what was written before. */
const MOST = 20_000;
/** Lines of one block, which is drawn anew when any of them changes. */
const BLOCK = 200;
/** Characters of a line that are shown. */
const LONGEST = 4000;

/** Splits bytes at their line ends; what follows the last one is a line, too. */
function split({ stream, at, bytes }: Frame): Line[] {
  const decoder = new TextDecoder();
  const lines: Line[] = [];
  let from = 0;
  while (from < bytes.length) {
    const found = bytes.indexOf(10, from);
    const end = found < 0 ? bytes.length : found;
    const text = decoder.decode(bytes.subarray(from, Math.min(end, from + LONGEST)));
    lines.push({ stream, at: at + from, text: end - from > LONGEST ? `${text} …` : text });
    from = end + 1;
  }
  return lines;
}

/** Reads frames: the stream's number, three zeros, the length in four bytes, the bytes. */
export function framesOf(body: ArrayBuffer, from: Place): Frame[] {
  const view = new DataView(body);
  const next = { ...from };
  const frames: Frame[] = [];
  for (let at = 0; at < body.byteLength; ) {
    const stream = view.getUint8(at) === 2 ? 'stderr' : 'stdout';
    const length = view.getUint32(at + 4);
    frames.push({ stream, at: next[stream], bytes: new Uint8Array(body, at + 8, length) });
    next[stream] += length;
    at += 8 + length;
  }
  return frames;
}

/** The first bytes of these frames. */
function firstOf(frames: Frame[], bytes: number): Frame[] {
  let left = bytes;
  const kept: Frame[] = [];
  for (const frame of frames) {
    if (left <= 0) break;
    kept.push({ ...frame, bytes: frame.bytes.subarray(0, left) });
    left -= frame.bytes.length;
  }
  return kept;
}

/** Where these lines begin; `otherwise` for a stream that has none among them. */
function beginOf(blocks: Line[][], otherwise: Place): Place {
  const begin = (stream: Stream) => {
    for (const lines of blocks) {
      const first = lines.find((it) => it.stream === stream);
      if (first) return first.at;
    }
    return otherwise[stream];
  };
  return { stdout: begin('stdout'), stderr: begin('stderr') };
}

const pause = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds));

function join(one: Uint8Array, other: Uint8Array): Uint8Array {
  const both = new Uint8Array(one.length + other.length);
  both.set(one);
  both.set(other, one.length);
  return both;
}

export class Output {
  readonly blocks = signal<Line[][]>([]);
  /** Where the first line begins, and behind the last one. */
  readonly begin = signal<Place>({ stdout: 0, stderr: 0 });
  readonly end = signal<Place>({ stdout: 0, stderr: 0 });
  /** What was looked for; the line that begins there or behind it is the one. */
  readonly found = signal<Place | undefined>(undefined);
  /** Whether nothing more will come. */
  readonly isOver = signal(false);
  readonly isKnown = signal(false);
  readonly problem = signal<Refused | undefined>(undefined);

  /** Whether all is here that was written. */
  isAtEnd = false;
  /** Whether somebody would see what comes next: until then it is left where it is. */
  isWanted: () => boolean = () => true;

  /** Behind the last line end, at the very end. */
  private rest: Frame | undefined;
  private stop = new AbortController();

  constructor(
    private readonly source: Source,
    private readonly shown: Shown,
    /** Milliseconds between two questions. None waits for an answer: browsers have six connections to a host. */
    private readonly every = 1000,
  ) {}

  /** Reads the end, or around `spot`, and follows. That is a position, `stdout:1200`, or a time in seconds. */
  async follow(spot?: string): Promise<void> {
    this.close();
    this.stop = new AbortController();
    const { signal: ended } = this.stop;
    let isFirst = true;
    while (!ended.aborted) {
      try {
        await visible();
        while (!isFirst && !this.isWanted()) await pause(SOON);
        const piece = isFirst ? await this.first(spot, ended) : await this.read(this.end.value, ended);
        if (isFirst) this.start(piece.from);
        isFirst = false;
        // A line in the middle is shown with what surrounds it, not with all that follows.
        this.add(spot === undefined ? piece.frames : firstOf(piece.frames, PIECE * 4), spot === undefined ? HELD : MOST);
        this.isAtEnd = STREAMS.every((it) => this.end.value[it] >= piece.end[it]);
        this.isKnown.value = true;
        this.problem.value = undefined;
        this.isOver.value = piece.isOver;
        // Unless its last lines are let go of by who reads the first ones.
        while (piece.isOver && this.isAtEnd && !ended.aborted) await pause(this.every);
        // What is there already comes in pieces, as fast as they are drawn.
        await pause(this.isAtEnd ? this.every : SOON);
      } catch (problem) {
        if (ended.aborted) return;
        this.problem.value = problem instanceof Refused ? problem : new Refused(0, String(problem));
        const { status } = this.problem.value;
        // An agent that is away for a moment, or a sandbox that is still to be made, is not found.
        if (status >= 400 && status < 500 && status !== 404) return;
        await pause(2000);
      }
    }
  }

  /** Shows what was written before the first line; whether there was anything. */
  async before(): Promise<boolean> {
    const begin = this.begin.value;
    if (STREAMS.every((it) => begin[it] === 0)) return false;
    const { from, frames } = await this.read({ ...begin, back: PIECE }, this.stop.signal);
    if (frames.length === 0) return false;
    this.begin.value = from;
    this.blocks.value = this.cut([...append([], frames.flatMap(split)), ...this.blocks.value]);
    return true;
  }

  /** Lets go of the last lines when there are many: they are read again when somebody gets there. */
  private cut(blocks: Line[][]): Line[][] {
    let kept = blocks.length;
    let count = blocks.reduce((sum, it) => sum + it.length, 0);
    while (count > MOST && kept > 1) count -= blocks[(kept -= 1)]!.length;
    if (kept < blocks.length) {
      this.end.value = beginOf(blocks.slice(kept), this.end.value);
      this.rest = undefined;
      this.isAtEnd = false;
    }
    return blocks.slice(0, kept);
  }

  close(): void {
    this.stop.abort();
  }

  private async first(spot: string | undefined, ended: AbortSignal) {
    if (spot === undefined) return this.read({ back: PIECE }, ended);
    const [stream, position] = spot.split(':');
    const { agent, ...run } = this.source;
    const asked = position ? { [stream!]: position } : { time: spot };
    const place = await ask<Place>(afar(agent, 'tepui/v1/output/at', { ...run, streams: this.shown, ...asked }), ended);
    this.found.value = place;
    const before = await this.read({ ...place, back: CONTEXT }, ended);
    const next = await this.read(place, ended);
    return { ...next, from: before.from, frames: [...before.frames, ...firstOf(next.frames, PIECE / 4)] };
  }

  private async read(asked: Parameters, ended: AbortSignal) {
    const { agent, ...run } = this.source;
    const answer = await send(afar(agent, 'tepui/v1/output', { ...run, streams: this.shown, ...asked }), { signal: ended });
    const place = (end: string): Place => {
      const [stdout, stderr] = STREAMS.map((it) => Number(answer.headers.get(`tepui-${it}${end}`) ?? 0));
      return { stdout: stdout!, stderr: stderr! };
    };
    const from = place('');
    return {
      from,
      end: place('-end'),
      isOver: answer.headers.get('tepui-ended') === 'true',
      frames: framesOf(await answer.arrayBuffer(), from),
    };
  }

  private start(at: Place): void {
    this.rest = undefined;
    this.blocks.value = [];
    this.begin.value = at;
    this.end.value = at;
    this.isOver.value = false;
  }

  private add(frames: Frame[], most: number): void {
    if (frames.length === 0) return;
    let blocks = this.blocks.value;
    const end = { ...this.end.value };
    for (const frame of frames) {
      let whole = frame;
      // A line that had no end is drawn, and read again with what follows.
      if (this.rest?.stream === frame.stream && this.rest.at + this.rest.bytes.length === frame.at) {
        blocks = dropLast(blocks);
        whole = { ...this.rest, bytes: join(this.rest.bytes, frame.bytes) };
      }
      const { stream, at, bytes } = whole;
      const last = bytes.lastIndexOf(10) + 1;
      // One that never ends is cut.
      const isOpen = last < bytes.length && bytes.length - last <= PIECE * 4;
      this.rest = isOpen ? { stream, at: at + last, bytes: bytes.slice(last) } : undefined;
      blocks = append(blocks, split(whole));
      end[stream] = at + bytes.length;
    }
    const kept = trimmed(blocks, most);
    if (kept.length < blocks.length) this.begin.value = beginOf(kept, end);
    this.blocks.value = kept;
    this.end.value = end;
  }
}

function dropLast(blocks: Line[][]): Line[][] {
  const last = blocks.at(-1);
  return last ? [...blocks.slice(0, -1), last.slice(0, -1)] : blocks;
}

function append(blocks: Line[][], lines: Line[]): Line[][] {
  const all = [...blocks];
  const last = all.at(-1);
  const room = last && last.length < BLOCK ? BLOCK - last.length : 0;
  if (last && room > 0) all[all.length - 1] = [...last, ...lines.slice(0, room)];
  for (let at = room; at < lines.length; at += BLOCK) all.push(lines.slice(at, at + BLOCK));
  return all;
}

function trimmed(blocks: Line[][], most: number): Line[][] {
  let from = 0;
  let count = blocks.reduce((sum, it) => sum + it.length, 0);
  while (count > most) count -= blocks[from++]!.length;
  return from > 0 ? blocks.slice(from) : blocks;
}
