//! Planned maintenance, machines that are down, and agents that are being drained.

import { call, to } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Act } from '../../kit/dialog';
import { counted, duration } from '../../kit/format';
import { hostName } from '../../kit/hosts';
import { useList } from '../../kit/list';
import { Notice, Problem } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { DateTime, State } from '../../kit/small';
import { Short } from '../../kit/table';
import { Drain } from '../drain';
import { AgentLink } from '../links';
import type { Agent } from '../rows';
import { bringUp, cancel, nameOf, plan, seconds, takeDown, type Machine, type Window } from '../windows';

interface Status {
  draining_machines?: { id: Machine; statuses?: { status: string; framework_id: { value: string } }[] }[];
  down_machines?: Machine[];
}

function Windows() {
  const schedule = useAnswer<{ windows?: Window[] }>(call('maintenance/schedule'), 3);
  const status = useAnswer<Status>(call('maintenance/status'), 3);
  const down = status.value.value?.down_machines ?? [];
  const answers = new Map(status.value.value?.draining_machines?.map((it) => [nameOf(it.id), it.statuses ?? []]));
  if (schedule.problem.value) return <Problem of={schedule.problem.value} again={schedule.again} />;
  const windows = schedule.value.value?.windows ?? [];
  const isDown = (machine: Machine) => down.some((it) => nameOf(it) === nameOf(machine));
  if (schedule.value.value && windows.length === 0) {
    return (
      <Notice title="No maintenance scheduled">
        <p class="muted">To drain a single agent now, open its page and select Drain.</p>
      </Notice>
    );
  }
  const rows = windows.map((it, at) => ({ ...it, key: `${seconds(it.unavailability.start)} ${at}` }));
  return (
    <Short
      label="Scheduled maintenance"
      rows={rows}
      columns={[
        { name: 'start', title: 'Start', width: 220, line: 1, show: (it) => <DateTime at={seconds(it.unavailability.start)} /> },
        { name: 'duration', title: 'Duration', width: 130, line: 1, show: (it) => (it.unavailability.duration ? duration(seconds(it.unavailability.duration)) : 'indefinite') },
        {
          name: 'machines',
          title: 'Hosts',
          line: 2,
          isWide: true,
          show: (it) =>
            it.machine_ids.map((machine) => {
              const all = answers.get(nameOf(machine)) ?? [];
              const agreed = all.filter((answer) => answer.status === 'ACCEPT').length;
              return (
                <span class="machine" key={nameOf(machine)}>
                  <a href={to(['agents'], { where: `host=${nameOf(machine)}` })}>{hostName(nameOf(machine))}</a> <State of={isDown(machine) ? 'down' : 'draining'} />
                  {all.length > 0 && (
                    <span class="muted">
                      {' '}
                      {agreed} of {counted(all.length, 'framework')} accepted
                    </span>
                  )}
                </span>
              );
            }),
        },
        {
          name: 'act',
          title: 'Actions',
          width: 200,
          line: 2,
          show: (it) => {
            const [off, on] = [it.machine_ids.filter(isDown), it.machine_ids.filter((machine) => !isDown(machine))];
            return (
              <span class="buttons">
                {on.length > 0 && (
                  <Act isDanger needs="start_maintenances" question={() => takeDown(on)}>
                    Take down
                  </Act>
                )}
                {off.length > 0 && (
                  <Act needs="stop_maintenances" question={() => bringUp(off)}>
                    Bring up
                  </Act>
                )}
                {off.length === 0 && (
                  <Act needs="update_maintenance_schedules" question={() => cancel(it)}>
                    Cancel
                  </Act>
                )}
              </span>
            );
          },
        },
      ]}
    />
  );
}

function Drains() {
  const list = useList<Agent>('list/agents', { where: 'state=draining,drained', limit: 100 });
  const rows = list.rows.value ?? [];
  if (rows.length === 0) return <p class="muted">No agents are draining.</p>;
  return (
    <ul class="drains">
      {rows.map((it) => (
        <li key={it.key}>
          <AgentLink id={it.id} host={it.host} />
          <Drain agent={it} />
        </li>
      ))}
    </ul>
  );
}

export default function Page() {
  return (
    <div class="page">
      <Head title="Maintenance">
        <Act needs="update_maintenance_schedules" question={plan}>
          Schedule maintenance
        </Act>
      </Head>
      <section class="block" aria-labelledby="planned">
        <h2 id="planned">Scheduled</h2>
        <Windows />
      </section>
      <section class="block" aria-labelledby="drains">
        <h2 id="drains">Draining agents</h2>
        <Drains />
      </section>
    </div>
  );
}
