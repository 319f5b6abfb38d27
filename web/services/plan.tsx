//! Steps of a deployment in words, and what a change would do before it is made.

import type { ComponentChildren } from 'preact';
import { type Parameters } from '../kit/address';
import { send } from '../kit/api';
import { count } from '../kit/format';
import { call } from './links';
import { AppLink } from './small';

export interface Action {
  action: string;
  app?: string;
  pod?: string;
}

/** The app or pod of an action. */
export const targetOf = (it: Action): string => it.pod ?? it.app ?? '';

export interface Step {
  actions: Action[];
}

const WORDS: Record<string, string> = {
  StartApplication: 'Create',
  ScaleApplication: 'Scale',
  RestartApplication: 'Restart',
  StopApplication: 'Stop',
};

export const wordsOf = (it: Action) => WORDS[it.action.replace(/Pod$/, 'Application')] ?? it.action;

/** Actions of a step that are listed; of more, their number is said. */
export const LISTED = 20;

export function Actions({ of, more }: { of: Action[]; more?: (it: Action) => ComponentChildren }) {
  return (
    <ul>
      {of.slice(0, LISTED).map((it) => (
        <li key={targetOf(it)}>
          {wordsOf(it)} <AppLink id={targetOf(it)} />
          {more?.(it)}
        </li>
      ))}
      {of.length > LISTED && <li class="muted">and {count(of.length - LISTED)} more</li>}
    </ul>
  );
}

/** What a change would do; the step that only defines an app ends at once. */
export function Plan({ steps }: { steps: Step[] }) {
  if (steps.length === 0) return <p>No instances would be started or stopped.</p>;
  return (
    <ol class="plan">
      {steps.map((it, at) => (
        <li key={at}>
          <Actions of={it.actions} />
        </li>
      ))}
    </ol>
  );
}

/**
 * Asks for a change; the answer of a dry run has `steps`. Bodies are JSON. `relaxed` lifts Marathon's restrictions on
 * services with persistent volumes.
 */
export async function change<T = unknown>(method: string, path: string, query: Parameters = {}, body?: unknown): Promise<T> {
  const headers = { Accept: 'application/json', ...(body !== undefined && { 'Content-Type': 'application/json' }) };
  const answer = await send(call(path, { ...query, relaxed: true }), { method, headers, ...(body !== undefined && { body: JSON.stringify(body) }) });
  const text = await answer.text();
  return (text ? JSON.parse(text) : undefined) as T;
}
