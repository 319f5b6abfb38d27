//! The form of a job: what most of them need. All other fields stay as they are, and are named at the end.

import type { Definition } from '../kit/definition';
import { Amount, Check, Choice, Entries, Part, Text, type Draft } from '../kit/fields';
import { Image, NetworkAndVolumes } from './container';
import { hasMail } from './live';
import { Timing } from './timing';
import { Variables } from './variables';

const withoutEmptyArray = ({ array, ...rest }: Definition): Definition => (array && Object.keys(array).length > 0 ? { ...rest, array } : rest);

function ArrayFields({ draft: whole }: { draft: Draft }) {
  const draft: Draft = { value: whole.value, faults: whole.faults, put: (next) => whole.put(withoutEmptyArray(next)) };
  return (
    <Part title="Array" hint="Each run starts one task for each index, which it finds in $TEPUI_TASK_INDEX. Leave empty for a single task.">
      <div class="amounts">
        <Amount draft={draft} at={['array', 'count']} label="Indexes" whole />
        <Amount draft={draft} at={['array', 'parallelism']} label="Tasks at a time" whole />
        <Amount draft={draft} at={['array', 'maxFailures']} label="Failures allowed" whole />
      </div>
      <Choice
        draft={draft}
        at={['array', 'chunk']}
        label="Indexes in each task"
        of={[
          ['off', 'One'],
          ['auto', 'Several, while they take less than a second'],
        ]}
      />
    </Part>
  );
}

function Failures({ draft }: { draft: Draft }) {
  const hint = hasMail.value ? 'Comma-separated addresses. Also notified when the job is disabled or deleted.' : 'Email is disabled: the scheduler was started without --mail_server.';
  return (
    <Part title="Failure handling">
      <Text draft={draft} at={['owner']} label="Notification email" hint={hint} />
      <div class="amounts">
        <Amount draft={draft} at={['retries']} label="Retries" whole />
        <Amount draft={draft} at={['retryDelay']} label="Retry delay (seconds)" />
        <Amount draft={draft} at={['maxCompletionTime']} label="Timeout (seconds)" whole />
      </div>
      <Check draft={draft} at={['softError']} label="Run dependent jobs even if this job fails" />
    </Part>
  );
}

function Files({ draft }: { draft: Draft }) {
  return (
    <Part title="Files" hint="Downloaded into the sandbox before the job starts.">
      <Entries
        draft={draft}
        at={['fetch']}
        what="file"
        fresh={() => ({ uri: '', extract: true, executable: false, cache: false })}
        show={(at) => (
          <>
            <Text draft={draft} at={[...at, 'uri']} label="URI" isKept />
            <Check draft={draft} at={[...at, 'extract']} label="Extract" />
            <Check draft={draft} at={[...at, 'executable']} label="Executable" />
            <Check draft={draft} at={[...at, 'cache']} label="Cache" />
          </>
        )}
      />
    </Part>
  );
}

function Constraints({ draft }: { draft: Draft }) {
  return (
    <Part title="Placement constraints" hint="Match on hostname, which may be the name of a host, or on an agent attribute.">
      <Entries
        draft={draft}
        at={['constraints']}
        what="constraint"
        fresh={() => ['hostname', 'EQUALS', '']}
        show={(at) => (
          <>
            <Text draft={draft} at={[...at, 0]} label="Attribute" isKept />
            <Choice
              draft={draft}
              at={[...at, 1]}
              label="Operator"
              of={[
                ['EQUALS', 'is'],
                ['LIKE', 'matches'],
                ['UNLIKE', 'does not match'],
              ]}
            />
            <Text draft={draft} at={[...at, 2]} label="Constraint value" isKept />
          </>
        )}
      />
    </Part>
  );
}

/** What the form shows, and the scheduler's own words about it. */
const SHOWN = [
  ...['name', 'command', 'description', 'container', 'schedule', 'scheduleTimeZone', 'scheduleEnd', 'excludedDays', 'excludedCalendars', 'misfirePolicy'],
  ...['parents', 'parentRule', 'concurrent', 'owner', 'retries', 'retryDelay', 'maxCompletionTime', 'softError', 'cpus', 'mem', 'disk'],
  ...['priority', 'runAsUser', 'environmentVariables', 'fetch', 'constraints', 'disabled', 'array'],
];

/** Fields that say something, and are not in the form. */
function othersOf(definition: Definition): string[] {
  const usual = ['""', 'false', '[]'];
  const isUsual = (name: string) => usual.includes(JSON.stringify(definition[name])) || (name === 'shell' && definition[name] === true);
  return Object.keys(definition).filter((it) => !SHOWN.includes(it) && !isUsual(it));
}

export function Form({ draft, isNew }: { draft: Draft; isNew: boolean }) {
  const others = othersOf(draft.value);
  return (
    <div class="jobs-section form-parts">
      <Part title="General">
        {isNew && <Text draft={draft} at={['name']} label="Name" hint="Letters, digits and _ . -" />}
        <Text draft={draft} at={['command']} label="Command" lines={2} />
        <Image draft={draft} />
        <Text draft={draft} at={['description']} label="Description" />
      </Part>
      <Timing draft={draft} />
      {!draft.value.gang && <ArrayFields draft={draft} />}
      <Failures draft={draft} />
      <Part title="Resources">
        <div class="amounts">
          <Amount draft={draft} at={['cpus']} label="CPUs" />
          <Amount draft={draft} at={['mem']} label="Memory (MB)" />
          <Amount draft={draft} at={['disk']} label="Disk (MB)" />
          <Amount draft={draft} at={['priority']} label="Priority" hint="Higher starts first." whole signed />
          <Text draft={draft} at={['runAsUser']} label="User" />
        </div>
      </Part>
      <Part title="Environment variables">
        <Variables draft={draft} />
      </Part>
      <NetworkAndVolumes draft={draft} />
      <Files draft={draft} />
      <Constraints draft={draft} />
      {others.length > 0 && (
        <p class="hint">
          Other fields, left unchanged: {others.join(', ')}. Switch to <em>JSON or YAML</em> to see all fields.
        </p>
      )}
    </div>
  );
}
