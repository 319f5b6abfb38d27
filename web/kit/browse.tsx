//! A list as a page: filter, columns, order and rows, all of it in the URL.

import type { ComponentChildren, RefObject } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { usePlace } from './address';
import type { Known } from './known';
import { useList, type Row } from './list';
import { Notice } from './notice';
import { Counts, fitting, Long, type Column } from './table';

/** A column that can be chosen. */
export interface Choice<R> extends Column<R> {
  /** Fields that it needs; its own name when not given. */
  fields?: string[];
  /** Not shown until somebody asks for it. */
  isExtra?: boolean;
}

export interface BrowseProps<R extends Row> {
  /** What it lists: `Tasks`. */
  title: string;
  /** A path below `/tepui/v1/`, or rows that are all here. */
  list: string | Known<R>;
  columns: Choice<R>[];
  /** Fields that are needed whatever columns are shown. */
  always: string[];
  /** Fields that are asked for, where those of the columns are others: of groups. */
  only?: string[];
  /** Order unless the URL has one. */
  sort: string;
  /** Conditions that are part of the page, not of its filter. */
  within?: string;
  /** What a filter of this list looks like. */
  example: string;
  /** Filters that many want: a word and its conditions. */
  quick?: [string, string][];
  /** For who has no rows at all. */
  nothing: ComponentChildren;
  /** Beside the filter. */
  more?: ComponentChildren;
  parameters?: Record<string, string | undefined>;
  keys?: Record<string, (row: R) => string>;
}

/** Text to filter by; `/` leads there. */
export function Filter({ value, label, example, onChange }: { value: string; label: string; example: string; onChange(value: string): void }) {
  const [text, setText] = useState(value);
  const timer = useRef(0);
  useEffect(() => setText(value), [value]);
  const write = (next: string) => {
    setText(next);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => onChange(next), 250);
  };
  /** On to the rows, with the filter as it is. */
  const leave = (event: KeyboardEvent) => {
    const table = document.querySelector<HTMLElement>('[data-table]');
    if (!['Escape', 'Enter', 'ArrowDown'].includes(event.key) || !table) return;
    event.preventDefault();
    clearTimeout(timer.current);
    if (text !== value) onChange(text);
    table.focus();
  };
  return (
    <input
      class="filter"
      type="search"
      data-key="/"
      aria-label={label}
      placeholder={`Filter: ${example}`}
      spellcheck={false}
      autocomplete="off"
      value={text}
      onInput={(event) => write(event.currentTarget.value)}
      onKeyDown={leave}
    />
  );
}

/** Which columns are shown. */
function Columns<R>({ all, shown, left, onChange }: { all: Choice<R>[]; shown: string[]; left: number; onChange(names: string[]): void }) {
  return (
    <details class="menu">
      <summary title={left > 0 ? 'Some columns are hidden to fit the window' : undefined}>Columns{left > 0 && ` +${left}`}</summary>
      <div>
        {all.map((it) => (
          <label key={it.name}>
            <input
              type="checkbox"
              checked={shown.includes(it.name)}
              onChange={(event) => {
                const names = all.map((other) => other.name);
                const isShown = event.currentTarget.checked;
                onChange(names.filter((name) => (name === it.name ? isShown : shown.includes(name))));
              }}
            />
            {it.title}
          </label>
        ))}
      </div>
    </details>
  );
}

/** Below this width rows are cards, as the style sheet has it. */
const CARDS = matchMedia('(max-width: 700px)');

/** Pixels that a table has; any number where it has no columns. */
function useWidth(box: RefObject<HTMLElement | null>): number {
  const [width, setWidth] = useState(Infinity);
  useLayoutEffect(() => {
    const look = () => setWidth(CARDS.matches ? Infinity : box.current!.clientWidth);
    const observer = new ResizeObserver(look);
    observer.observe(box.current!);
    look();
    return () => observer.disconnect();
  }, []);
  return width;
}

export function Browse<R extends Row>(props: BrowseProps<R>) {
  const { title, columns, within = '', quick = [], nothing } = props;
  const { query, change } = usePlace();
  const where = query.where ?? '';
  const sort = query.sort ?? props.sort;
  const usual = columns.filter((it) => !it.isExtra).map((it) => it.name);
  const names = query.columns?.split(',') ?? usual;
  const wanted = columns.filter((it) => names.includes(it.name));
  const box = useRef<HTMLElement>(null);
  const width = useWidth(box);
  // Who has chosen them gets all, and a table that scrolls.
  const shown = query.columns ? wanted : fitting<R, Choice<R>>(wanted, width);
  const fields = props.only ?? new Set([...props.always, ...wanted.flatMap((it) => it.fields ?? [it.name])]);
  const parameters = {
    ...props.parameters,
    where: [within, where].filter(Boolean).join(' '),
    sort,
    columns: [...fields].join(','),
  };
  // Another question begins at its first row.
  const question = JSON.stringify(parameters);
  const [part, setPart] = useState({ question, begin: 0 });
  const begin = part.question === question ? part.begin : 0;
  const list = useList<R>(props.list, parameters, begin);
  const setWhere = (next: string) => change({ where: next || undefined });
  return (
    <section class="browse" ref={box}>
      <div class="tools">
        <Filter value={where} label={`Filter ${title.toLowerCase()}`} example={props.example} onChange={setWhere} />
        {quick.length > 0 && (
          <span class="quick">
            {quick.map(([word, condition]) => (
              <button key={word} type="button" aria-pressed={where === condition} onClick={() => setWhere(where === condition ? '' : condition)}>
                {word}
              </button>
            ))}
          </span>
        )}
        {props.more}
        <span class="space" />
        <Counts list={list} isFiltered={where !== '' && !within} />
        <Columns all={columns} shown={shown.map((it) => it.name)} left={wanted.length - shown.length} onChange={(next) => change({ columns: next.join(',') === usual.join(',') ? undefined : next.join(',') })} />
      </div>
      <Long
        label={title}
        columns={shown}
        list={list}
        question={question}
        onBegin={(next) => setPart({ question, begin: next })}
        sort={sort}
        onSort={(next) => change({ sort: next === props.sort ? undefined : next })}
        {...(props.keys && { keys: props.keys })}
        empty={
          where ? (
            <Notice title={`No ${title.toLowerCase()} match this filter`}>
              <button type="button" onClick={() => setWhere('')}>
                Clear filter
              </button>
            </Notice>
          ) : (
            nothing
          )
        }
      />
    </section>
  );
}
