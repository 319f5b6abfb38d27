//! One agent: what it has, what runs there, its log, and how it is taken out of service.

import { afar, to } from '../../kit/address';
import { Browse } from '../../kit/browse';
import { Act } from '../../kit/dialog';
import { count, megabytes } from '../../kit/format';
import { hostName } from '../../kit/hosts';
import { useList } from '../../kit/list';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head, Tabs } from '../../kit/parts';
import { Ago, Amount, Facts, Pairs, State } from '../../kit/small';
import { Tail } from '../../kit/tail';
import { deactivate, drain, markGone, reactivate } from '../actions';
import { gpuLoad, taskColumns } from '../columns';
import { Drain } from '../drain';
import { Events } from '../events';
import type { Agent, Task } from '../rows';

/** States in which an agent is offered to nobody, and can be again. */
const CLOSED = ['deactivated', 'draining', 'drained'];

function Actions({ agent }: { agent: Agent }) {
  if (agent.state === 'gone') return null;
  const isClosed = CLOSED.includes(agent.state);
  return (
    <>
      {isClosed ? (
        <Act needs="reactivate_agents" question={() => reactivate(agent)}>
          Reactivate
        </Act>
      ) : (
        <Act needs="deactivate_agents" question={() => deactivate(agent)}>
          Deactivate
        </Act>
      )}
      {(!isClosed || agent.state === 'deactivated' || agent.drain_deadline !== undefined) && (
        <Act needs="drain_agents" question={() => drain(agent)}>
          Drain
        </Act>
      )}
      <Act isDanger needs="mark_agents_gone" question={() => markGone(agent)}>
        Mark gone
      </Act>
    </>
  );
}

export default function Page({ id }: { id: string }) {
  const list = useList<Agent>('list/agents', { where: `id=${id}`, limit: 1 });
  const agent = list.rows.value?.[0];
  if (list.problem.value && !agent) return <Problem of={list.problem.value} />;
  if (!list.rows.value) return <Loading />;
  if (!agent) {
    return (
      <Notice isPage title="Agent not found">
        <p>
          No agent has the ID <code>{id}</code>. <a href={to(['agents'])}>All agents</a>
        </p>
      </Notice>
    );
  }
  const page = ['agents', id];
  const share = (name: 'cpus' | 'mem' | 'disk') => ({
    used: agent[`${name}_used`],
    reserved: agent[`${name}_reserved`],
    offered: agent[`${name}_offered`],
    total: agent[`${name}_total`],
  });
  return (
    <div class="page full">
      <Head title={hostName(agent.host)} state={<State of={agent.state} />}>
        <Actions agent={agent} />
      </Head>
      {['draining', 'drained'].includes(agent.state) && <Drain agent={agent} />}
      <Facts
        of={[
          ['CPUs', <Amount share={share('cpus')} />],
          ['Memory', <Amount unit="megabytes" share={share('mem')} />],
          ['Disk', <Amount unit="megabytes" share={share('disk')} />],
          ['GPUs', agent.gpus_total && `${agent.gpus_used ?? 0} of ${agent.gpus_total}${gpuLoad(agent)}`],
          ['Host usage', agent.cpus_measured !== undefined && `${count(agent.cpus_measured)} CPUs, ${megabytes(agent.mem_measured ?? 0)}`],
          ['Conditions', agent.conditions?.join(', ').replaceAll('_', ' ')],
          ['Time in state', <Ago at={agent.since} />],
          ['Attributes', agent.attributes && <Pairs of={agent.attributes} />],
          ['Zone', [agent.region, agent.zone].filter(Boolean).join(' / ')],
          ['Address', agent.address && <code>{agent.address}</code>],
          ['Version', agent.version],
          ['ID', <code>{agent.id}</code>],
        ]}
      />
      <Tabs
        page={page}
        all={[
          [
            'tasks',
            'Tasks',
            () => (
              <Browse<Task>
                title="Tasks"
                list="list/tasks"
        example="web, state=running, mem>1G"
                within={`agent=${id}`}
                columns={taskColumns.filter((it) => it.name !== 'agent')}
                always={['id', 'framework', 'state']}
                sort="over,-since"
                quick={[['failed', 'state=failed,lost,error']]}
                nothing={<Notice title="No running or recent tasks on this agent" />}
              />
            ),
          ],
          ['events', 'Events', () => <Events within={`agent=${id}`} />],
          [
            'log',
            'Logs',
            () => <Tail label={`Logs of ${hostName(agent.host)}`} address={(offset, length) => afar(id, 'files/read', { path: '/slave/log', offset, length })} />,
          ],
        ]}
      />
    </div>
  );
}
