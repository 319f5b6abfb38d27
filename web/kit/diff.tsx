//! What is different between two definitions, line by line.

import { written, type Json } from './definition';

type Line = { sign: ' ' | '+' | '-'; text: string };

/** Lines before and after a difference. */
const CONTEXT = 2;

/** The shortest way from one list of lines to another, by the longest lines that both have in order. */
export function difference(before: string[], after: string[]): Line[] {
  let first = 0;
  while (first < before.length && before[first] === after[first]) first += 1;
  let last = 0;
  const room = Math.min(before.length, after.length) - first;
  while (last < room && before[before.length - 1 - last] === after[after.length - 1 - last]) last += 1;
  const [old, now] = [before.slice(first, before.length - last), after.slice(first, after.length - last)];
  // Of what begins at each pair of lines.
  const common = Array.from({ length: old.length + 1 }, () => new Uint32Array(now.length + 1));
  for (let i = old.length - 1; i >= 0; i -= 1) {
    for (let j = now.length - 1; j >= 0; j -= 1) {
      common[i]![j] = old[i] === now[j] ? common[i + 1]![j + 1]! + 1 : Math.max(common[i + 1]![j]!, common[i]![j + 1]!);
    }
  }
  const same = (text: string): Line => ({ sign: ' ', text });
  const lines = before.slice(0, first).map(same);
  let [i, j] = [0, 0];
  while (i < old.length || j < now.length) {
    if (i < old.length && j < now.length && old[i] === now[j]) {
      lines.push(same(old[i]!));
      i += 1;
      j += 1;
    } else if (j >= now.length || (i < old.length && common[i + 1]![j]! >= common[i]![j + 1]!)) {
      lines.push({ sign: '-', text: old[i]! });
      i += 1;
    } else {
      lines.push({ sign: '+', text: now[j]! });
      j += 1;
    }
  }
  return [...lines, ...before.slice(before.length - last).map(same)];
}

/** Names of the fields that differ. */
export function changed(before: { [name: string]: Json }, after: { [name: string]: Json }): string[] {
  const names = new Set([...Object.keys(before), ...Object.keys(after)]);
  return [...names].filter((it) => JSON.stringify(before[it]) !== JSON.stringify(after[it]));
}

const WORDS = { ' ': undefined, '-': 'removed', '+': 'added' };

export function Diff({ before, after }: { before: Json; after: Json }) {
  const lines = difference(written(before).split('\n'), written(after).split('\n'));
  const isNear = (at: number) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some((it) => it.sign !== ' ');
  const shown = lines.map((it, at) => ({ ...it, at })).filter((it) => isNear(it.at));
  if (shown.length === 0) return <p>No changes.</p>;
  return (
    <div class="log diff" role="region" aria-label="Diff" tabIndex={0}>
      {shown.map((it, index) => (
        <div key={it.at} class={`${it.sign === '+' ? 'added' : it.sign === '-' ? 'removed' : ''}${index > 0 && shown[index - 1]!.at < it.at - 1 ? ' apart' : ''}`}>
          <span aria-hidden="true">{it.sign} </span>
          {WORDS[it.sign] && <span class="unseen">{WORDS[it.sign]}: </span>}
          {it.text}
        </div>
      ))}
    </div>
  );
}
