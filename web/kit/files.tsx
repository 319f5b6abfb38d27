//! Folders and files of an agent, asked through the master. What is more than text is downloaded, never shown.

import { useEffect, useState } from 'preact/hooks';
import { afar, to, usePlace } from './address';
import { Refused, send } from './api';
import { useAnswer } from './ask';
import { bytes } from './format';
import { Loading, Notice, Problem } from './notice';
import { Ago } from './small';
import { Short } from './table';

interface Entry {
  path: string;
  size: number;
  mode: string;
  mtime: number;
}

/** Bytes of a file that is shown: more is downloaded. */
const SHOWN = 1 << 20;

const nameOf = (path: string) => path.slice(path.lastIndexOf('/') + 1);

function Preview({ address }: { address: string }) {
  const [text, setText] = useState<string>();
  const [problem, setProblem] = useState<Refused>();
  useEffect(() => {
    const stop = new AbortController();
    setText(undefined);
    setProblem(undefined);
    send(address, { signal: stop.signal })
      .then(async (answer) => setText(new TextDecoder().decode(await answer.arrayBuffer())))
      .catch((reason) => !stop.signal.aborted && setProblem(reason as Refused));
    return () => stop.abort();
  }, [address]);
  if (problem) return <Problem of={problem} />;
  if (text === undefined) return <Loading />;
  const isText = !text.includes('\0') && !text.slice(0, 4096).includes('\ufffd');
  return isText ? (
    <pre class="log wrap preview" tabIndex={0}>
      {text}
    </pre>
  ) : (
    <Notice title="Cannot preview a binary file. Download it instead." />
  );
}

/** What lies below `top` on an agent. */
export function Files({ agent, top, page }: { agent: string; top: string; page: string[] }) {
  const { query } = usePlace();
  const path = query.path ?? '';
  const full = top + path;
  const isFile = query.file === '1';
  const folder = useAnswer<Entry[]>(isFile ? undefined : afar(agent, 'files/browse', { path: full }));
  const link = (below: string, file = false) => to(page, { run: query.run, try: query.try, agent: query.agent, tab: 'files', path: below, file: file && '1' });
  const parts = path.split('/').filter(Boolean);
  const entries = folder.value.value?.map((it) => ({ ...it, key: it.path, below: `${path}/${nameOf(it.path)}`, isFolder: it.mode.startsWith('d') }));
  const download = (below: string) => afar(agent, 'files/download', { path: top + below });
  return (
    <section class="files" aria-label="Files">
      <nav class="crumbs" aria-label="Path">
        <a href={link('')}>sandbox</a>
        {parts.map((it, at) => (
          <span key={at}>
            {' / '}
            {at === parts.length - 1 ? <strong>{it}</strong> : <a href={link(`/${parts.slice(0, at + 1).join('/')}`)}>{it}</a>}
          </span>
        ))}
        {isFile && (
          <a class="button" href={download(path)} download>
            Download
          </a>
        )}
      </nav>
      {isFile && <Preview address={download(path)} />}
      {!isFile && folder.problem.value && <Problem of={folder.problem.value} again={folder.again} />}
      {!isFile && !entries && !folder.problem.value && <Loading />}
      {!isFile && entries?.length === 0 && <Notice title="This directory is empty" />}
      {!isFile && entries && entries.length > 0 && (
        <Short
          label="Files"
          rows={entries}
          columns={[
            {
              name: 'name',
              title: 'Name',
              line: 1,
              isWide: true,
              show: (it) => {
                if (it.isFolder) return <a href={link(it.below)}>{nameOf(it.path)}/</a>;
                const isShown = it.size <= SHOWN;
                return isShown ? <a href={link(it.below, true)}>{nameOf(it.path)}</a> : <a href={download(it.below)} download>{nameOf(it.path)}</a>;
              },
            },
            { name: 'size', title: 'Size', caption: 'size', isNumber: true, line: 2, show: (it) => !it.isFolder && bytes(it.size) },
            { name: 'mtime', title: 'Modified', width: 100, line: 2, show: (it) => <><Ago at={it.mtime} /> ago</> },
            { name: 'mode', title: 'Mode', width: 100, show: (it) => <code>{it.mode}</code> },
          ]}
        />
      )}
    </section>
  );
}
