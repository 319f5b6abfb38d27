//! All agents: a map of how full they are, and the table.

import { usePlace } from '../../kit/address';
import { Browse } from '../../kit/browse';
import { Head } from '../../kit/parts';
import { agentColumns } from '../columns';
import { NoAgents } from '../empty';
import { HeatMap } from '../heat';
import type { Agent } from '../rows';

export default function Page() {
  const { query } = usePlace();
  return (
    <div class="page full">
      <Head title="Agents" />
      <HeatMap where={query.where ?? ''} />
      <Browse<Agent>
        title="Agents"
        list="list/agents"
        example="a7, attributes.rack=b, mem_total>64G"
        columns={agentColumns}
        always={['id', 'host', 'state']}
        sort="host"
        quick={[
          ['unhealthy', 'conditions=silent,disk_pressure,engine_down,gpu_fault'],
          ['unreachable', 'state=unreachable'],
          ['draining', 'state=draining,drained'],
          ['idle', 'tasks=0'],
        ]}
        nothing={<NoAgents />}
      />
    </div>
  );
}
