//! Fields of a form that edits JSON: each knows its place in the definition, and touches nothing else.

import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Fault } from './api';
import { read, write, type Definition, type Json, type Place } from './definition';

/** A definition that is being edited. */
export interface Draft {
  value: Definition;
  put(value: Definition): void;
  /** What the scheduler has said of single fields. */
  faults: Fault[];
}

/** A change of one place, or of several at once. */
export function put(draft: Draft, ...changes: [Place, Json | undefined][]): void {
  draft.put(changes.reduce<Json>((all, [at, value]) => write(all, at, value), draft.value) as Definition);
}

/** Marathon writes `/healthChecks(0)/path`. */
const pathOf = (at: Place) => at.map((it) => (typeof it === 'number' ? `(${it})` : `/${it}`)).join('');

function faultsAt(draft: Draft, at: Place): string[] {
  const path = pathOf(at);
  return draft.faults.filter((it) => it.path === path || it.path.replace(/\/\((\d+)\)/g, '($1)') === path).flatMap((it) => it.errors);
}

export interface Common {
  draft: Draft;
  at: Place;
  label: string;
  hint?: string;
}

/** What is beside every input: whether it is wrong, and what tells more of it. */
export interface Marks {
  id: string;
  name: string;
  'aria-invalid': boolean;
  'aria-describedby': string | undefined;
}

/** A label, what is written into, and what is wrong with it. The label is the name alone, without what is in the input. */
export function Labelled({ draft, at, label, hint, children }: Common & { children: (marks: Marks) => ComponentChildren }) {
  const faults = faultsAt(draft, at);
  const name = at.join('.');
  const more = hint || faults.length > 0 ? `about-${name}` : undefined;
  return (
    <div class="field">
      <label htmlFor={name}>{label}</label>
      {children({ id: name, name, 'aria-invalid': faults.length > 0, 'aria-describedby': more })}
      {more && (
        <span id={more}>
          {faults.length > 0 && <span class="problem">{faults.join(', ')} </span>}
          {hint && <span class="hint">{hint}</span>}
        </span>
      )}
    </div>
  );
}

/** Fields that belong together. */
export function Part({ title, hint, children }: { title: string; hint?: string; children: ComponentChildren }) {
  return (
    <fieldset>
      <legend>{title}</legend>
      {hint && <p class="hint">{hint}</p>}
      {children}
    </fieldset>
  );
}

/** For names and commands. */
export const plainText = { spellcheck: false, autocomplete: 'off' } as const;

const MAX_ROWS = 8;

const rowsFor = (text: string): number => Math.min(MAX_ROWS, text.split('\n').length);

/** The field is left out while it is empty, unless `isKept`. Set `lines` if it may hold line breaks: an `<input>` drops them. */
export function Text({ lines, isKept, ...it }: Common & { lines?: number; isKept?: boolean }) {
  const value = read(it.draft.value, it.at);
  const common = { ...plainText, value: typeof value === 'string' ? value : '' };
  const take = (text: string) => put(it.draft, [it.at, text || isKept ? text : undefined]);
  return (
    <Labelled {...it}>
      {(marks) =>
        lines ? (
          <textarea {...common} {...marks} rows={Math.max(lines, rowsFor(common.value))} onInput={(event) => take(event.currentTarget.value)} />
        ) : (
          <input {...common} {...marks} onInput={(event) => take(event.currentTarget.value)} />
        )
      }
    </Labelled>
  );
}

/** A number, which is not there while nothing is written. */
export function Amount({ whole, signed, ...it }: Common & { whole?: boolean; signed?: boolean }) {
  const value = read(it.draft.value, it.at);
  const [text, setText] = useState(String(value ?? ''));
  // What is being written, such as `0.`, stays as it is.
  useEffect(() => {
    if (Number(text) !== value) setText(String(value ?? ''));
  }, [value]);
  const take = (now: string) => {
    setText(now);
    put(it.draft, [it.at, now === '' ? undefined : Number(now)]);
  };
  return (
    <Labelled {...it}>
      {(marks) => (
        <input type="number" {...marks} min={signed ? undefined : 0} step={whole ? 1 : 'any'} value={text} onInput={(event) => take(event.currentTarget.value)} />
      )}
    </Labelled>
  );
}

/** Something that is so or is not; without a word about it, it is not. */
export function Check({ draft, at, label }: Common) {
  return (
    <label class="check">
      <input type="checkbox" name={at.join('.')} checked={read(draft.value, at) === true} onChange={(event) => put(draft, [at, event.currentTarget.checked])} />
      {label}
    </label>
  );
}

/** An absent field shows `fallback`, or else the first choice. */
export function Choice({ of, fallback = of[0]![0], onChange, ...it }: Common & { of: [string, string][]; fallback?: string; onChange?: (value: string) => void }) {
  const value = String(read(it.draft.value, it.at) ?? fallback);
  const take = onChange ?? ((now: string) => put(it.draft, [it.at, now]));
  const known = of.some(([name]) => name === value) ? of : [...of, [value, value] as [string, string]];
  return (
    <Labelled {...it}>
      {(marks) => (
        <select {...marks} value={value} onChange={(event) => take(event.currentTarget.value)}>
          {known.map(([name, words]) => (
            <option key={name} value={name}>
              {words}
            </option>
          ))}
        </select>
      )}
    </Labelled>
  );
}

interface PairsProps {
  draft: Draft;
  at: Place;
  /** `variable`, `label` */
  what: string;
}

/** Names and their values. Values that are no texts are shown, and left to who edits JSON. */
export function NamedValues({ draft, at, what }: PairsProps) {
  const known = read(draft.value, at) as { [name: string]: Json } | undefined;
  const [rows, setRows] = useState(() => Object.entries(known ?? {}));
  const take = (next: [string, Json][]) => {
    setRows(next);
    const named = next.filter(([name]) => name !== '');
    put(draft, [at, named.length > 0 || known ? Object.fromEntries(named) : undefined]);
  };
  const replace = (index: number, row: [string, Json]) => take(rows.map((it, other) => (other === index ? row : it)));
  const title = what[0]!.toUpperCase() + what.slice(1);
  return (
    <div class="entries">
      {rows.map(([name, value], index) => (
        <div key={index} class="entry" role="group" aria-label={`${title} ${index + 1}`}>
          <input
            {...plainText}
            aria-label={`${title} name`}
            placeholder="Name"
            aria-invalid={rows.some(([it], other) => it === name && name !== '' && other < index)}
            value={name}
            onInput={(event) => replace(index, [event.currentTarget.value, value])}
          />
          <textarea
            {...plainText}
            rows={typeof value === 'string' ? rowsFor(value) : 1}
            aria-label={`${title} value`}
            placeholder="Value"
            disabled={typeof value !== 'string'}
            value={typeof value === 'string' ? value : JSON.stringify(value)}
            onInput={(event) => replace(index, [name, event.currentTarget.value])}
          />
          <Remove what={`${what} ${name}`} onClick={() => take(rows.filter((_, other) => other !== index))} />
        </div>
      ))}
      <button type="button" onClick={() => take([...rows, ['', '']])}>
        Add {what}
      </button>
    </div>
  );
}

export function Remove({ what, onClick }: { what: string; onClick(): void }) {
  return (
    <button type="button" class="remove" aria-label={`Remove ${what.trim()}`} title={`Remove ${what.trim()}`} onClick={onClick}>
      ✕
    </button>
  );
}

interface EntriesProps {
  draft: Draft;
  at: Place;
  what: string;
  /** A new one. */
  fresh: () => Json;
  show: (at: Place, value: Json) => ComponentChildren;
}

/** A list of things that have fields of their own. */
export function Entries({ draft, at, what, fresh, show }: EntriesProps) {
  const list = read(draft.value, at);
  const all = Array.isArray(list) ? list : [];
  return (
    <div class="entries">
      {all.map((it, index) => (
        <div key={index} class="entry" role="group" aria-label={`${what[0]!.toUpperCase()}${what.slice(1)} ${index + 1}`}>
          {show([...at, index], it)}
          <Remove what={`${what} ${index + 1}`} onClick={() => put(draft, [[...at, index], undefined])} />
        </div>
      ))}
      <button type="button" onClick={() => put(draft, [[...at, all.length], fresh()])}>
        Add {what}
      </button>
    </div>
  );
}
