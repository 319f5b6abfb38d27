//! The masters: who leads, who lags behind, their settings and their log.

import { call } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Act } from '../../kit/dialog';
import { count, counted } from '../../kit/format';
import type { Row } from '../../kit/list';
import { Loading, Problem } from '../../kit/notice';
import { Head, Tabs } from '../../kit/parts';
import { Facts, State } from '../../kit/small';
import { Short } from '../../kit/table';
import { Tail } from '../../kit/tail';
import { handOver } from '../actions';
import type { Masters } from '../masters';

function Members() {
  const answer = useAnswer<Masters>(call('tepui/v1/masters'), 2);
  const now = answer.value.value;
  if (!now) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  const rows = now.masters.map((it) => ({ ...it, key: it.address }));
  const voters = rows.filter((it) => it.votes);
  const needed = Math.floor(voters.length / 2) + 1;
  const there = voters.filter((it) => it.connected).length;
  return (
    <>
      <p>
        {there < needed ? (
          <State of={`No quorum: ${there} of ${counted(voters.length, 'voter')} reachable, ${needed} required`} mark="failed" />
        ) : (
          <State of={`${there} of ${counted(voters.length, 'voter')} reachable; failure tolerance: ${there - needed}`} mark={there - needed > 0 || voters.length === 1 ? 'running' : 'changing'} />
        )}
      </p>
      <Short
        label="Masters"
        rows={rows}
        columns={[
          { name: 'role', title: 'Role', width: 100, line: 1, show: (it) => <State of={it.connected ? it.role : 'down'} /> },
          { name: 'address', title: 'Address', line: 1, isWide: true, show: (it) => <a href={`${location.protocol}//${it.address}/ui/masters`}>{it.address}</a> },
          { name: 'behind', title: 'Replication lag', width: 130, isNumber: true, line: 2, show: (it) => (it.role === 'leader' ? '' : it.entries_behind === undefined || it.entries_behind === null ? 'unknown' : counted(it.entries_behind, 'entry', 'entries')) },
          { name: 'version', title: 'Version', line: 2, show: (it) => it.version },
          { name: 'key', title: 'Encryption key', width: 160, line: 2, show: (it) => it.encryption_key ?? (it.connected ? 'not encrypted' : 'unknown') },
          {
            name: 'act',
            title: 'Leadership',
            width: 110,
            line: 1,
            show: (it) =>
              it.role === 'voter' && it.connected ? (
                <Act needs="manage_masters" question={() => handOver(it)}>
                  Transfer<span class="unseen"> leadership to {it.address}</span>
                </Act>
              ) : (
                it.role === 'leader' && 'current'
              ),
          },
        ]}
      />
      <Facts
        of={[
          ['Term', String(now.term)],
          ['Applied index', count(now.applied)],
          ['Cluster ID', <code>{now.cluster_id}</code>],
        ]}
      />
    </>
  );
}

function Flags() {
  const answer = useAnswer<{ flags: Record<string, string> }>(call('flags'));
  const flags = answer.value.value?.flags;
  if (!flags) return answer.problem.value ? <Problem of={answer.problem.value} /> : <Loading />;
  const rows = Object.entries(flags).map(([name, value]): Row & { value: string } => ({ key: name, value }));
  return (
    <Short
      label="Leader flags"
      rows={rows}
      columns={[
        { name: 'name', title: 'Flag', width: 320, line: 1, show: (it) => <code>--{it.key}</code> },
        { name: 'value', title: 'Value', line: 2, isWide: true, show: (it) => <code>{it.value}</code> },
      ]}
    />
  );
}

export default function Page() {
  return (
    <div class="page">
      <Head title="Masters" />
      <Tabs
        page={['masters']}
        all={[
          ['members', 'Members', () => <Members />],
          ['flags', 'Flags', () => <Flags />],
          ['log', 'Logs', () => <Tail label="Leader logs" address={(offset, length) => call('files/read', { path: '/master/log', offset, length })} />],
        ]}
      />
    </div>
  );
}
