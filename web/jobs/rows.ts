//! Answers about runs, as far as pages use them. Times are texts of ISO 8601.

export interface Attempt {
  taskId: string;
  /** How many have failed before it. */
  number: number;
  agentId: string;
  hostname: string;
  launchedAt: string;
  startedAt?: string;
  last?: { state: string; since: string; message?: string };
  /** What it wrote last. */
  lastLines?: string;
}

/** Due times that a run, or an entry about skipped ones, stands for. */
interface Due {
  first: string;
  last: string;
  count: number;
}

type Cause = 'manual' | 'marked' | { schedule: Due } | { early: Due } | { parent: string } | { repeat: string };
type End = 'succeeded' | 'failed' | 'excused' | 'killed' | { skipped: string };
type State = 'active' | 'reporting' | { waiting: { until?: string } } | { over: { at: string; end: End } };

/** Why a run waits. */
export type Wait =
  | { kind: 'attempt'; until: string }
  | { kind: 'run'; run: string }
  /** The masters do not take its role. */
  | { kind: 'role'; reason: string }
  | { kind: 'offers'; reason?: string; offers?: number; at?: string };

/** Where a run is in the queue of its role. */
export interface QueuePlace {
  role: string;
  /** From 1. */
  place: number;
  /** The length of the role's queue. */
  queued: number;
  /** The agent on which room is held for the run. */
  held?: { agentId: string; hostname: string };
}

/** The number of a run's indexes in each state. */
export interface TaskCounts extends Record<'count' | 'pending' | 'waiting' | 'running' | 'succeeded' | 'failed' | 'killed', number> {
  gang: boolean;
}

/** Of `/v1/scheduler/job/NAME/runs`. */
export interface Run {
  /** `backup@1797000000123` */
  id: string;
  cause: Cause;
  /** The run with which its workflow run began. */
  flow: string;
  arguments?: string;
  /** Beside those of its job. */
  environmentVariables?: { name: string; value: string }[];
  state: State;
  /** How far it is, or how it has ended, in a word. */
  status: string;
  stop?: 'killed' | 'timedOut' | 'tooManyFailures';
  tasks?: TaskCounts;
  /** Of a member of an array or gang. */
  index?: number;
  usage?: { peakMemoryBytes?: number; cpuMillis?: number; gpu?: { millis: number; peakMemoryBytes: number; count: number }; mem: number; cpus: number };
  failures?: number;
  attempts?: Attempt[];
  exitStatus?: number;
  waitsFor?: Wait;
  queue?: QueuePlace;
}

/** Seconds since the epoch. */
export const timeOf = (text: string | undefined) => (text ? Date.parse(text) / 1000 : undefined);

export const endOf = ({ state }: Run) => (typeof state === 'object' && 'over' in state ? timeOf(state.over.at) : undefined);

/** When it began to run. */
export const startOf = ({ attempts = [], tasks }: Run) => timeOf((tasks ? undefined : attempts[0]?.startedAt) ?? attempts[0]?.launchedAt);

export const skippedOf = ({ state }: Run) =>
  typeof state === 'object' && 'over' in state && typeof state.over.end === 'object' ? state.over.end.skipped : undefined;

const SKIPPED: Record<string, string> = {
  merged: 'merged into a later run',
  tooLate: 'missed its start deadline',
  disabled: 'the job was disabled',
  cancelled: 'cancelled by a user',
  early: 'not due yet (clock skew)',
  tooMany: 'too many unfinished runs',
  noRoom: 'scheduler storage quota exceeded',
  dependency: 'its dependency can no longer be met',
};

/** What there is to know of its end in a few words. */
export function outcomeOf(run: Run): string {
  const skipped = skippedOf(run);
  if (skipped) return SKIPPED[skipped] ?? skipped;
  if (run.stop === 'timedOut') return 'timed out';
  const message = run.attempts?.at(-1)?.last?.message;
  if (run.stop === 'tooManyFailures') return `stopped after too many failures; ${message}`;
  return ['failed', 'excused'].includes(run.status) ? message || 'failed' : '';
}
