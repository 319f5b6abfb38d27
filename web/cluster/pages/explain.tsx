//! Why a framework gets nothing, in steps that end at the first that fails; and whether something would fit at all.

import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { call, to, usePlace } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { count, counted, duration, megabytes } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Shape, type Mark } from '../../kit/small';
import { Alerts, mergeAlerts } from '../alerts';
import { AgentLink, FrameworkLink } from '../links';
import type { Agent, Framework } from '../rows';
import { useSummary } from '../schedulers';

interface Id {
  value: string;
}

interface Reason {
  reason: string;
  message: string;
  agents: number | string;
  example: Id;
  agent_ids?: Id[];
  /** Who has most of it. */
  by_framework_id?: Id;
  last_ends_in_seconds?: number;
}

interface Client {
  framework_id: Id;
  role: string;
  place?: number | string;
  dormant?: boolean;
  silent?: string;
  gets?: { agent_id: Id }[];
  reasons?: Reason[];
}

/** Of frameworks, by their ids. */
type Names = Map<string, string>;

interface Explanation {
  agents: number | string;
  agents_looked_at: number | string;
  clients?: Client[];
}

function Step({ mark, title, children }: { mark: Mark; title: ComponentChildren; children?: ComponentChildren }) {
  return (
    <li class={mark}>
      <Shape mark={mark} />
      <div>
        <strong>{title}</strong>
        {children}
      </div>
    </li>
  );
}

/** Agents that are named: a filter with all of their ids must not become too long. */
const NAMED = 50;

function Agents({ ids, all }: { ids: Id[]; all: number }) {
  const [isOpen, setOpen] = useState(false);
  const named = ids.slice(0, NAMED).map((it) => it.value);
  const where = `id=${named.join()}`;
  const hosts = useAnswer<{ rows: Agent[] }>(isOpen ? call('tepui/v1/list/agents', { where, columns: 'id,host', limit: NAMED }) : undefined);
  const rows = hosts.value.value?.rows ?? named.map((id) => ({ id, host: undefined }));
  return (
    <details class="agents" onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{all === 1 ? 'Show agent' : 'Show agents'}</summary>
      <p>
        {rows.map((it, at) => (
          <span key={it.id}>
            {at > 0 && ', '}
            <AgentLink id={it.id} host={it.host} />
          </span>
        ))}
        {all > named.length && ` and ${count(all - named.length)} more`}
      </p>
    </details>
  );
}

/** The master's sentence, in which a framework is called by its name. */
function Message({ of, names }: { of: Reason; names: Names }) {
  const id = of.by_framework_id?.value;
  // As it calls the framework: where several have a name, by its id.
  const called = id && [` ${names.get(id)} in role`, ` ${id} in role`].find((it) => of.message.includes(it));
  if (!called) return <>{of.message}</>;
  const [before, after] = of.message.split(called);
  return (
    <>
      {before} <FrameworkLink id={id} name={names.get(id)} /> in role{after}
    </>
  );
}

function Reasons({ of, names }: { of: Reason[]; names: Names }) {
  return (
    <ul class="reasons">
      {of.map((it) => {
        const agents = Number(it.agents);
        return (
          <li key={it.reason + it.message}>
            <strong>{counted(agents, 'agent')}</strong>: <Message of={it} names={names} />
            {it.last_ends_in_seconds !== undefined && `, expires in ${duration(it.last_ends_in_seconds)}`}
            <Agents ids={it.agent_ids?.length ? it.agent_ids : [it.example]} all={agents} />
          </li>
        );
      })}
    </ul>
  );
}

/** One framework in one role. */
function Role({ client, framework, names }: { client: Client; framework: Framework; names: Names }) {
  const reasons = client.reasons ?? [];
  const declined = reasons.filter((it) => it.reason === 'FILTERED');
  const next = reasons.filter((it) => it.reason === 'GETS_NEXT');
  const others = reasons.filter((it) => !['FILTERED', 'GETS_NEXT'].includes(it.reason));
  const coming = (client.gets?.length ?? 0) + next.reduce((sum, it) => sum + Number(it.agents), 0);
  const hasOffers = coming > 0 || framework.offers > 0 || declined.length > 0;
  return (
    <section class="block" aria-label={`Role ${client.role}`}>
      <h3>
        Role <code>{client.role}</code>
      </h3>
      <ol class="steps">
        <Step mark="running" title="Framework is connected" />
        {client.silent ? (
          <Step mark="failed" title="Not requesting offers">
            <p>No offers are sent: {client.silent}.</p>
          </Step>
        ) : (
          <>
            <Step mark="running" title="Requesting offers">
              {client.place !== undefined && <p class="muted">Position {client.place} in the allocation order{client.dormant && ' (deprioritized: it left offers unused that other frameworks could use)'}.</p>}
            </Step>
            <Step mark={hasOffers ? 'running' : 'failed'} title={hasOffers ? 'Receiving offers' : 'Not receiving offers'}>
              {framework.offers > 0 && <p>{counted(framework.offers, 'outstanding offer')}, not yet accepted or declined.</p>}
              {coming > 0 && <p>{counted(coming, 'agent')} will be offered next.</p>}
              {others.length > 0 && <Reasons of={others} names={names} />}
            </Step>
            {declined.length > 0 && (
              <Step mark="failed" title="Declining offers">
                <p>
                  The offers were too small or did not meet the framework's requirements. They are sent again when the decline filter expires. See the
                  framework's logs for the reason, or run the capacity check below.
                </p>
                <Reasons of={declined} names={names} />
              </Step>
            )}
          </>
        )}
      </ol>
    </section>
  );
}

function Why({ id, names }: { id: string; names: Names }) {
  const list = useAnswer<{ rows: Framework[] }>(call('tepui/v1/list/frameworks', { where: `id=${id}` }), 3);
  const framework = list.value.value?.rows[0];
  const isHere = framework && ['active', 'inactive'].includes(framework.state);
  const answer = useAnswer<Explanation>(isHere ? call('allocator/explain', { framework: id }) : undefined);
  // Right after the list said that it is there: one that has ended cannot be explained.
  useEffect(() => {
    if (answer.value.peek()) answer.again();
  }, [list.value.value]);
  if (list.problem.value && !framework) return <Problem of={list.problem.value} />;
  if (!list.value.value) return <Loading />;
  if (!framework) return <Notice title="Framework not found" />;
  if (framework.state === 'detached') return <p>{framework.name} is detached: its tasks keep running, and it needs no offers.</p>;
  if (!isHere) {
    return (
      <ol class="steps">
        <Step mark="failed" title="Framework is not connected">
          <p>
            {framework.name} is {framework.state}. It will receive offers again when it resubscribes. Check its logs on {framework.host ?? 'its host'}.
          </p>
        </Step>
      </ol>
    );
  }
  const explanation = answer.value.value;
  return (
    <>
      {answer.problem.value && <Problem of={answer.problem.value} />}
      {framework.starting > 0 && (
        <p>
          <a href={to(['tasks'], { where: `framework=${id} state=staging,starting` })}>{counted(framework.starting, 'task')}</a> {framework.starting === 1 ? 'is' : 'are'} already
          placed and waiting for an agent to finish the launch.
        </p>
      )}
      {explanation?.clients?.map((it) => <Role key={it.role} client={it} framework={framework} names={names} />)}
      {explanation && !explanation.clients?.length && <Notice title="The framework is not subscribed to any role" />}
      {explanation && Number(explanation.agents_looked_at) < Number(explanation.agents) && (
        <p class="muted">
          Evaluated {explanation.agents_looked_at} of {counted(Number(explanation.agents), 'agent')}.
        </p>
      )}
    </>
  );
}

interface Group {
  count: number;
  agents: Agent[];
}

/** As the master answers: `offered` are those of `now` whose room is offered to somebody. */
type Room = Record<'empty' | 'never' | 'closed', Group> & { now: Group & { offered: number }; summary?: string };

type Fitting = Record<'now' | 'offered' | 'empty' | 'never' | 'closed', Group>;

/** Each with its sentence for one agent and for several. */
const GROUPS: [keyof Fitting, Mark, string, string][] = [
  ['now', 'running', 'has enough free resources', 'have enough free resources'],
  ['offered', 'changing', 'has capacity that is currently offered to', 'have capacity that is currently offered to'],
  ['empty', 'changing', 'is large enough but in use by other tasks', 'are large enough but in use by other tasks'],
  ['closed', 'ended', 'is large enough but not accepting tasks', 'are large enough but not accepting tasks'],
  ['never', 'failed', 'is too small', 'are too small'],
];

const KINDS = ['cpus', 'mem', 'disk', 'gpus'] as const;

type Size = Partial<Record<(typeof KINDS)[number], string | undefined>>;

/** `64G` in megabytes, and numbers as they are. */
function amount(text: string | undefined): number {
  const [, number = '0', unit = 'M'] = /^([\d.]+)([KMGT])?/.exec(text ?? '') ?? [];
  return Number(number) * 1024 ** ('KMGT'.indexOf(unit) - 1);
}

/** What is offered to somebody can be used by nobody else for the moment: those agents are a group of their own. */
function apart(room: Room, size: Size): Fitting {
  const isLeft = (it: Agent) =>
    KINDS.every((kind) => {
      const [total = 0, used = 0, offered = 0] = [it[`${kind}_total`], it[`${kind}_used`], kind === 'gpus' ? 0 : it[`${kind}_offered`]];
      return total - used - offered >= amount(size[kind]) - 0.001;
    });
  const { count: all, offered, agents } = room.now;
  return {
    ...room,
    now: { count: all - offered, agents: agents.filter(isLeft) },
    offered: { count: offered, agents: agents.filter((it) => !isLeft(it)) },
  };
}

/** Who holds the offers of some agents. */
function Holders({ of }: { of: Agent[] }) {
  const where = `agent=${of.slice(0, NAMED).map((it) => it.id).join()}`;
  const offers = useAnswer<{ rows: { framework: string; framework_name?: string }[] }>(
    call('tepui/v1/list/offers', { where, columns: 'framework,framework_name', limit: 1000 }),
  );
  const names = new Map(offers.value.value?.rows.map((it) => [it.framework, it.framework_name]));
  if (names.size === 0) return <>other frameworks</>;
  return (
    <>
      {[...names].slice(0, 3).map(([id, name], at) => (
        <span key={id}>
          {at > 0 && ', '}
          <FrameworkLink id={id} name={name} />
        </span>
      ))}
      {names.size > 3 && ` and ${count(names.size - 3)} more`}
    </>
  );
}

/** `64 GB` as the master reads it: `64G`. */
const size = (text: string | undefined) => text?.replace(/\s*([KMGT])i?B?$/i, (_, unit: string) => unit.toUpperCase());

/** `1.5 of 4 free`, and what is offered of that. */
function left(total: number, used: number, offered: number, write: (value: number) => string): string {
  const free = Math.max(0, total - used - offered);
  return `${write(free)} of ${write(total)} free${offered > 0 ? ` (${write(offered)} offered)` : ''}`;
}

function Fit() {
  const { query, change } = usePlace();
  const { cpus, gpus, on } = query;
  const [mem, disk] = [size(query.mem), size(query.disk)];
  const isAsked = Boolean(cpus || mem || disk || gpus);
  const answer = useAnswer<Room>(isAsked ? call('tepui/v1/fit', { cpus, mem, disk, gpus, where: on }) : undefined, 5);
  const fitting = isAsked && answer.value.value ? apart(answer.value.value, { cpus, mem, disk, gpus }) : undefined;
  const send = (event: Event) => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    change(Object.fromEntries([...form].map(([name, value]) => [name, String(value).trim() || undefined])), true);
  };
  const field = (name: string, title: string, example: string) => (
    <label class="field">
      <span>{title}</span>
      <input name={name} defaultValue={query[name] ?? ''} placeholder={example} spellcheck={false} autocomplete="off" />
    </label>
  );
  return (
    <section class="panel" aria-labelledby="fit">
      <h2 id="fit">Capacity check</h2>
      <form class="row" onSubmit={send}>
        {field('cpus', 'CPUs', '16')}
        {field('mem', 'Memory', '64G')}
        {field('disk', 'Disk', '10G')}
        {field('gpus', 'GPUs', '0')}
        {field('on', 'Agent filter', 'attributes.rack=b')}
        <button type="submit" class="main">
          Check
        </button>
      </form>
      {isAsked && answer.problem.value && <Problem of={answer.problem.value} />}
      {fitting && (
        <div class="block">
          <p class="large" role="status">
            {fitting.now.count > 0 ? `Fits on ${counted(fitting.now.count, 'agent')} now` : fitting.offered.count + fitting.empty.count > 0 ? 'Not enough free capacity right now' : fitting.closed.count > 0 ? 'Fits on no agent that accepts tasks' : 'Fits on no agent'}
          </p>
          {fitting.never.count > 0 && fitting.now.count + fitting.offered.count + fitting.empty.count === 0 && <p>{answer.value.value?.summary}</p>}
          <ul class="steps">
            {GROUPS.filter(([name]) => fitting[name].count > 0).map(([name, mark, one, several]) => (
              <Step
                key={name}
                mark={mark}
                title={
                  <>
                    {counted(fitting[name].count, 'agent')} {fitting[name].count === 1 ? one : several} {name === 'offered' && <Holders of={fitting.offered.agents} />}
                  </>
                }
              >
                <details class="agents" open={name === 'now'}>
                  <summary>Show agents</summary>
                  <ul>
                    {fitting[name].agents.slice(0, 20).map((it) => (
                      <li key={it.key}>
                        <AgentLink id={it.id} host={it.host} />
                        <span class="muted">
                          {' '}
                          CPUs: {left(it.cpus_total, it.cpus_used, it.cpus_offered, count)}; memory: {left(it.mem_total, it.mem_used, it.mem_offered, megabytes)}
                        </span>
                      </li>
                    ))}
                  </ul>
                  {fitting[name].count > 20 && <p class="muted">and {count(fitting[name].count - 20)} more</p>}
                </details>
              </Step>
            ))}
          </ul>
        </div>
      )}
    </section>
  );
}

/** The master cannot see what a scheduler has queued, so these come from the services scheduler. */
function WaitingServices() {
  const alerts = mergeAlerts([], useSummary('services') ?? []);
  if (alerts.length === 0) return null;
  return (
    <section class="block" aria-labelledby="waiting">
      <h2 id="waiting">Waiting services</h2>
      <Alerts alerts={alerts} />
    </section>
  );
}

export default function Page() {
  const { query, change } = usePlace();
  const list = useAnswer<{ rows: Framework[] }>(call('tepui/v1/list/frameworks', { where: 'state!=completed', columns: 'id,name,state', limit: 1000 }), 10);
  const frameworks = list.value.value?.rows ?? [];
  const names: Names = new Map(frameworks.map((it) => [it.id, it.name]));
  // With one there is nothing to choose.
  const chosen = query.framework ?? (frameworks.length === 1 ? frameworks[0]!.id : undefined);
  return (
    <div class="page explain">
      <Head title="Explain" />
      <WaitingServices />
      <section class="panel" aria-labelledby="why">
        <h2 id="why">Diagnose pending tasks</h2>
        <label class="field">
          <span>Framework</span>
          <select value={chosen ?? ''} onChange={(event) => change({ framework: event.currentTarget.value || undefined }, true)}>
            <option value="">Select a framework</option>
            {chosen && !frameworks.some((it) => it.id === chosen) && <option value={chosen}>{chosen}</option>}
            {frameworks.map((it) => (
              <option key={it.id} value={it.id}>
                {it.name || it.id} ({it.state}){frameworks.some((other) => other !== it && other.name === it.name) && ` …${it.id.slice(-4)}`}
              </option>
            ))}
          </select>
        </label>
        {list.value.value && frameworks.length === 0 && <Notice title="No frameworks" />}
        {chosen && <Why key={chosen} id={chosen} names={names} />}
      </section>
      <Fit />
    </div>
  );
}
