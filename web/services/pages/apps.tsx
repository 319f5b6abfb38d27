//! Apps and groups: what state they are in, and how many of their instances run and are well.

import { signal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { usePlace } from '../../kit/address';
import { Browse, type Choice } from '../../kit/browse';
import { Act } from '../../kit/dialog';
import { count, counted, megabytes } from '../../kit/format';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Go, Head } from '../../kit/parts';
import { Ago, Command, Pairs } from '../../kit/small';
import { createGroup, destroyGroup, scaleGroup } from '../actions';
import { desiredOf, groupPage, isWithin, lineOf, parentOf, totalsOf, tree, type Line } from '../apps';
import { to } from '../links';
import { apps, groups, orphans, problem } from '../live';
import { AppLink, AppState, GroupLink, Health, Instances, States } from '../small';

/** Groups that somebody has opened or closed. */
const chosen = signal(new Map<string, boolean>());

function Name({ of }: { of: Line }) {
  const toggle = () => (chosen.value = new Map(chosen.value).set(of.id, !of.isOpen));
  return (
    <span class="branch" style={{ paddingLeft: `${of.depth * 14}px` }}>
      {of.totals ? (
        <>
          <button type="button" class="toggle" aria-expanded={of.isOpen} aria-label={`${of.isOpen ? 'Collapse' : 'Expand'} ${of.id}`} onClick={toggle}>
            <span aria-hidden="true">{of.isOpen ? '▾' : '▸'}</span>
          </button>
          <strong>
            <GroupLink id={of.id} />
          </strong>
          <span class="muted">{counted(of.totals.apps, 'service')}</span>
        </>
      ) : (
        <>
          <AppLink id={of.id} />
          {of.pod && <span class="muted">pod</span>}
          {of.release && <span class="muted">{of.release.phase}</span>}
        </>
      )}
    </span>
  );
}

const columns: Choice<Line>[] = [
  { name: 'id', title: 'Name', sort: 'id', line: 1, isWide: true, width: 260, show: (it) => <Name of={it} /> },
  { name: 'state', title: 'State', width: 170, sort: 'state', line: 1, show: (it) => (it.totals ? <States of={it.totals} /> : <AppState of={it} />) },
  { name: 'running', title: 'Instances', sort: '-instances', line: 2, width: 220, show: (it) => <Instances of={it} /> },
  { name: 'health', title: 'Health', sort: '-unhealthy,-healthy', line: 2, width: 160, show: (it) => <Health of={it} /> },
  { name: 'cpus', title: 'CPUs', sort: '-cpus', isNumber: true, isSpare: true, show: (it) => count(it.totals ? it.cpus : it.cpus * desiredOf(it)) },
  { name: 'mem', title: 'Memory', width: 90, sort: '-mem', isNumber: true, isSpare: true, show: (it) => megabytes(it.totals ? it.mem : it.mem * desiredOf(it)) },
  { name: 'changed', title: 'Updated', width: 120, sort: '-changed', isSpare: true, show: (it) => !it.totals && <><Ago at={it.changed} /> ago</> },
  { name: 'failed_at', title: 'Last failure', width: 120, sort: '-failed_at', isExtra: true, show: (it) => it.failed_at && <><Ago at={it.failed_at} /> ago</> },
  { name: 'labels', title: 'Labels', width: 200, isExtra: true, show: (it) => <Pairs of={it.labels} /> },
];

function Nothing({ group }: { group: string }) {
  return (
    <Notice title={group === '/' ? 'No services' : 'No services in this group'}>
      <p class="muted">
        Select <em>Create service</em>, or use the CLI:
      </p>
      <Command text="tepui service create -f service.yaml" />
    </Notice>
  );
}

export default function Page({ id }: { id?: string }) {
  const group = id ? `/${id}` : '/';
  const { query } = usePlace();
  const { route } = useLocation();
  const isRoot = group === '/';
  const all = apps.value;
  const within = useMemo(() => all?.filter((it) => isWithin(it.id, group)), [all, group]);
  // Who looks for something wants apps, wherever they are.
  const isFlat = Boolean(query.where || query.sort);
  const rows = useMemo(() => within && (isFlat ? within.map(lineOf) : tree(within, group, chosen.value)), [within, isFlat, chosen.value, groups.value]);
  if (!all || !within) return problem.value ? <Problem of={problem.value} /> : <Loading />;
  if (!isRoot && !groups.value.includes(group)) {
    return (
      <Notice isPage title={`Group ${group} not found`}>
        <a href={to([])}>All services</a>
      </Notice>
    );
  }
  const totals = totalsOf(within);
  return (
    <div class={`services-section service-list page full${isRoot ? ' root' : ''}`}>
      <Head title={isRoot ? 'Services' : group} state={!isRoot && totals.apps > 0 && <States of={totals} />}>
        <Go isMain to={to(['create'], { group: isRoot ? undefined : group })}>
          Create service
        </Go>
        <Go to={to(['create'], { group: isRoot ? undefined : group, kind: 'pod' })}>Create pod</Go>
        <Act needs="change" question={() => createGroup(group)}>
          Create group
        </Act>
        {!isRoot && (
          <>
            <Act needs="change" question={() => scaleGroup(group, within)}>
              Scale
            </Act>
            <Act isDanger needs="change" question={() => destroyGroup(group, within, () => route(to(groupPage(parentOf(group)))))}>
              Delete
            </Act>
          </>
        )}
      </Head>
      {orphans.value.filter((it) => isWithin(it.service, group)).map((it) => (
        <p key={it.service} class="callout changing">{it.text}</p>
      ))}
      {(!isRoot || totals.apps > 0) && (
        <p class="sum">
          {!isRoot && parentOf(group) !== '/' && (
            <span>
              Parent group: <GroupLink id={parentOf(group)} />
            </span>
          )}
          <span class="sum">
            {counted(totals.apps, 'service')}: <States of={totals} isWhole />
          </span>
          <span class="sum">
            {count(totals.running)} of {counted(totals.instances, 'instance')} running{totals.running > 0 && ':'} <Health of={totals} />
          </span>
        </p>
      )}
      <Browse<Line>
        title="Services"
        list={{ rows, problem: problem.value, choice: JSON.stringify([...chosen.value]), times: ['changed', 'failed_at'] }}
        example="web, state=deploying, mem>1G"
        columns={columns}
        always={[]}
        sort=""
        quick={[
          ['deploying', 'state=deploying'],
          ['waiting', 'waiting>0'],
          ['unhealthy', 'unhealthy>0'],
          ['suspended', 'state=suspended'],
        ]}
        nothing={<Nothing group={group} />}
      />
    </div>
  );
}
