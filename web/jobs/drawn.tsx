//! Who runs after whom, as a picture whose jobs lead to their pages.

import { useMemo } from 'preact/hooks';
import { counted } from '../kit/format';
import { Shape, Until } from '../kit/small';
import { draw, SIZE, type Linked } from './graph';
import { jobPage, MARKS } from './jobs';
import { to } from './links';
import { jobOf } from './live';

function Node({ name, isChosen, x, y }: { name: string; isChosen: boolean; x: number; y: number }) {
  const job = jobOf(name);
  const style = { left: `${x}px`, top: `${y}px`, width: `${SIZE.width}px`, height: `${SIZE.height}px` };
  if (!job) {
    return (
      <span class="job missing" style={style} title={`Job ${name} does not exist yet`}>
        <span>{name}</span>
        <span class="muted">not defined yet</span>
      </span>
    );
  }
  return (
    <a class="job" style={style} href={to(jobPage(name))} aria-current={isChosen ? 'true' : undefined} title={name}>
      <span>
        <Shape mark={MARKS[job.state]!} />
        {name}
      </span>
      <span class="muted">
        {job.state}
        {job.next && !job.disabled && (
          <>
            , next <Until at={job.next} />
          </>
        )}
      </span>
    </a>
  );
}

/** `chosen` is the job that it is about. */
export function Drawn({ jobs, chosen }: { jobs: Linked[]; chosen?: string }) {
  // States change more often than who runs after whom.
  const links = JSON.stringify(jobs.map((it) => [it.name, it.parents]));
  const { nodes, edges, width, height } = useMemo(() => draw(jobs), [links]);
  return (
    <figure class="panel graph" aria-label={chosen ? `Dependency graph of ${chosen}` : `${jobs[0]!.name} and ${counted(jobs.length - 1, 'other job')}`}>
      <div style={{ width: `${width}px`, height: `${height}px` }}>
        <svg width={width} height={height} aria-hidden="true">
          {edges.map((it) => (
            <path key={`${it.from} ${it.to}`} class={chosen && (it.from === chosen || it.to === chosen) ? 'near' : ''} d={it.path} />
          ))}
          {edges.map(({ from, to: into, end }) => (
            <path key={`${from} ${into}`} class="tip" d={`M${end.join(' ')}l-7 -4v8z`} />
          ))}
        </svg>
        {nodes.map((it) => (
          <Node key={it.name} {...it} isChosen={it.name === chosen} />
        ))}
      </div>
    </figure>
  );
}
