//! The questions before a move, a rebalance or a wipe, and the progress of a move.

import { signal, type Signal } from '@preact/signals';
import type { JSX } from 'preact';
import { call as serverCall } from '../kit/address';
import { ask } from '../kit/api';
import { Act, type Question } from '../kit/dialog';
import { bytes, count, shellWord } from '../kit/format';
import { hostName } from '../kit/hosts';
import { isConsole } from '../kit/mount';
import { Shape } from '../kit/small';
import { apps, isPod, pathOf, type App, type Moving } from './live';
import { change } from './plan';
import { failures, led, startMoves } from './relocation';
import type { Whole } from './rows';
import { AGENT_COLUMNS, planSpread, type Agent } from './spread';
import { describe, type Volume } from './storage';

/** Agents in one request. */
const PAGE = 1000;
/** Moves that a confirmation names. */
const NAMED = 8;

const KEEP_OPEN = 'This tab leads the move, so keep it open. If it closes, the instance stays where it was.';

/** The agents that take tasks, or why they cannot be listed. */
function activeAgents(): Signal<Agent[] | Error | undefined> {
  const result = signal<Agent[] | Error | undefined>(undefined);
  const list = async () => {
    const agents: Agent[] = [];
    for (;;) {
      const { rows } = await ask<{ rows: Agent[] }>(serverCall('tepui/v1/list/agents', { where: 'state=active', columns: AGENT_COLUMNS, limit: PAGE, offset: agents.length }));
      agents.push(...rows);
      if (rows.length < PAGE) return agents;
    }
  };
  void list()
    .catch((problem: Error) => problem)
    .then((value) => (result.value = value));
  return result;
}

/** An instance's volumes are moved and wiped together. */
function VolumesOfInstance({ of, all }: { of: Volume; all: Volume[] }): JSX.Element {
  const own = all.filter((volume) => volume.instance === of.instance && volume.state !== 'released');
  return (
    <ul class="named sentence">
      {own.map((volume) => (
        <li key={volume.key}>{describe(volume)}</li>
      ))}
    </ul>
  );
}

function move(service: string, volume: Volume, all: Volume[]): Question {
  const [agents, target] = [activeAgents(), signal('')];
  const Targets = () => (
    <select id="move-target" onChange={(event) => (target.value = event.currentTarget.value)}>
      <option value="">Any agent with room</option>
      {(Array.isArray(agents.value) ? agents.value : [])
        .filter((agent) => agent.id !== volume.agent_id)
        .map((agent) => (
          <option key={agent.id} value={agent.id}>
            {hostName(agent.host)}
          </option>
        ))}
    </select>
  );
  return {
    title: 'Move this instance with its volumes?',
    verb: 'Move',
    isHarmless: true,
    children: (
      <>
        <VolumesOfInstance of={volume} all={all} />
        <p>The data is copied while the instance runs. It is then stopped briefly, and starts on the other agent. {KEEP_OPEN}</p>
        <div class="field">
          <label htmlFor="move-target">Target</label>
          <Targets />
        </div>
      </>
    ),
    command: () => `tepui volume move ${shellWord(volume.id)}${target.value && ` --to ${target.value}`}`,
    act: () => startMoves(service, [{ instance: volume.instance!, agent: target.value || undefined }]),
    done: `Moving ${service}.`,
  };
}

function wipe(service: string, volume: Volume, all: Volume[]): Question {
  return {
    title: 'Start this instance with empty volumes?',
    verb: 'Wipe',
    typed: service,
    children: (
      <>
        <VolumesOfInstance of={volume} all={all} />
        <p>
          These volumes will be released{volume.state === 'away' && ' if their host returns'}. Their agent keeps the data for 24 hours by default, and until then you can restore it under <em>Volumes</em>.
        </p>
      </>
    ),
    command: () => `tepui volume wipe ${shellWord(volume.id)}`,
    act: () => change('DELETE', pathOf(service, `${isPod(service) ? 'instances' : 'tasks'}/${volume.instance}`), { wipe: true }),
    done: `${service} starts with empty volumes.`,
  };
}

export function rebalance(app: Whole, row: App): Question {
  const agents = activeAgents();
  const planned = () => (Array.isArray(agents.value) ? planSpread(app, agents.value) : []);
  const Moves = () => {
    if (!agents.value) return <p class="muted">Listing the agents…</p>;
    if (agents.value instanceof Error) return <p class="problem">{agents.value.message}</p>;
    const moves = planned();
    if (moves.length === 0) return <p>The instances are spread as evenly as the agents and their room allow.</p>;
    return (
      <>
        <ul class="named sentence">
          {moves.slice(0, NAMED).map(({ task, to }) => (
            <li key={task.id}>
              {task.index === undefined ? 'An instance' : `#${task.index}`} from {hostName(task.host)} to {hostName(to.host)}
            </li>
          ))}
          {moves.length > NAMED && <li class="muted">and {count(moves.length - NAMED)} more</li>}
        </ul>
        <p>
          They move one at a time{row.resident && ', each with its volumes and a short stop'}. {KEEP_OPEN}
        </p>
        {Boolean(app.constraints?.length) && <p>The scheduler refuses a move that violates a constraint. The command below plans around constraints.</p>}
      </>
    );
  };
  return {
    title: `Rebalance ${app.id}?`,
    verb: 'Rebalance',
    isHarmless: true,
    children: <Moves />,
    command: () => `tepui service rebalance ${shellWord(app.id)}${row.resident ? ' --volumes' : ''}`,
    act: async () => {
      const moves = planned().map(({ task, to }) => ({ instance: task.id, agent: to.id }));
      if (moves.length === 0) throw new Error('There is nothing to move.');
      return startMoves(app.id, moves);
    },
    done: `Rebalancing ${app.id}.`,
  };
}

/** The actions on a volume that an instance has. Only masters copy, so only the console moves. */
export function InstanceVolumeActions({ of, all }: { of: Volume; all: Volume[] }): JSX.Element | null {
  const row = apps.value?.find((app) => app.id === of.service);
  if (!row || !of.instance || of.state === 'released' || row.moving) return null;
  return (
    <span class="pairs">
      {isConsole && of.state !== 'away' && (
        <Act needs="change" question={() => move(row.id, of, all)}>
          Move
        </Act>
      )}
      <Act isDanger needs="change" question={() => wipe(row.id, of, all)}>
        Wipe
      </Act>
    </span>
  );
}

function describeMove({ from, to, phase, obstacle, copied_bytes: copied }: Moving): string {
  const steps: Partial<Record<Moving['phase'], string>> = {
    preparing: 'looking for room',
    reserved: 'copying while it runs',
    stopping: 'stopping it',
    stopped: 'copying the last changes',
    replacing: 'starting its replacement',
  };
  const route = `from ${hostName(from)}${to ? ` to ${hostName(to)}` : ''}`;
  return `Moving an instance ${route}: ${steps[phase] ?? phase}${copied > 0 ? `, ${bytes(copied)} so far` : ''}.${obstacle ? ` Waiting: ${obstacle}.` : ''}`;
}

/** An item of a list of concerns: a service's move, whoever leads it, or else why the last one from this tab failed. */
export function MoveConcern({ row, isNamed = false }: { row: App; isNamed?: boolean }): JSX.Element | null {
  const [cancel, failure] = [led.value[row.id], failures.value[row.id]];
  const text = row.moving ? describeMove(row.moving) : failure && `The move has failed. ${failure}`;
  if (!text) return null;
  const mark = row.moving ? 'changing' : 'failed';
  return (
    <li class={mark}>
      <Shape mark={mark} />
      <span>
        {isNamed && `${row.id}: `}
        {text}
      </span>
      {cancel && (
        <button type="button" onClick={() => cancel.abort()}>
          Cancel move
        </button>
      )}
    </li>
  );
}

export const hasMoveConcern = (row: App): boolean => Boolean(row.moving ?? failures.value[row.id]);
