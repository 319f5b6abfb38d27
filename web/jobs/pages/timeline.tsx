//! What ran when, and what comes: jobs below each other, time from left to right.

import { usePlace } from '../../kit/address';
import { Refused } from '../../kit/api';
import { Filter } from '../../kit/browse';
import { now } from '../../kit/connection';
import { count } from '../../kit/format';
import { select } from '../../kit/known';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { LANES, Lanes } from '../lanes';
import { jobs, problem, type Job } from '../live';

/** Those that a filter takes, or what is wrong with it. */
function chosen(rows: Job[], where: string): Job[] | Refused {
  try {
    return select({ rows, times: ['next', 'ended'] }, where, 'name', now.peek());
  } catch (reason) {
    if (reason instanceof Refused) return reason;
    throw reason;
  }
}

export default function Page() {
  const { query, change } = usePlace();
  const all = jobs.value;
  if (!all) return problem.value ? <Problem of={problem.value} /> : <Loading />;
  const found = chosen(all, query.where ?? '');
  return (
    <div class="jobs-section page">
      <Head title="Timeline" />
      <div class="tools">
        <Filter value={query.where ?? ''} label="Filter jobs" example="backup, next<1h, state=failed" onChange={(where) => change({ where: where || undefined })} />
        {Array.isArray(found) && found.length > LANES && (
          <span class="muted">
            Showing the first {LANES} of {count(found.length)} jobs
          </span>
        )}
      </div>
      {found instanceof Refused && <Problem of={found} />}
      {Array.isArray(found) && (found.length > 0 ? <Lanes names={found.slice(0, LANES).map((it) => it.name)} /> : <Notice title={all.length > 0 ? 'No jobs match this filter' : 'No jobs'} />)}
    </div>
  );
}
