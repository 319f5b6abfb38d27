//! What an app was defined as before: what has changed from one version to the next, and the way back.

import { useEffect, useState } from 'preact/hooks';
import { usePlace } from '../kit/address';
import { ask } from '../kit/api';
import { without, type Definition } from '../kit/definition';
import { Act } from '../kit/dialog';
import { changed, Diff } from '../kit/diff';
import { Loading, Problem } from '../kit/notice';
import { Ago, DateTime } from '../kit/small';
import { Short } from '../kit/table';
import { rollBack } from './actions';
import { plain, versionsOf, type Versions as Listed } from './definition';
import { call } from './links';
import { pathOf, useFollowed } from './live';
import { timeOf } from './rows';

/** Versions that are compared at first, and more each time. */
const SHOWN = 10;

/** A version never changes. */
const read = new Map<string, Promise<Definition>>();

/** Any update, even scaling, makes the default port of a health check explicit. That is not a change. */
function withoutDefaultPorts(app: Definition): Definition {
  if (!Array.isArray(app.healthChecks)) return app;
  const checks = app.healthChecks as Definition[];
  return { ...app, healthChecks: checks.map((it) => (it.portIndex === 0 && it.port === undefined ? without(it, ['portIndex']) : it)) };
}

function definitionOf(app: string, version: string): Promise<Definition> {
  const address = call(pathOf(app, `versions/${version}`));
  const known = read.get(address) ?? ask<object>(address).then(plain).then(withoutDefaultPorts);
  read.set(address, known);
  known.catch(() => read.delete(address));
  return known;
}

interface Version {
  key: string;
  definition: Definition | undefined;
  /** What it changed of the one before; nothing for the first. */
  changes: string[] | undefined;
}

export function Versions({ app }: { app: string }) {
  const { query, change } = usePlace();
  const answer = useFollowed<Listed>(call(pathOf(app, 'versions')), (it) => it.apps.has(app));
  const [most, setMost] = useState(SHOWN);
  const [known, setKnown] = useState<Record<string, Definition>>({});
  const all = versionsOf(answer.value.value ?? []);
  const shown = all.slice(0, most);
  useEffect(() => {
    let isOver = false;
    // One more than is shown, for what the last one changed.
    const wanted = all.slice(0, most + 1);
    void Promise.allSettled(wanted.map(async (it) => [it, await definitionOf(app, it)] as const)).then((found) => {
      const there = found.flatMap((it) => (it.status === 'fulfilled' ? [it.value] : []));
      if (!isOver) setKnown(Object.fromEntries(there));
    });
    return () => void (isOver = true);
  }, [app, all.join(), most]);
  if (!answer.value.value) return answer.problem.value ? <Problem of={answer.problem.value} /> : <Loading />;
  const rows = shown.map((it, at): Version => {
    const [definition, before] = [known[it], known[all[at + 1] ?? '']];
    return { key: it, definition, changes: definition && before && changed(before, definition) };
  });
  const now = rows[0];
  const compared = all.find((it) => it === query.compare) ?? all[1];
  const before = compared && known[compared];
  return (
    <section class="block versions" aria-label="Versions">
      <Short<Version>
        label="Versions"
        rows={rows}
        columns={[
          { name: 'version', title: 'Version', width: 235, line: 1, show: (it) => <DateTime at={timeOf(it.key)} /> },
          { name: 'age', title: 'Age', width: 70, line: 1, show: (it) => <Ago at={timeOf(it.key)} /> },
          {
            name: 'changes',
            title: 'Changes',
            isWide: true,
            line: 2,
            show: (it) => (it.changes ? it.changes.join(', ') || 'none (restart)' : it.key === all.at(-1) ? 'created' : null),
          },
          {
            name: 'act',
            title: 'Actions',
            width: 210,
            line: 2,
            show: (it) =>
              it === now ? (
                <strong>current</strong>
              ) : (
                <span class="buttons">
                  <button type="button" aria-pressed={it.key === compared} onClick={() => change({ compare: it.key })}>
                    Compare
                  </button>
                  {it.definition && now?.definition && (
                    <Act needs="change" question={() => rollBack(app, it.key, it.definition!, <Diff before={now.definition!} after={it.definition!} />)}>
                      Roll back
                    </Act>
                  )}
                </span>
              ),
          },
        ]}
      />
      {all.length > most && (
        <button type="button" onClick={() => setMost(most + SHOWN)}>
          Older versions
        </button>
      )}
      {before && now?.definition && (
        <>
          <h2>
            Changes since <DateTime at={timeOf(compared)} />
          </h2>
          <Diff before={before} after={now.definition} />
        </>
      )}
    </section>
  );
}
