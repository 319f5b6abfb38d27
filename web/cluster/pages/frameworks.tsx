//! All frameworks: who uses how much, who holds offers, whose tasks fail.

import { to } from '../../kit/address';
import { Browse } from '../../kit/browse';
import { Notice } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Command } from '../../kit/small';
import { frameworkColumns } from '../columns';
import type { Framework } from '../rows';

export default function Page() {
  return (
    <div class="page full">
      <Head title="Frameworks" />
      <Browse<Framework>
        title="Frameworks"
        list="list/frameworks"
        example="marathon, offers>0"
        columns={frameworkColumns}
        always={['id', 'name', 'state']}
        sort="state,name"
        quick={[
          ['connected', 'state=active,inactive'],
          ['holding offers', 'offers>0'],
          ['failing', 'failed>0'],
        ]}
        keys={{ e: (it) => to(['explain'], { framework: it.id }) }}
        nothing={
          <Notice title="No frameworks">
            <p>A framework receives resource offers and launches tasks. To start a minimal one, run:</p>
            <Command text="tepui run -- echo hello" />
          </Notice>
        }
      />
    </div>
  );
}
