//! Plans the moves that spread a service over agents and zones. Unlike `tepui service rebalance`, it knows no constraints.

import type { Task, Whole } from './rows';

const RESOURCES = ['cpus', 'mem', 'disk', 'gpus'] as const;

/** A row of `/tepui/v1/list/agents`. */
export type Agent = { id: string; host: string; zone?: string } & Partial<Record<`${(typeof RESOURCES)[number]}_${'total' | 'used'}`, number>>;

export const AGENT_COLUMNS = ['id', 'host', 'zone', ...RESOURCES.flatMap((name) => [`${name}_total`, `${name}_used`])].join();

/** How many more instances fit. Amounts are exact to a thousandth. */
function roomOn(agent: Agent, app: Whole): number {
  const fitting = RESOURCES.map((name) => ((agent[`${name}_total`] ?? 0) - (agent[`${name}_used`] ?? 0) + 0.0005) / (app[name] || 0));
  return Math.floor(Math.min(...fitting));
}

/** Each move evens out the agents or the zones, and makes neither less even. No instance moves twice. */
export function planSpread(app: Whole, agents: Agent[]): { task: Task; to: Agent }[] {
  const running = app.tasks.filter((task) => task.state === 'TASK_RUNNING');
  const places = agents.map((agent) => {
    const movable = running.filter((task) => task.slaveId === agent.id);
    return { agent, movable, count: movable.length, room: roomOn(agent, app) };
  });
  type Place = (typeof places)[number];
  const moves = [];
  for (;;) {
    const zones = new Map<string | undefined, number>();
    for (const { agent, count } of places) zones.set(agent.zone, (zones.get(agent.zone) ?? 0) + count);
    const inZone = (place: Place) => zones.get(place.agent.zone)!;
    const isBetter = (from: Place, to: Place) => {
      const evensAgents = to.count + 1 < from.count;
      if (from.agent.zone === to.agent.zone) return evensAgents;
      return to.count < from.count && inZone(to) < inZone(from) && (evensAgents || inZone(to) + 1 < inZone(from));
    };
    places.sort((one, other) => inZone(one) - inZone(other) || one.count - other.count);
    const targetFor = (from: Place) => places.find((to) => to.room > 0 && isBetter(from, to));
    const from = places.findLast((place) => place.movable.length > 0 && targetFor(place));
    if (!from) return moves;
    const to = targetFor(from)!;
    from.count -= 1;
    from.room += 1;
    to.count += 1;
    to.room -= 1;
    moves.push({ task: from.movable.pop()!, to: to.agent });
  }
}
