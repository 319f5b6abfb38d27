//! All jobs that run after others, drawn.

import { useMemo } from 'preact/hooks';
import { usePlace } from '../../kit/address';
import { Filter } from '../../kit/browse';
import { count } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Drawn } from '../drawn';
import { groups, type Linked } from '../graph';
import { jobs, problem } from '../live';

/** Jobs that are drawn: of more, the largest groups. */
const DRAWN = 500;

/** As many groups as there is room for; at least one. */
function fitting(all: Linked[][]): Linked[][] {
  let sum = 0;
  return all.filter((it, at) => (sum += it.length) <= DRAWN || at === 0);
}

export default function Page() {
  const { query, change } = usePlace();
  const all = jobs.value;
  const found = useMemo(() => groups(all ?? []), [all]);
  if (!all) return problem.value ? <Problem of={problem.value} /> : <Loading />;
  const where = (query.where ?? '').trim().toLowerCase();
  const wanted = found.filter((group) => group.some((it) => it.name.toLowerCase().includes(where)));
  const shown = fitting(wanted);
  return (
    <div class="jobs-section page">
      <Head title="Dependencies" />
      {found.length === 0 ? (
        <Notice title="No job dependencies">
          <p class="muted">
            A job with the schedule type <em>After other jobs</em> starts when its parent jobs succeed.
          </p>
        </Notice>
      ) : (
        <div class="tools">
          <Filter value={query.where ?? ''} label="Filter jobs" example="job name" onChange={(next) => change({ where: next || undefined })} />
          {shown.length < wanted.length && (
            <span class="muted">
              {count(shown.length)} of {count(wanted.length)} groups
            </span>
          )}
        </div>
      )}
      {found.length > 0 && wanted.length === 0 && <Notice title="No jobs with dependencies match this filter" />}
      {shown.map((it) => (
        <Drawn key={it[0]!.name} jobs={it} />
      ))}
    </div>
  );
}
