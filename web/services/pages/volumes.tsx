//! Persistent volumes, and the released ones whose data can still be restored.

import type { JSX } from 'preact';
import { Browse, type Choice } from '../../kit/browse';
import { Act } from '../../kit/dialog';
import { isConsole } from '../../kit/mount';
import { Notice } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { apps, framework } from '../live';
import { hasMoveConcern, InstanceVolumeActions, MoveConcern } from '../moves';
import { AppLink, Path } from '../small';
import { AbsentVolumes, purge, restore, useVolumes, VOLUME_COLUMNS, type Volume } from '../storage';

const isOwn = (it: Volume): boolean => it.framework_id === framework.value;

function Service({ of }: { of: Volume }): JSX.Element {
  if (!of.service) return <span class="muted">role {of.role}</span>;
  return isOwn(of) && apps.value?.some((it) => it.id === of.service) ? <AppLink id={of.service} /> : <Path of={of.service} />;
}

function Actions({ of, all }: { of: Volume; all: Volume[] }): JSX.Element | null {
  const { service } = of;
  if (of.state !== 'released') return isOwn(of) ? <InstanceVolumeActions of={of} all={all} /> : null;
  return (
    <span class="pairs">
      {service && isOwn(of) && (
        <Act needs="change" question={() => restore(service, of, all)}>
          Restore
        </Act>
      )}
      {isConsole && (
        <Act isDanger needs="destroy_volumes" deed="purge volumes" question={() => purge(of)}>
          Purge
        </Act>
      )}
    </span>
  );
}

export default function Page(): JSX.Element {
  const { volumes, problem } = useVolumes({});
  const columns: Choice<Volume>[] = [
    { name: 'service', title: 'Service', sort: 'service,index', isWide: true, line: 1, show: (it) => <Service of={it} /> },
    ...VOLUME_COLUMNS,
    { name: 'role', title: 'Role', width: 120, sort: 'role', isExtra: true, show: (it) => it.role },
    { name: 'id', title: 'Persistence ID', width: 480, isExtra: true, show: (it) => <code>{it.id}</code> },
    { name: 'actions', title: 'Actions', width: 190, line: 1, show: (it) => <Actions of={it} all={volumes ?? []} /> },
  ];
  // A scheduler's proxy turns the 404 of an earlier master into 502.
  const isUnsupported = !volumes && (problem?.status === 404 || problem?.status === 502);
  const moving = apps.value?.filter((row) => row.resident && hasMoveConcern(row)) ?? [];
  return (
    <div class="services-section page full">
      <Head title="Volumes" />
      {(moving.length > 0 || volumes?.some((volume) => volume.state === 'away')) && (
        <ul class="concerns">
          {moving.map((row) => (
            <MoveConcern key={row.id} row={row} isNamed />
          ))}
          <AbsentVolumes volumes={volumes ?? []} />
        </ul>
      )}
      {isUnsupported ? (
        <Notice title="The list of volumes is not available">The leading master cannot be reached, or is of an earlier release.</Notice>
      ) : (
        <Browse<Volume>
          title="Volumes"
          list={{ rows: volumes, problem, times: ['released_at', 'purge_at'] }}
          example="shop, state=released, size_mb>10G"
          columns={columns}
          always={[]}
          sort="service,index"
          quick={[['released', 'state=released']]}
          nothing={
            <Notice title="No persistent volumes">
              <p class="muted">To give a service one, add a volume of the type Persistent in its form.</p>
            </Notice>
          }
        />
      )}
    </div>
  );
}
