//! What stands in the place of agents while there are none.

import { Notice } from '../kit/notice';
import { Command } from '../kit/small';

export function NoAgents() {
  return (
    <Notice title="No agents registered">
      <p>Tasks need at least one agent. Start an agent on each host that should run tasks:</p>
      <Command text={`tepui-agent --master=${location.host} --work_dir=/var/lib/tepui/agent`} />
    </Notice>
  );
}
