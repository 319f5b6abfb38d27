//! An app or a pod is created or changed.

import { useMemo } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { usePlace } from '../../kit/address';
import { ask } from '../../kit/api';
import { useAnswer } from '../../kit/ask';
import { without, written, type Definition } from '../../kit/definition';
import { say } from '../../kit/dialog';
import { Diff } from '../../kit/diff';
import { Editor } from '../../kit/editor';
import { Loading, Problem } from '../../kit/notice';
import { appPage, groupPage } from '../apps';
import { Busy, newWay, queryOf } from '../busy';
import { plain } from '../definition';
import { Form } from '../form';
import { call, to } from '../links';
import { apps, createdPod, problem, statusPathOf } from '../live';
import { change, Plan, type Step } from '../plan';

interface OneProps {
  /** Of one that is there: where it is, and what it is now. */
  id?: string;
  version?: string;
  first: Definition;
  back: string;
}

/** Of a whole group with its apps, as other tools have it. */
const isGroup = (it: Definition) => 'apps' in it || 'groups' in it;

const isPod = (it: Definition): boolean => 'containers' in it;

/** Where it will be. */
function idOf(it: Definition): string {
  const id = String(it.id ?? '').trim();
  return `/${id.replace(/^\/+|\/+$/g, '')}`;
}

/** What was not written into is not meant to be empty. */
function tidy({ cmd, ...rest }: Definition): Definition {
  return cmd === '' || cmd === undefined ? rest : { ...rest, cmd };
}

/** Whether autoscaling alone can have made the difference: it changes only the instance count. */
function isOnlyAutoscaled(before: Definition, after: Definition): boolean {
  const rest = (it: Definition) => written(without(it, ['instances', 'scaling']));
  return Boolean(before.autoscale) && rest(before) === rest(after);
}

function One({ id, version, first, back }: OneProps) {
  const { route } = useLocation();
  const way = useMemo(newWay, []);
  const kind = isPod(first) ? 'pod' : 'service';
  const touches = (other: string) => other === id;
  const send = async (definition: Definition, isTry: boolean): Promise<Step[]> => {
    const asked = { ...queryOf(way, touches), dryRun: isTry };
    const path = isGroup(definition) && !id ? 'v2/groups' : `v2/${isPod(id ? first : definition) ? 'pods' : 'apps'}${id ?? ''}`;
    // What is taken away here gets its default again.
    const answer = await (id ? change<{ steps?: Step[] }>('PUT', path, { ...asked, partialUpdate: 'false' }, definition) : change<{ steps?: Step[] }>('POST', path, asked, definition));
    return answer.steps ?? [];
  };
  /** Somebody else may have changed it since it was read. */
  const checkVersion = async () => {
    if (!id) return;
    const { app } = await ask<{ app: { version: string } }>(call(statusPathOf(id)));
    if (app.version !== version && !isOnlyAutoscaled(first, plain(app))) throw new Error(`This ${kind} was modified while you were editing it. Reload the page to see the latest version; your unsaved changes will be lost.`);
  };
  return (
    <Editor
      title={id ? `Edit ${id}` : `Create ${kind}`}
      verb={id ? 'Save changes' : `Create ${kind}`}
      first={first}
      back={back}
      example={'{"id": "/group/name", ...}'}
      form={kind === 'pod' ? undefined : (draft) => <Form draft={draft} isNew={!id} />}
      beside={() => <Busy way={way} touches={touches} />}
      tidy={tidy}
      preview={async (definition) => {
        const steps = await send(definition, true);
        return (
          <>
            <Plan steps={steps} />
            {id && <Diff before={first} after={definition} />}
          </>
        );
      }}
      send={async (definition) => {
        await checkVersion();
        await send(definition, false);
        const place = id ?? idOf(definition);
        createdPod.value = isPod(definition) ? place : '';
        say(`Deploying ${place}.`);
        route(to(isGroup(definition) ? groupPage(place) : appPage(place)));
      }}
    />
  );
}

function Existing({ id }: { id: string }) {
  const answer = useAnswer<{ app: { version: string } }>(call(statusPathOf(id)));
  const app = answer.value.value?.app;
  if (!app) return answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />;
  return <One id={id} version={app.version} first={plain(app)} back={to(appPage(id))} />;
}

export default function Page({ id }: { id?: string }) {
  const { query } = usePlace();
  // The stream tells pods from apps.
  if (id && !apps.value) return problem.value ? <Problem of={problem.value} /> : <Loading />;
  if (id) return <Existing key={id} id={`/${id}`} />;
  const group = query.group && query.group !== '/' ? query.group : '';
  const container = { name: 'main', exec: { command: { shell: '' } }, resources: { cpus: 0.1, mem: 128 } };
  const fields: Definition = query.kind === 'pod' ? { scaling: { kind: 'fixed', instances: 1 }, containers: [container] } : { cmd: '', instances: 1, cpus: 0.1, mem: 128 };
  const first = { id: `${group}/`, ...fields };
  return <One key={`${group} ${query.kind}`} first={first} back={to(groupPage(group || '/'))} />;
}
