//! What a deployment waits for before it replaces instances: a preDeploy command, canaries, or room for a resize.

import type { JSX } from 'preact';
import { Act } from '../kit/dialog';
import { count, counted } from '../kit/format';
import { Facts, State } from '../kit/small';
import { promote, undo } from './actions';
import type { Canary, Release } from './live';
import { TaskPageLink } from './master';

const TITLES: Record<string, string> = { preDeploy: 'preDeploy', canary: 'Canary', resize: 'Waiting for room to resize' };

function errorsOf(errors: number, requests: number): string {
  const share = requests > 0 ? ` (${count((errors / requests) * 100)}%)` : '';
  return `${counted(requests, 'request')}, ${count(errors)} failed${share}`;
}

function CanaryFacts({ of }: { of: Canary }): JSX.Element {
  return (
    <Facts
      of={[
        ['Canaries', errorsOf(of.errors, of.requests)],
        ['Old version', errorsOf(of.stableErrors, of.stableRequests)],
        ['Promotion', of.automatic ? 'automatic' : 'manual'],
      ]}
    />
  );
}

/** The scheduler's text marks commands with backticks. */
export function Sentence({ text }: { text: string }): JSX.Element {
  const parts = `${text.charAt(0).toUpperCase()}${text.slice(1)}.`.split('`');
  return <>{parts.map((it, index) => (index % 2 === 1 ? <code key={index}>{it}</code> : it))}</>;
}

export function ReleaseStatus({ service, of }: { service: string; of: Release }): JSX.Element {
  const { canary } = of;
  const outcome = canary && <p>The canaries will be stopped. The old instances keep running.</p>;
  return (
    <div class="callout changing block" role="group" aria-label="Release">
      <div class="head">
        <State of={TITLES[of.phase] ?? of.phase} mark="changing" />
        <span class="space" />
        {canary && (
          <Act needs="change" question={() => promote(service, canary)}>
            Promote
          </Act>
        )}
        <Act needs="change" question={() => undo(of.deployment, service, outcome)}>
          Roll back
        </Act>
      </div>
      <p>
        <Sentence text={of.text} /> {of.task && <TaskPageLink task={of.task}>View task</TaskPageLink>}
      </p>
      {canary && <CanaryFacts of={canary} />}
    </div>
  );
}
