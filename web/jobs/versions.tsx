//! What a job was defined as before: what each version changed, and the way back.

import type { Json } from '../kit/definition';
import { Act } from '../kit/dialog';
import { Loading, Problem } from '../kit/notice';
import { Ago, DateTime } from '../kit/small';
import { Short } from '../kit/table';
import { restore } from './actions';
import { call } from './links';
import { useFollowed } from './live';

/** A field that a version changed; without `from` or `to` it was not there. */
interface Change {
  field: string;
  from?: Json;
  to?: Json;
}

interface Version {
  /** Milliseconds since the epoch: when it was defined so. */
  version: number;
  /** Nothing for the oldest one that is remembered. */
  changed?: Change[];
}

const shown = (value: Json | undefined) => (value === undefined || value === null ? '(not set)' : typeof value === 'string' ? value : JSON.stringify(value));

function Changes({ of }: { of: Change[] | undefined }) {
  if (!of) return <span class="muted">oldest retained version</span>;
  return (
    <ul class="changes">
      {of.map(({ field, from, to }) => (
        <li key={field}>
          <span class="muted">{field}:</span> <del>{shown(from)}</del> <ins>{shown(to)}</ins>
        </li>
      ))}
    </ul>
  );
}

export function Versions({ job }: { job: string }) {
  const answer = useFollowed<Version[]>(call(`v1/scheduler/job/${encodeURIComponent(job)}/versions`), [job]);
  const versions = answer.value.value;
  if (!versions) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  return (
    <section class="block" aria-label="Versions">
      <Short
        label="Versions"
        rows={versions.map((it) => ({ ...it, key: String(it.version) }))}
        columns={[
          { name: 'since', title: 'Created', width: 235, line: 1, show: (it) => <DateTime at={it.version / 1000} /> },
          { name: 'age', title: 'Age', width: 70, line: 1, show: (it) => <Ago at={it.version / 1000} /> },
          { name: 'changed', title: 'Changes', width: 300, isWide: true, line: 2, show: (it) => <Changes of={it.changed} /> },
          {
            name: 'act',
            title: 'Actions',
            width: 120,
            line: 2,
            show: (it) =>
              it.version === versions[0]?.version ? (
                <strong>current</strong>
              ) : (
                <Act needs="change" question={() => restore(job, it.version)}>
                  Roll back
                </Act>
              ),
          },
        ]}
      />
    </section>
  );
}
