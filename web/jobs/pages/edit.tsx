//! A job is created or changed.

import { useLocation } from 'preact-iso';
import { ask, order, Refused, type Fault } from '../../kit/api';
import { useAnswer } from '../../kit/ask';
import type { Definition } from '../../kit/definition';
import { say } from '../../kit/dialog';
import { Diff } from '../../kit/diff';
import { Editor } from '../../kit/editor';
import { Loading, Problem } from '../../kit/notice';
import { Preview, tryOut } from '../coming';
import { constant, plain, tidy } from '../definition';
import { Form } from '../form';
import { jobPage } from '../jobs';
import { call, to } from '../links';
import { homeZone } from '../schedule';

const definitionOf = (name: string) => call(`v1/scheduler/job/${encodeURIComponent(name)}`);

const sentence = (faults: Fault[]) => faults.map((it) => `${it.path.slice(1)}: ${it.errors.join(', ')}`).join('; ');

/** What is wrong is said at its field, before anything is changed. */
async function check(definition: Definition): Promise<void> {
  const { faults = [] } = await tryOut(definition, 1);
  if (faults.length > 0) throw new Refused(400, sentence(faults), faults);
}

async function create(definition: Definition): Promise<void> {
  try {
    await order(call('tepui/v1/job'), definition);
  } catch (reason) {
    // There is one of this name.
    if (reason instanceof Refused && reason.status === 409) throw new Refused(409, reason.message, [{ path: '/name', errors: ['a job with this name already exists'] }]);
    throw reason;
  }
}

async function replace(name: string, first: Definition, definition: Definition): Promise<void> {
  const now = await ask<Definition>(definitionOf(name));
  if (constant(now) !== constant(first)) throw new Error('This job was modified while you were editing it. Reload the page to see the latest version; your unsaved changes will be lost.');
  await order(call(`tepui/v1/job/${encodeURIComponent(name)}`), definition, 'PUT');
}

/** `name` is that of one that is there. */
function One({ name, first, back }: { name?: string; first: Definition; back: string }) {
  const { route } = useLocation();
  const compare = async (definition: Definition) => {
    await check(definition);
    return <Diff before={first} after={definition} />;
  };
  return (
    <Editor
      title={name ? `Edit ${name}` : 'Create job'}
      verb={name ? 'Save changes' : 'Create job'}
      first={first}
      back={back}
      example={'{"name": "backup", "command": "...", "schedule": "30 7 * * *"}'}
      form={(draft) => <Form draft={draft} isNew={!name} />}
      beside={(definition) => <Preview of={definition} name={name} />}
      tidy={tidy}
      {...(name ? { preview: compare } : {})}
      send={async (definition) => {
        await check(definition);
        await (name ? replace(name, first, definition) : create(definition));
        const now = name ?? String(definition.name);
        say(name ? `Updated ${now}.` : `Created ${now}.`);
        route(to(jobPage(now)));
      }}
    />
  );
}

function Existing({ name }: { name: string }) {
  const answer = useAnswer<object>(definitionOf(name));
  const job = answer.value.value;
  if (!job) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  return <One name={name} first={plain(job)} back={to(jobPage(name))} />;
}

/** What somebody most likely wants: each weekday, where he is. */
const fresh = (): Definition => ({ name: '', command: '', schedule: '0 7 * * MON-FRI', scheduleTimeZone: homeZone(), owner: '', retries: 2, cpus: 0.1, mem: 128 });

export default function Page({ name }: { name?: string }) {
  return name ? <Existing key={name} name={name} /> : <One first={fresh()} back={to([])} />;
}
