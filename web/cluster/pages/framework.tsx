//! One framework: what it uses and holds, and its tasks.

import { to } from '../../kit/address';
import { Browse } from '../../kit/browse';
import { Act } from '../../kit/dialog';
import { count, duration, megabytes } from '../../kit/format';
import { now } from '../../kit/connection';
import { useList, type Row } from '../../kit/list';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head, Tabs } from '../../kit/parts';
import { Ago, Facts, State } from '../../kit/small';
import { ExternalLink } from '../../kit/url';
import { tearDown } from '../actions';
import { taskColumns } from '../columns';
import { Events } from '../events';
import { AgentLink } from '../links';
import { FAILED, type Framework, type Task } from '../rows';

interface Offer extends Row {
  id: string;
  agent: string;
  host?: string;
  role?: string;
  cpus: number;
  mem: number;
  disk?: number;
}

export default function Page({ id }: { id: string }) {
  const list = useList<Framework>('list/frameworks', { where: `id=${id}`, limit: 1 });
  const framework = list.rows.value?.[0];
  if (list.problem.value && !framework) return <Problem of={list.problem.value} />;
  if (!list.rows.value) return <Loading />;
  if (!framework) {
    return (
      <Notice isPage title="Framework not found">
        <p>
          <a href={to(['frameworks'])}>All frameworks</a>
        </p>
      </Notice>
    );
  }
  const within = `framework=${id}`;
  return (
    <div class="page full">
      <Head title={framework.name || id} state={<State of={framework.state} />}>
        {framework.state !== 'completed' && (
          <>
            <a class="button" data-key="e" href={to(['explain'], { framework: id })}>
              Explain offers
            </a>
            <Act isDanger needs="teardown_frameworks" deed={`tear down ${framework.name || 'this framework'}`} to={framework} question={() => tearDown(framework)}>
              Tear down
            </Act>
          </>
        )}
      </Head>
      {framework.state === 'detached' && <p class="outcome">The framework has left its tasks to the master. It is removed when the last one ends.</p>}
      {framework.ends_at && (
        <p class="outcome changing">
          <strong>The framework is disconnected. Its tasks will be killed in {duration(framework.ends_at - now.value)}</strong> unless it reconnects.
        </p>
      )}
      <Facts
        of={[
          ['CPUs', `${count(framework.cpus_used)} allocated, ${count(framework.cpus_offered)} offered`],
          ['Memory', `${megabytes(framework.mem_used)} allocated, ${megabytes(framework.mem_offered)} offered`],
          ['Outstanding offers', count(framework.offers)],
          ['Roles', framework.roles?.join(', ')],
          ['Web UI', framework.url && <ExternalLink url={framework.url} />],
          ['User', framework.user],
          ['Principal', framework.principal],
          ['Host', framework.host],
          ['Time in state', <Ago at={framework.since} />],
          ['ID', <code>{id}</code>],
        ]}
      />
      <Tabs
        page={['frameworks', id]}
        all={[
          [
            'tasks',
            'Tasks',
            () => (
              <Browse<Task>
                title="Tasks"
                list="list/tasks"
        example="web, state=running, mem>1G"
                within={within}
                columns={taskColumns.filter((it) => it.name !== 'framework')}
                always={['id', 'framework', 'state']}
                sort="over,-since"
                quick={[
                  ['running', 'state=running'],
                  ['failed', FAILED],
                ]}
                nothing={<Notice title="No tasks" />}
              />
            ),
          ],
          [
            'offers',
            'Offers',
            () => (
              <Browse<Offer>
                title="Offers"
                list="list/offers"
        example="a7, cpus>4"
                within={within}
                always={['id']}
                sort="host"
                columns={[
                  { name: 'host', title: 'Agent', sort: 'host', line: 1, fields: ['agent', 'host'], isWide: true, show: (it) => <AgentLink id={it.agent} host={it.host} /> },
                  { name: 'role', title: 'Role', sort: 'role', width: 160, line: 1, show: (it) => it.role },
                  { name: 'cpus', title: 'CPUs', sort: '-cpus', isNumber: true, line: 2, show: (it) => count(it.cpus) },
                  { name: 'mem', title: 'Memory', sort: '-mem', isNumber: true, line: 2, show: (it) => megabytes(it.mem) },
                ]}
                nothing={<Notice title="No outstanding offers" />}
              />
            ),
          ],
          ['events', 'Events', () => <Events within={within} />],
        ]}
      />
    </div>
  );
}
