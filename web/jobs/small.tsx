//! What several pages show of jobs and runs.

import { to as consolePage } from '../kit/address';
import { count, counted, ordinal } from '../kit/format';
import { hostName } from '../kit/hosts';
import { isConsole } from '../kit/mount';
import { meaning } from '../kit/reasons';
import { Clock, Shape, State, Until } from '../kit/small';
import { MARKS, partsOf, runPage } from './jobs';
import { jobAddress, to } from './links';
import { framework, type Job } from './live';
import { timeOf, type Attempt, type QueuePlace, type Run, type Wait } from './rows';
import { clockOf, wordsOf } from './schedule';

export function JobLink({ name }: { name: string }) {
  return (
    <a class="name" href={jobAddress(name)}>
      {name}
    </a>
  );
}

export function JobLinks({ names }: { names: string[] }) {
  return (
    <span class="words">
      {names.map((it, at) => (
        <span key={it}>
          {at > 0 && ', '}
          <JobLink name={it} />
        </span>
      ))}
    </span>
  );
}

/** By its name, `backup@1797000000123`, as a moment. */
export function RunLink({ id, isWhole }: { id: string; isWhole?: boolean }) {
  const { job, at } = partsOf(id);
  return (
    <a href={to(runPage(job, at))}>
      {isWhole && `${job}, `}
      <Clock at={Number(at) / 1000} />
    </a>
  );
}

/** A link to the agent's page in the console, and text elsewhere. */
export function AgentLink({ of }: { of: Pick<Attempt, 'agentId' | 'hostname'> | undefined }) {
  return of && isConsole ? <a href={consolePage(['agents', of.agentId])}>{hostName(of.hostname)}</a> : <>{of?.hostname}</>;
}

/** A link to the task's page in the console, and text elsewhere. */
export function TaskLink({ of }: { of: Attempt }) {
  const code = <code>{of.taskId}</code>;
  return isConsole ? <a href={consolePage(['tasks', framework.value, of.taskId])}>{code}</a> : code;
}

export function JobState({ of }: { of: Job }) {
  const { state, running = 0 } = of;
  return <State of={running > 1 ? `${count(running)} running` : state} mark={MARKS[state]} />;
}

export function RunState({ of }: { of: string }) {
  return <State of={of === 'excused' ? 'failed' : of} mark={MARKS[of]} />;
}

/** When it runs, in words. */
export function Timing({ of }: { of: Job }) {
  if (of.schedule && !of.parents.length) {
    const words = wordsOf(of.schedule);
    return (
      <span title={of.schedule}>
        {words}
        {words.includes(' at ') && <span class="muted"> {clockOf(of.schedule, of.zone)}</span>}
      </span>
    );
  }
  return (
    <span>
      {of.schedule && `${wordsOf(of.schedule)}, and after `}
      {!of.schedule && (of.any && of.parents.length > 1 ? 'After any of ' : 'After ')}
      <JobLinks names={of.parents} />
    </span>
  );
}

export function Next({ of }: { of: Job }) {
  if (of.disabled) return <span class="muted">disabled</span>;
  return of.next ? <Until at={of.next} /> : null;
}

const LETTERS: Record<string, string> = { s: 'succeeded', f: 'failed', e: 'failed', k: 'killed', '-': 'skipped' };

/** How the last runs have ended. */
export function Recent({ of }: { of: string | undefined }) {
  if (!of) return null;
  const words = [...of].map((it) => LETTERS[it] ?? it);
  const sums = [...new Set(words)].map((word) => `${words.filter((it) => it === word).length} ${word}`);
  return (
    <span class="recent" title={`${counted(words.length, 'recent run')}: ${sums.join(', ')}`}>
      {words.map((it, at) => (
        <Shape key={at} mark={MARKS[it]!} />
      ))}
      <span class="unseen">{sums.join(', ')}</span>
    </span>
  );
}

/** Why there is a run. */
export function CauseOf({ run }: { run: Run }) {
  return (
    <span class="words">
      <Cause of={run.cause} />
    </span>
  );
}

function Cause({ of: cause }: { of: Run['cause'] }) {
  if (cause === 'manual') return <>started manually</>;
  if (cause === 'marked') return <>marked as succeeded</>;
  if ('parent' in cause) return <>after <RunLink id={cause.parent} isWhole /></>;
  if ('repeat' in cause) return <>retry of <RunLink id={cause.repeat} /></>;
  if ('early' in cause) return <>triggered early by clock skew, scheduled for <Clock at={timeOf(cause.early.last)} /></>;
  const { first, last, count: times } = cause.schedule;
  if (times === 1) return <>scheduled for <Clock at={timeOf(last)} /></>;
  return <>{count(times)} scheduled times, <Clock at={timeOf(first)} /> to <Clock at={timeOf(last)} /></>;
}

/** Why a run waits. */
export function Why({ of, queue }: { of: Wait; queue?: QueuePlace | undefined }) {
  return (
    <span class="words">
      {queue && <>{ordinal(queue.place)} of {count(queue.queued)} in the <a href={to(['queue'])}>queue</a> of role {queue.role}; </>}
      {queue?.held && <>room is held for it on <AgentLink of={queue.held} />; </>}
      <Reason of={of} />
    </span>
  );
}

function Reason({ of }: { of: Wait }) {
  if (of.kind === 'attempt') return <>retrying <Until at={timeOf(of.until)} /></>;
  if (of.kind === 'run') return <>blocked by the active run from <RunLink id={of.run} /></>;
  if (of.kind === 'role') return <>{of.reason}</>;
  if (!of.reason) return <>no offers received yet</>;
  return <>{meaning(of.reason)} on {counted(of.offers ?? 1, 'agent')}</>;
}
