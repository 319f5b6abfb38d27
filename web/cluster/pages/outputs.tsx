//! The output of up to 20 tasks beside each other.

import { call, usePlace } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Filter } from '../../kit/browse';
import { Pane } from '../../kit/logs';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { State } from '../../kit/small';
import { TaskLink } from '../links';
import type { Task } from '../rows';

const MOST = 20;
const FIELDS = 'id,name,service,job,framework,agent,host,state,executor,container,over';

export default function Page() {
  const { query, change } = usePlace();
  const where = query.where ?? '';
  const stream = query.stream === 'stdout' || query.stream === 'stderr' ? query.stream : 'both';
  const answer = useAnswer<{ rows: Task[]; matched: number }>(call('tepui/v1/list/tasks', { where, sort: query.sort ?? '-since', limit: MOST, columns: FIELDS }));
  const page = answer.value.value;
  return (
    <div class="page full">
      <Head title="Task logs" />
      <div class="tools">
        <Filter value={where} label="Filter tasks" example="shop/web state=running" onChange={(next) => change({ where: next || undefined })} />
        <span class="quick" role="group" aria-label="Stream">
          {['both', 'stdout', 'stderr'].map((it) => (
            <button key={it} type="button" aria-pressed={stream === it} onClick={() => change({ stream: it === 'both' ? undefined : it })}>
              {it}
            </button>
          ))}
        </span>
        {page && page.matched > MOST && <span class="muted">Showing the first {MOST} of {page.matched}</span>}
      </div>
      {answer.problem.value && <Problem of={answer.problem.value} />}
      {!page && !answer.problem.value && <Loading />}
      {page?.rows.length === 0 && <Notice title="No tasks match this filter" />}
      <div class="many">
        {page?.rows.map((it) => (
          <Pane
            key={it.key}
            stream={stream}
            of={it.id}
            source={{ agent: it.agent, framework: it.framework, executor: it.executor || it.id, container: it.container }}
            title={
              <>
                <TaskLink of={it} /> <State of={it.state} />
              </>
            }
          />
        ))}
      </div>
    </div>
  );
}
