//! The use of each shared pool by the reader's teams, from the masters and the built-in schedulers.

import { call } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { bytes, count, megabytes } from '../kit/format';
import { Loading, Notice, Problem } from '../kit/notice';
import { Bar } from '../kit/small';
import { Short } from '../kit/table';

interface Report {
  shares: { team: string; pool: string; used: number; limit: number }[];
}

interface Gateway {
  services: { name: string; kind: string; available: boolean }[];
}

const PATH = 'tepui/v1/shares';
const REFRESH_SECONDS = 10;
/** How to write the pools that are not counts. */
const UNITS: Record<string, (value: number) => string> = { memory_limits: megabytes, disk: megabytes, disk_requests: megabytes, service_state: bytes, job_state: bytes };

function useScheduler(gateway: Gateway | undefined, kind: string): Report | undefined {
  const scheduler = gateway?.services.find((service) => service.kind === kind && service.available);
  return useAnswer<Report>(scheduler && call(`service/${encodeURIComponent(scheduler.name)}/${PATH}`), REFRESH_SECONDS).value.value;
}

function Use({ pool, used, limit }: Report['shares'][number]) {
  const write = UNITS[pool] ?? count;
  return (
    <span class="amount">
      <Bar used={used} total={limit} />
      <span>
        {write(used)}
        <span class={used > 0 && used >= limit ? 'full-up' : 'muted'}> of {write(limit)}</span>
      </span>
    </span>
  );
}

export function Shares() {
  const masters = useAnswer<Report>(call(PATH), REFRESH_SECONDS);
  const gateway = useAnswer<Gateway>(call('tepui/v1/gateway'), REFRESH_SECONDS).value.value;
  const reports = [masters.value.value, useScheduler(gateway, 'services'), useScheduler(gateway, 'jobs')];
  if (!masters.value.value) return masters.problem.value ? <Problem of={masters.problem.value} again={masters.again} /> : <Loading />;
  const rows = reports.flatMap((report) => report?.shares ?? []).map((row) => ({ ...row, key: `${row.team}/${row.pool}` }));
  if (rows.length === 0) return <Notice title="No shares">Each team has a share of the ports, storage and other pools that all have in common.</Notice>;
  rows.sort((one, other) => one.team.localeCompare(other.team));
  return (
    <Short
      label="Shares"
      rows={rows}
      columns={[
        { name: 'team', title: 'Team', line: 1, width: 160, show: (row) => row.team },
        { name: 'pool', title: 'Pool', line: 1, width: 200, show: (row) => row.pool.replaceAll('_', ' ') },
        { name: 'use', title: 'Use of its share', line: 2, isWide: true, show: (row) => <Use {...row} /> },
      ]}
    />
  );
}
