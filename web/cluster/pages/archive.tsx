//! The cluster's archive: its settings, who holds how much, late uploads and the backups of volumes.

import type { JSX } from 'preact';
import { call } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { bytes, count, duration, megabytes, shellWord } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Ago, Command, Facts } from '../../kit/small';
import { Short } from '../../kit/table';

interface Usage {
  owner: string;
  kind: string;
  bytes: number;
}

interface Uploader {
  id: string;
  host: string;
  unsent_outputs: number;
  behind_seconds: number;
  dropped_bytes: number;
  problem: string | null;
}

interface Status {
  is_set: boolean;
  url: string | null;
  size_mb: number;
  retention_seconds: Record<string, number>;
  counted_at: number | null;
  masters_backup_at: number | null;
  usage: Usage[];
  agents: Uploader[];
}

interface Backup {
  id: string;
  service: string;
  index: number | null;
  taken_at: number;
  stored_bytes: number;
}

const REFRESH_SECONDS = 5;
/** Each request lists a folder of the archive. */
const BACKUPS_REFRESH_SECONDS = 60;
const MAX_BACKUPS = 200;

function VolumeBackups(): JSX.Element {
  const answer = useAnswer<{ backups: Backup[] }>(call('tepui/v1/volumes/backups'), BACKUPS_REFRESH_SECONDS);
  const backups = answer.value.value?.backups;
  if (!backups) return answer.problem.value ? <Problem of={answer.problem.value} /> : <Loading />;
  const [newest] = backups;
  if (!newest) return <p class="muted">No volume has a backup.</p>;
  return (
    <>
      <Short<Backup & { key: string }>
        label="Backups of volumes"
        rows={backups.slice(0, MAX_BACKUPS).map((row) => ({ ...row, key: row.id }))}
        columns={[
          { name: 'service', title: 'Service', isWide: true, line: 1, show: (row) => row.service },
          { name: 'index', title: 'Index', width: 80, line: 2, show: (row) => row.index },
          { name: 'id', title: 'Backup', width: 240, line: 2, show: (row) => <code>{row.id}</code> },
          { name: 'taken', title: 'Taken', width: 120, line: 1, show: (row) => <Ago at={row.taken_at} /> },
          { name: 'size', title: 'Size', width: 110, line: 2, show: (row) => bytes(row.stored_bytes) },
        ]}
      />
      {backups.length > MAX_BACKUPS && (
        <p class="muted">
          These are the newest. <code>tepui volume backups</code> lists all {count(backups.length)}.
        </p>
      )}
      <p class="muted">To start a service from a backup:</p>
      <Command text={`tepui volume restore ${shellWord(newest.service)} --backup ${shellWord(newest.id)}`} />
    </>
  );
}

function Contents({ status }: { status: Status }): JSX.Element {
  const retentions = Object.entries(status.retention_seconds).map(([kind, seconds]) => `${kind} ${duration(seconds)}`);
  const used = status.usage.reduce((sum, row) => sum + row.bytes, 0);
  return (
    <>
      <Facts
        of={[
          ['Location', status.url && <code key="url">{status.url}</code>],
          ['Used', `${bytes(used)} of ${megabytes(status.size_mb)}`],
          ['Counted', <Ago key="counted" at={status.counted_at ?? undefined} />],
          ['Keeps', retentions.join(', ')],
          ["Masters' backup", status.masters_backup_at ? <Ago key="backup" at={status.masters_backup_at} /> : 'none'],
        ]}
      />
      {status.agents.length > 0 && (
        <>
          <h2>Pending uploads</h2>
          <Short<Uploader & { key: string }>
            label="Pending uploads"
            rows={status.agents.map((row) => ({ ...row, key: row.id }))}
            columns={[
              { name: 'host', title: 'Host', width: 200, line: 1, show: (row) => row.host },
              { name: 'behind', title: 'Behind', width: 100, line: 1, show: (row) => duration(row.behind_seconds) },
              { name: 'outputs', title: 'Unsent outputs', width: 140, line: 2, show: (row) => count(row.unsent_outputs) },
              { name: 'dropped', title: 'Dropped logs', width: 130, line: 2, show: (row) => bytes(row.dropped_bytes) },
              { name: 'problem', title: 'Problem', isWide: true, line: 2, show: (row) => <span title={row.problem ?? undefined}>{row.problem}</span> },
            ]}
          />
        </>
      )}
      {status.usage.length > 0 && (
        <>
          <h2>Use</h2>
          <Short<Usage & { key: string }>
            label="Use"
            rows={status.usage.map((row) => ({ ...row, key: `${row.owner}/${row.kind}` }))}
            columns={[
              { name: 'owner', title: 'Owner', isWide: true, line: 1, show: (row) => row.owner || 'the cluster' },
              { name: 'kind', title: 'Kind', width: 120, line: 1, show: (row) => row.kind },
              { name: 'size', title: 'Size', width: 110, line: 1, show: (row) => bytes(row.bytes) },
            ]}
          />
        </>
      )}
      <h2>Backups of volumes</h2>
      <VolumeBackups />
    </>
  );
}

export default function Archive(): JSX.Element {
  const answer = useAnswer<Status>(call('tepui/v1/archive'), REFRESH_SECONDS);
  const status = answer.value.value;
  return (
    <div class="page">
      <Head title="Archive" />
      {answer.problem.value ? <Problem of={answer.problem.value} /> : !status && <Loading />}
      {status?.is_set === false && (
        <div class="panel">
          <Notice title="No archive">
            <p>A lost host takes its logs, results and volumes with it. An operator can name a bucket or a shared directory that keeps them.</p>
            <Command text="tepui archive set /mnt/archive" />
          </Notice>
        </div>
      )}
      {status?.is_set && <Contents status={status} />}
    </div>
  );
}
