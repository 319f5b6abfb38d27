//! What happened: by time, by what it is about, and by who asked for it.

import { usePlace } from '../kit/address';
import { Browse, type Choice } from '../kit/browse';
import { now } from '../kit/connection';
import { offset } from '../kit/format';
import { Notice } from '../kit/notice';
import { Clock, Shape } from '../kit/small';
import { moment } from '../kit/when';
import { AgentLink, EventLink, eventMark, FrameworkLink, TaskLink, WorkloadLink } from './links';
import type { Event } from './rows';

const columns = (): Choice<Event>[] => [
  { name: 'at', title: `Time (${offset()})`, sort: '-at', line: 1, width: 170, show: (it) => <Clock at={it.at} /> },
  { name: 'service', title: 'Service or job', line: 1, width: 190, isSpare: true, fields: ['service', 'job'], show: (it) => <WorkloadLink of={it} /> },
  {
    name: 'text',
    title: 'Message',
    fields: ['text', 'level', 'event', 'task', 'framework', 'agent', 'role', 'service', 'job', 'pool'],
    line: 2,
    isWide: true,
    isLong: true,
    width: 420,
    show: (it) => (
      <span class="state">
        <Shape mark={eventMark(it)} />
        <EventLink of={it} />
      </span>
    ),
  },
  { name: 'principal', title: 'Principal', line: 1, width: 110, show: (it) => it.principal },
  { name: 'task', title: 'Task', width: 200, isExtra: true, fields: ['task', 'framework', 'name', 'service', 'job'], show: (it) => it.task && it.framework && <TaskLink of={{ ...it, id: it.task, framework: it.framework }} /> },
  { name: 'agent', title: 'Agent', width: 150, isSpare: true, fields: ['agent', 'host'], show: (it) => <AgentLink id={it.agent} host={it.host} /> },
  { name: 'framework', title: 'Framework', width: 200, isExtra: true, fields: ['framework', 'framework_name'], show: (it) => <FrameworkLink id={it.framework} name={it.framework_name} /> },
  { name: 'event', title: 'Type', width: 150, isExtra: true, show: (it) => it.event?.replaceAll('_', ' ') },
  { name: 'role', title: 'Role', width: 120, isExtra: true, show: (it) => it.role },
  { name: 'pool', title: 'Pool', width: 120, isExtra: true, show: (it) => it.pool },
];

/** A bound of the time that is shown, as people write it. */
function Bound({ name, title }: { name: 'from' | 'to'; title: string }) {
  const { query, change } = usePlace();
  const text = query[name] ?? '';
  const isWrong = text !== '' && moment(text, now.peek()) === undefined;
  return (
    <label class="bound">
      {title}
      <input
        value={text}
        placeholder={name === 'from' ? 'HH:MM' : 'now'}
        aria-invalid={isWrong}
        title="03:12, 2026-12-22 03:12, or 20m for twenty minutes ago"
        onChange={(event) => change({ [name]: event.currentTarget.value || undefined })}
      />
    </label>
  );
}

export function Events({ within = '' }: { within?: string }) {
  const { query } = usePlace();
  // To the minute, so that the question stays the same while somebody looks.
  const bound = (name: 'from' | 'to') => {
    const time = query[name] && moment(query[name], Math.floor(now.peek() / 60) * 60);
    return time ? String(time) : undefined;
  };
  return (
    <Browse<Event>
      title="Events"
      list="history"
      example="web, event=task_failed, principal=ops"
      within={within}
      columns={columns()}
      always={['at', 'level']}
      // From some moment on: what happened then comes first.
      sort={query.from ? 'at' : '-at'}
      parameters={{ from: bound('from'), to: bound('to') }}
      quick={[
        ['errors', 'level=error'],
        ['user actions', 'principal!=""'],
      ]}
      more={
        <>
          <Bound name="from" title="From" />
          <Bound name="to" title="To" />
        </>
      }
      nothing={
        <Notice title="No events">
          <p class="muted">Failures and changes are retained for one week. Normal task starts and completions are not recorded.</p>
        </Notice>
      }
    />
  );
}
