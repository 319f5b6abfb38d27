//! Days on which jobs do not run, and which jobs keep them.

import { Act } from '../../kit/dialog';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Short } from '../../kit/table';
import { remove, useCalendars, write } from '../calendars';
import { jobs } from '../live';
import { JobLinks } from '../small';

/** Jobs that are named; the others are counted. */
const NAMED = 20;

function Keepers({ of }: { of: string }) {
  const names = (jobs.value ?? []).filter((it) => it.calendars?.includes(of)).map((it) => it.name);
  const more = names.length - NAMED;
  if (names.length === 0) return <span class="muted">none</span>;
  return (
    <>
      <JobLinks names={names.slice(0, NAMED)} />
      {more > 0 && ` and ${more} more`}
    </>
  );
}

export default function Page() {
  const { value, problem, again } = useCalendars();
  const calendars = value.value;
  if (!calendars) return problem.value ? <Problem of={problem.value} again={again} /> : <Loading />;
  const rows = Object.entries(calendars).map(([name, days]) => ({ key: name, name, days }));
  return (
    <div class="jobs-section page">
      <Head title="Calendars">
        <Act needs="change" question={() => write(undefined, again)}>
          Create calendar
        </Act>
      </Head>
      {rows.length === 0 ? (
        <Notice title="No calendars">
          <p class="muted">A calendar lists days on which jobs do not run, such as holidays or a maintenance week. Select it in a job's schedule to apply it.</p>
        </Notice>
      ) : (
        <section class="block" aria-label="Calendars">
          <Short
            label="Calendars"
            rows={rows}
            columns={[
              { name: 'name', title: 'Name', width: 160, line: 1, show: (it) => <strong>{it.name}</strong> },
              { name: 'days', title: 'Excluded days', isWide: true, isLong: true, line: 2, show: (it) => it.days.join(', ') || <span class="muted">none</span> },
              { name: 'jobs', title: 'Used by', isWide: true, isLong: true, line: 2, show: (it) => <Keepers of={it.name} /> },
              {
                name: 'act',
                title: 'Actions',
                width: 160,
                line: 2,
                show: (it) => (
                  <span class="pairs">
                    <Act needs="change" question={() => write(it, again)}>
                      Edit
                    </Act>
                    <Act isDanger needs="change" question={() => remove(it.name, again)}>
                      Delete
                    </Act>
                  </span>
                ),
              },
            ]}
          />
        </section>
      )}
    </div>
  );
}
