//! Leads moves of instances from this tab, as `tepui volume move` does. If the tab closes, the scheduler ends the move.

import { signal } from '@preact/signals';
import { call as serverCall } from '../kit/address';
import { ask, Refused, send } from '../kit/api';
import { say } from '../kit/dialog';
import { call } from './links';
import { statusPathOf, type MovePhase } from './live';
import { change } from './plan';
import type { Whole } from './rows';

// All times are in milliseconds.
const STEP_INTERVAL = 250;
const ROOM_TIMEOUT = 30_000;
const PROGRESS_TIMEOUT = 300_000;
/** The instance is stopped after a pass this short, or after this many. */
const SHORT_PASS = 2000;
const MAX_LIVE_PASSES = 4;

export interface PlannedMove {
  instance: string;
  /** The ID of the target. By default, the scheduler chooses. */
  agent?: string | undefined;
}

interface Target {
  agent: string;
  host: string;
  volumes: { fromAgent: string; from: string; to: string }[];
}

interface Status {
  id: string;
  phase: MovePhase;
  obstacle?: string;
  target?: Target;
}

/** The services whose moves this tab leads, each with what cancels them. */
export const led = signal<Record<string, AbortController | undefined>>({});
/** Why the last move of each service has failed. */
export const failures = signal<Record<string, string | undefined>>({});

const pause = () => new Promise((resolve) => setTimeout(resolve, STEP_INTERVAL));
const sendStep = (service: string, step: object) => change<Status>('POST', `tepui/v1/moves${service}`, {}, step);

class RunningMove {
  private copiedBytes = 0;

  constructor(
    private readonly service: string,
    private status: Status,
    private readonly canceled: AbortSignal,
  ) {}

  private async step(step: string): Promise<void> {
    if (step !== 'cancel') this.canceled.throwIfAborted();
    this.status = await sendStep(this.service, { step, id: this.status.id, copiedBytes: this.copiedBytes });
  }

  /** Repeats a step while the move is in one of `phases`. */
  private async repeat(step: string, phases: MovePhase[], timeout: number, problem: string): Promise<void> {
    for (const end = Date.now() + timeout; Date.now() < end; await pause()) {
      await this.step(step);
      if (!phases.includes(this.status.phase)) return;
    }
    throw new Error(this.status.obstacle ?? problem);
  }

  /** Returns how long the pass took. */
  private async copy(target: Target, pass: number, last: boolean): Promise<number> {
    const start = Date.now();
    for (const { fromAgent, from, to } of target.volumes) {
      const address = serverCall('tepui/v1/volumes/copy', { from_agent: fromAgent, from, to_agent: target.agent, to, pass, last: String(last) });
      const before = this.copiedBytes;
      for (let hasEnded = false; !hasEnded; ) {
        const progress = (await (await send(address, { method: 'POST' })).json()) as { bytes: number; ended: boolean; error?: string };
        if (progress.error) throw new Error(progress.error);
        [this.copiedBytes, hasEnded] = [before + progress.bytes, progress.ended];
        await this.step('renew');
      }
    }
    return Date.now() - start;
  }

  private async advance(): Promise<void> {
    await this.repeat('renew', ['preparing'], ROOM_TIMEOUT, 'no offer came: the host is full or inactive, or the quota is used up');
    const { phase, target } = this.status;
    if (phase !== 'reserved' || !target) return this.repeat('renew', ['replacing'], PROGRESS_TIMEOUT, 'the replacement has not come up');
    let pass = 1;
    while ((await this.copy(target, pass, false)) >= SHORT_PASS && pass < MAX_LIVE_PASSES) pass += 1;
    await this.repeat('stop', ['reserved', 'stopping'], PROGRESS_TIMEOUT, 'the instance has not stopped');
    await this.copy(target, pass + 1, true);
    return this.step('finish');
  }

  async lead(): Promise<void> {
    try {
      await this.advance();
    } catch (problem) {
      const mayHaveFinished = this.status.phase === 'stopped';
      const isAnswered = await this.step('cancel').then(
        () => true,
        (refusal) => refusal instanceof Refused && refusal.status === 404,
      );
      // Only the reply to the finish was lost.
      if (this.status.phase === 'done') return;
      const outcome = mayHaveFinished && !isAnswered ? 'Check in the list of volumes whether the instance has moved' : 'The instance stays where it was';
      throw new Error(`${outcome}: ${(problem as Error).message}`);
    }
  }
}

async function countUp(service: string): Promise<number> {
  const { app } = await ask<{ app: Whole }>(call(statusPathOf(service)));
  const up = app.tasks.filter((task) => task.state === 'TASK_RUNNING' && task.healthCheckResults.every((result) => result.alive));
  return Math.min(up.length, app.instances);
}

/** Calls `onStart` when the scheduler has accepted a move. */
async function moveAll(service: string, moves: PlannedMove[], canceled: AbortSignal, onStart: () => void): Promise<void> {
  for (const planned of moves) {
    canceled.throwIfAborted();
    const upBefore = await countUp(service);
    const status = await sendStep(service, { step: 'start', ...planned });
    onStart();
    await new RunningMove(service, status, canceled).lead();
    for (const end = Date.now() + PROGRESS_TIMEOUT; !canceled.aborted && (await countUp(service)) < upBefore; await pause()) {
      if (Date.now() > end) throw new Error('The instance has moved, but is not up.');
    }
  }
}

/** Moves one instance after the other, until one fails. Resolves as soon as the scheduler has accepted the first. */
export function startMoves(service: string, moves: PlannedMove[]): Promise<void> {
  if (led.value[service]) return Promise.reject(new Error(`${service} is moving already.`));
  const cancel = new AbortController();
  const warn = (event: Event) => event.preventDefault();
  led.value = { ...led.value, [service]: cancel };
  failures.value = { ...failures.value, [service]: undefined };
  addEventListener('beforeunload', warn);
  return new Promise((resolve, reject) => {
    let hasStarted = false;
    const onStart = () => {
      hasStarted = true;
      resolve();
    };
    const fail = (problem: Error) => {
      if (!hasStarted) return reject(problem);
      if (!cancel.signal.aborted) failures.value = { ...failures.value, [service]: problem.message };
      say(`The move of ${service} ${cancel.signal.aborted ? 'was canceled' : 'has failed'}.`);
    };
    void moveAll(service, moves, cancel.signal, onStart)
      .then(() => say(`Moved ${service}.`), fail)
      .finally(() => {
        removeEventListener('beforeunload', warn);
        led.value = { ...led.value, [service]: undefined };
      });
  });
}
