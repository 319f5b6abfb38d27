//! Maintenance windows. The master takes a schedule as a whole: a change is made in the newest one, and what it has
//! besides stays as it is.

import { signal } from '@preact/signals';
import { call } from '../kit/address';
import { order, send } from '../kit/api';
import type { Question } from '../kit/dialog';
import { clock, counted } from '../kit/format';
import { hostName, toHostnames } from '../kit/hosts';

export interface Machine {
  hostname?: string;
  ip?: string;
}

/** Texts, since JavaScript's numbers have not enough digits for them. */
interface Nanoseconds {
  nanoseconds: string;
}

export interface Window {
  machine_ids: Machine[];
  unavailability: { start: Nanoseconds; duration?: Nanoseconds };
}

export interface Schedule {
  windows?: Window[];
}

export const nameOf = (machine: Machine) => machine.hostname || machine.ip || '';
const displayName = (machine: Machine) => hostName(nameOf(machine));
const isSame = (one: Machine, other: Machine) => one.hostname === other.hostname && one.ip === other.ip;

export const seconds = (time: Nanoseconds | undefined) => Number(time?.nanoseconds ?? 0) / 1e9;
const nanoseconds = (time: number): Nanoseconds => ({ nanoseconds: `${Math.round(time)}000000000` });

export async function readSchedule(stop?: AbortSignal): Promise<Schedule> {
  const answer = await send(call('maintenance/schedule'), stop ? { signal: stop } : {});
  const text = await answer.text();
  return JSON.parse(text.replace(/"nanoseconds":\s*(-?\d+)/g, '"nanoseconds":"$1"')) as Schedule;
}

async function reschedule(change: (windows: Window[]) => Window[]): Promise<void> {
  const schedule = await readSchedule();
  await order(call('maintenance/schedule'), { ...schedule, windows: change(schedule.windows ?? []) });
}

/** `2026-12-24T03:00`, as the browser's field wants it. */
function local(time: number): string {
  const date = new Date((time - new Date().getTimezoneOffset() * 60) * 1000);
  return date.toISOString().slice(0, 16);
}

export function plan(): Question {
  const hosts = signal('');
  const begin = signal(local(Math.ceil(Date.now() / 3_600_000) * 3600));
  const hours = signal('1');
  const names = () => hosts.value.split(/[\s,]+/).filter(Boolean);
  return {
    title: 'Schedule maintenance',
    verb: 'Schedule',
    isHarmless: true,
    children: (
      <>
        <p>Frameworks are asked to vacate these hosts before the window starts. No tasks are killed until a host is taken down.</p>
        <label class="field">
          <span>Hosts (space-separated)</span>
          <input required spellcheck={false} onInput={(event) => (hosts.value = event.currentTarget.value)} />
        </label>
        <label class="field">
          <span>Start time</span>
          <input type="datetime-local" required defaultValue={begin.peek()} onInput={(event) => (begin.value = event.currentTarget.value)} />
        </label>
        <label class="field">
          <span>Duration (hours)</span>
          <input type="number" min="0.1" step="any" required defaultValue="1" onInput={(event) => (hours.value = event.currentTarget.value)} />
        </label>
      </>
    ),
    command: () => `tepui maintenance schedule ${names().join(' ') || 'HOST'} --start "${begin.value.replace('T', ' ')}" --duration ${hours.value}h`,
    act: async () => {
      const unavailability = {
        start: nanoseconds(new Date(begin.value).getTime() / 1000),
        duration: nanoseconds(Number(hours.value) * 3600),
      };
      const window = { machine_ids: (await toHostnames(names())).map((hostname) => ({ hostname })), unavailability };
      return reschedule((windows) => [...windows, window]);
    },
    done: 'Maintenance scheduled.',
  };
}

export function cancel(window: Window): Question {
  const hosts = window.machine_ids.map(displayName);
  const isThis = (it: Window) =>
    seconds(it.unavailability.start) === seconds(window.unavailability.start) &&
    it.machine_ids.length === window.machine_ids.length &&
    it.machine_ids.every((machine, at) => isSame(machine, window.machine_ids[at]!));
  return {
    title: `Cancel the maintenance scheduled for ${clock(seconds(window.unavailability.start))}?`,
    verb: 'Cancel maintenance',
    isHarmless: true,
    children: <p>Resources on {hosts.join(', ')} will be offered as usual.</p>,
    command: () => `tepui maintenance cancel ${hosts.join(' ')}`,
    act: () => reschedule((windows) => windows.filter((it) => !isThis(it))),
    done: 'Maintenance cancelled.',
  };
}

export function takeDown(machines: Machine[]): Question {
  const names = machines.map(displayName);
  return {
    title: `Take ${names.join(', ')} down?`,
    verb: 'Take down',
    ...(names.length === 1 && { typed: names[0]! }),
    children: <p>All tasks on {counted(names.length, 'host')} will be killed. Agents cannot register until their host is brought up again.</p>,
    command: () => `tepui maintenance down ${names.join(' ')}`,
    act: () => order(call('machine/down'), machines),
    done: `${names.join(', ')} can now be shut down.`,
  };
}

export function bringUp(machines: Machine[]): Question {
  const names = machines.map(displayName);
  return {
    title: `Bring ${names.join(', ')} up?`,
    verb: 'Bring up',
    isHarmless: true,
    children: <p>This ends the maintenance and allows the agents to register again.</p>,
    command: () => `tepui maintenance up ${names.join(' ')}`,
    act: () => order(call('machine/up'), machines),
    done: `Maintenance ended for ${names.join(', ')}.`,
  };
}
