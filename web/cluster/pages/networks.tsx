//! The virtual networks, and the agents of the one that is selected.

import type { JSX } from 'preact';
import { call, to, usePlace } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Act } from '../../kit/dialog';
import { count } from '../../kit/format';
import { hostName } from '../../kit/hosts';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Command, State, type Mark } from '../../kit/small';
import { Short } from '../../kit/table';
import { createNetwork, removeNetwork } from '../networks';

interface Network {
  name: string;
  team: string | null;
  subnet: string;
  hosts: number;
  max_hosts: number;
  ready: number;
  pending: number;
  failed: number;
}

interface Member {
  id: string;
  address: string | null;
  subnet: string | null;
  state: keyof typeof MARKS;
  problem: string | null;
}

const REFRESH_SECONDS = 5;
const MAX_ROWS = 200;
const MARKS = { ready: 'running', pending: 'changing', failed: 'failed', disconnected: 'ended' } satisfies Record<string, Mark>;

function Readiness({ of }: { of: Network }): JSX.Element {
  const state = (['failed', 'pending'] as const).find((it) => of[it] > 0) ?? 'ready';
  return <State of={`${count(of.ready)} of ${count(of.ready + of.pending + of.failed)} agents`} mark={MARKS[state]} />;
}

function Members({ name }: { name: string }): JSX.Element {
  const answer = useAnswer<{ agents: Member[] }>(call('tepui/v1/networks', { name }), REFRESH_SECONDS);
  const agents = answer.value.value?.agents;
  if (answer.problem.value) return <Problem of={answer.problem.value} />;
  if (!agents) return <Loading />;
  const rows = agents.map((it) => ({ ...it, key: it.id })).sort((a, b) => Number(a.state === 'ready') - Number(b.state === 'ready'));
  return (
    <section class="block" aria-labelledby="members">
      <h2 id="members">Agents of {name}</h2>
      <Short<Member & { key: string }>
        label="Agents"
        rows={rows.slice(0, MAX_ROWS)}
        columns={[
          { name: 'state', title: 'State', width: 140, line: 1, show: (it) => <State of={it.state} mark={MARKS[it.state]} /> },
          { name: 'address', title: 'Agent', width: 160, line: 1, show: (it) => <a href={to(['agents', it.id])}>{hostName(it.address ?? undefined) ?? it.id}</a> },
          { name: 'subnet', title: 'Subnet', width: 160, line: 2, show: (it) => it.subnet },
          { name: 'problem', title: 'Problem', isWide: true, line: 2, show: (it) => <span title={it.problem ?? undefined}>{it.problem}</span> },
        ]}
      />
      {rows.length > MAX_ROWS && (
        <p class="muted">
          <code>tepui network show</code> lists the other {count(rows.length - MAX_ROWS)}.
        </p>
      )}
    </section>
  );
}

export default function Networks(): JSX.Element {
  const { query, change } = usePlace();
  const answer = useAnswer<{ networks: Network[] }>(call('tepui/v1/networks'), REFRESH_SECONDS);
  const networks = answer.value.value?.networks;
  const selected = networks?.find((it) => it.name === query['name']) ?? networks?.[0];
  const subnets = networks?.map((network) => network.subnet) ?? [];
  const show = (name: string) => {
    change({ name });
    answer.again();
  };
  return (
    <div class="page">
      <Head title="Networks">
        <Act needs="manage_masters" deed="create networks" question={() => createNetwork(subnets, show)}>
          Create network
        </Act>
      </Head>
      {answer.problem.value ? <Problem of={answer.problem.value} /> : !networks && <Loading />}
      {networks?.length === 0 && (
        <div class="panel">
          <Notice title="No virtual networks">
            <p>On a virtual network, each task has an address that all hosts reach.</p>
            <Command text="tepui network create apps --subnet 10.64.0.0/16" />
          </Notice>
        </div>
      )}
      {networks && selected && (
        <>
          <Short<Network & { key: string }>
            label="Networks"
            rows={networks.map((it) => ({ ...it, key: it.name }))}
            columns={[
              { name: 'name', title: 'Name', isWide: true, line: 1, show: (it) => <a href={to(['networks'], { name: it.name })}>{it.name}</a> },
              { name: 'team', title: 'Team', width: 140, line: 2, show: (it) => it.team },
              { name: 'subnet', title: 'Subnet', width: 160, line: 2, show: (it) => it.subnet },
              { name: 'hosts', title: 'Hosts', width: 140, line: 2, show: (it) => `${count(it.hosts)} of ${count(it.max_hosts)}` },
              { name: 'ready', title: 'Ready on', width: 200, line: 1, show: (it) => <Readiness of={it} /> },
              {
                name: 'actions',
                title: 'Actions',
                width: 130,
                line: 2,
                show: (network) => (
                  <Act isDanger needs="manage_masters" deed="remove networks" question={() => removeNetwork(network.name, answer.again)}>
                    Remove<span class="unseen"> {network.name}</span>
                  </Act>
                ),
              },
            ]}
          />
          <Members key={selected.name} name={selected.name} />
        </>
      )}
    </div>
  );
}
