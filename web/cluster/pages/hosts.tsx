//! The hosts that have joined, and the command that connects another computer to the cluster.

import type { JSX } from 'preact';
import { call, to } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Browse, type Choice } from '../../kit/browse';
import type { Row } from '../../kit/list';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Command, State, type Mark } from '../../kit/small';
import { masters } from '../masters';

interface Host extends Row {
  id: string;
  name: string;
  address: string;
  components: string[];
  state: string;
}

interface HostList {
  ca: { generation: number; rotating: boolean } | null;
  hosts: Host[];
}

const REFRESH_SECONDS = 5;
/** The status of `hosts/ca` in a cluster without a CA of its own. */
const NOT_INITIALIZED = 409;
const CERTIFICATE_MARKS: Record<string, Mark> = { current: 'running', silent: 'failed', failing: 'failed' };

function Name({ of: host }: { of: Host }): JSX.Element {
  if (!host.components.includes('agent')) return <>{host.name}</>;
  return <a href={to(['agents'], { where: `host=${host.name}` })}>{host.name}</a>;
}

const columns: Choice<Host>[] = [
  { name: 'name', title: 'Host', sort: 'name', line: 1, isWide: true, show: (host) => <Name of={host} /> },
  { name: 'address', title: 'Address', sort: 'address', width: 180, line: 2, show: (host) => host.address },
  { name: 'components', title: 'Components', width: 220, line: 2, show: (host) => host.components.join(', ') },
  { name: 'state', title: 'Certificates', sort: 'state', width: 130, line: 1, show: (host) => <State of={host.state} mark={CERTIFICATE_MARKS[host.state] ?? 'changing'} /> },
];

function Connect({ hash }: { hash: string }): JSX.Element {
  const addresses = masters.value.map((master) => master.address).join() || location.host;
  return (
    <section class="panel" aria-labelledby="connect">
      <h2 id="connect">Use the command line on your computer</h2>
      <p>This command verifies the cluster by the hash of its CA, signs you in and saves a context. It contains no secret.</p>
      <Command text={`tepui login ${addresses} --ca_hash ${hash}`} />
    </section>
  );
}

function Members(): JSX.Element {
  const answer = useAnswer<HostList>(call('tepui/v1/hosts'), REFRESH_SECONDS);
  const list = answer.value.value;
  return (
    <>
      {list?.ca?.rotating && <p>The CA is being replaced by generation {list.ca.generation}.</p>}
      <Browse<Host>
        title="Hosts"
        list={{ rows: list?.hosts.map((host) => ({ ...host, key: host.id })), problem: answer.problem.value }}
        example="node3, state=silent"
        columns={columns}
        always={[]}
        sort="name"
        nothing={<Notice title="No hosts" />}
      />
    </>
  );
}

function Content(): JSX.Element {
  const ca = useAnswer<{ hash: string }>(call('tepui/v1/hosts/ca'));
  const [hash, problem] = [ca.value.value?.hash, ca.problem.value];
  if (problem?.status === NOT_INITIALIZED) {
    return (
      <div class="panel">
        <Notice title="No hosts have joined">
          <p>
            This cluster was not started with <code>tepui init</code>, so it manages no hosts or host certificates. <a href={to(['agents'])}>Agents</a> lists its machines.
          </p>
        </Notice>
      </div>
    );
  }
  if (problem) return <Problem of={problem} again={ca.again} />;
  if (!hash) return <Loading />;
  return (
    <>
      <Connect hash={hash} />
      <Members />
    </>
  );
}

export default function Page(): JSX.Element {
  return (
    <div class="page full">
      <Head title="Hosts" />
      <Content />
    </div>
  );
}
