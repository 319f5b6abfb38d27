//! The certificates of the load balancers, and the routes that lack one.

import type { JSX } from 'preact';
import { call } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Command, State, type Mark } from '../../kit/small';
import { Short } from '../../kit/table';

interface Certificate {
  hosts: string[];
  origin: 'added' | 'acme' | null;
  issuer: string | null;
  expires_at: number | null;
  state: keyof typeof MARKS;
  problem: string | null;
}

const REFRESH_SECONDS = 5;
const MARKS = { valid: 'running', ordering: 'changing', expiring: 'changing', failing: 'failed', expired: 'failed', missing: 'failed' } satisfies Record<string, Mark>;

const day = (seconds: number | null): string | null => (seconds === null ? null : new Date(seconds * 1000).toISOString().slice(0, 10));

export default function Certificates(): JSX.Element {
  const answer = useAnswer<{ directory: string | null; certificates: Certificate[] }>(call('tepui/v1/certificates'), REFRESH_SECONDS);
  const list = answer.value.value;
  return (
    <div class="page">
      <Head title="Certificates" />
      {answer.problem.value ? <Problem of={answer.problem.value} /> : !list && <Loading />}
      {list?.directory && (
        <p class="muted">
          Routes with <code>https: true</code> get certificates from <code>{list.directory}</code>.
        </p>
      )}
      {list?.certificates.length === 0 && (
        <div class="panel">
          <Notice title="No certificates">
            <p>The load balancers serve the certificates that the cluster orders, and those that you add.</p>
            <Command text="tepui certificate acme letsencrypt --accept-terms" />
            <Command text="tepui certificate add fullchain.pem privkey.pem" />
          </Notice>
        </div>
      )}
      {list && list.certificates.length > 0 && (
        <Short<Certificate & { key: string }>
          label="Certificates"
          rows={list.certificates.map((row) => ({ ...row, key: `${row.origin}/${row.hosts[0]}` }))}
          columns={[
            { name: 'state', title: 'State', width: 130, line: 1, show: (row) => <State of={row.state} mark={MARKS[row.state]} /> },
            { name: 'hosts', title: 'Hosts', width: 260, line: 1, show: (row) => <span title={row.hosts.join(', ')}>{row.hosts.join(', ')}</span> },
            { name: 'origin', title: 'Origin', width: 90, line: 2, show: (row) => row.origin },
            { name: 'issuer', title: 'Issuer', width: 200, line: 2, show: (row) => row.issuer },
            { name: 'expires', title: 'Expires', width: 120, line: 2, show: (row) => day(row.expires_at) },
            { name: 'problem', title: 'Problem', isWide: true, line: 2, show: (row) => <span title={row.problem ?? undefined}>{row.problem}</span> },
          ]}
        />
      )}
    </div>
  );
}
