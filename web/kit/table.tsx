//! Tables: a long one that is live and has any number of rows, and a short one.

import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { count } from './format';
import { HELD, type List, type Row } from './list';
import { Loading, Problem } from './notice';

export interface Column<R> {
  /** As in the URL. */
  name: string;
  title: string;
  /** Fields of the list to sort by, `-` before those that fall first. */
  sort?: string;
  /** Of numbers. */
  isNumber?: boolean;
  /** Takes the room that is left, with the others of this kind. */
  isWide?: boolean;
  /** Pixels, for those that are not wide: columns must not move while rows pass by. 80 when not given. */
  width?: number;
  /** Left out where there is no room for all, the last one first. */
  isSpare?: boolean;
  /** Two lines of text on a phone. */
  isLong?: boolean;
  /** The line of a card on a phone; without one it is not there. */
  line?: 1 | 2 | undefined;
  /** Precedes the value on a card's second line. Without one, a number is followed by its title. */
  caption?: string | undefined;
  show(row: R): ComponentChildren;
}

interface Common<R extends Row> {
  /** What it lists, for who does not see it. */
  label: string;
  columns: Column<R>[];
}

/** A title as it reads within a line: `Memory GB hours` becomes `memory GB hours`. */
const inline = (title: string): string => title.replace(/^[A-Z](?![A-Z])/, (letter) => letter.toLowerCase());

function Cells<R>({ row, columns }: { row: R; columns: Column<R>[] }) {
  return (
    <>
      {columns.map((it) => (
        <td key={it.name} role="cell" class={kind(it)} data-caption={it.caption} data-title={it.isNumber ? inline(it.title) : undefined}>
          {it.show(row)}
        </td>
      ))}
    </>
  );
}

function kind<R>(column: Column<R>): string {
  const line = column.line ? `line${column.line}` : 'off';
  return `${line}${column.isNumber ? ' number' : ''}${column.isWide ? ' wide' : ''}${column.isLong ? ' text' : ''}`;
}

/** Pixels of a column, at least for those that are wide. */
const widthOf = <R,>(column: Column<R>) => column.width ?? (column.isWide ? 160 : 80);

const widthOfAll = <R,>(columns: Column<R>[]) => columns.reduce((sum, it) => sum + widthOf(it), 0);

/** Those of the columns that fit into so many pixels. */
export function fitting<R, C extends Column<R>>(columns: C[], width: number): C[] {
  const left = [...columns];
  while (widthOfAll(left) > width) {
    const at = left.findLastIndex((it) => it.isSpare);
    if (at < 0) break;
    left.splice(at, 1);
  }
  return left;
}

function Widths<R>({ columns }: { columns: Column<R>[] }) {
  return (
    <colgroup>
      {columns.map((it) => (
        <col key={it.name} style={it.isWide ? {} : { width: `${widthOf(it)}px` }} />
      ))}
    </colgroup>
  );
}

/** Some rows, all of which are here. */
export function Short<R extends Row>({ label, columns, rows }: Common<R> & { rows: R[] }) {
  return (
    <table class="table short" role="table" aria-label={label}>
      <Widths columns={columns} />
      <thead role="rowgroup">
        <tr role="row">
          {columns.map((it) => (
            <th key={it.name} role="columnheader" scope="col" class={kind(it)}>
              {it.title}
            </th>
          ))}
        </tr>
      </thead>
      <tbody role="rowgroup">
        {rows.map((row) => (
          <tr key={row.key} role="row">
            <Cells row={row} columns={columns} />
          </tr>
        ))}
      </tbody>
    </table>
  );
}

/** The sort after a press on a column: its own direction first, then the other, then none. */
function turned(column: string, now: string | undefined): string | undefined {
  const other = column.startsWith('-') ? column.slice(1) : `-${column}`;
  if (now === column) return other;
  return now === other ? undefined : column;
}

function direction(column: string | undefined, now: string | undefined): 'ascending' | 'descending' | undefined {
  if (!column || !now || column.replace('-', '') !== now.replace('-', '')) return undefined;
  return now.startsWith('-') ? 'descending' : 'ascending';
}

/** Rows of a list that can be reached without a filter. */
const FARTHEST = 100_000;
const ARROWS = { ascending: ' ↑', descending: ' ↓', none: '' };

export interface LongProps<R extends Row> extends Common<R> {
  list: List<R>;
  /** Changes with what is listed: another list begins at its top. */
  question: string;
  /** Another part of the list is needed. */
  onBegin(begin: number): void;
  sort: string | undefined;
  onSort(sort: string | undefined): void;
  /** Instead of rows, when there are none. */
  empty: ComponentChildren;
  /** Where single letters lead from a row. */
  keys?: Record<string, (row: R) => string>;
}

/** Height of a row, which the style sheet decides. */
function rowHeight(of: Element): number {
  return parseFloat(getComputedStyle(of).getPropertyValue('--row')) || 28;
}

/**
 * Any number of rows. As many as are held are all in the page, where the browser's own search finds them; of more,
 * those that can be seen are drawn.
 */
export function Long<R extends Row>(props: LongProps<R>) {
  const { label, columns, list, question, onBegin, sort, onSort, empty, keys = {} } = props;
  const { route } = useLocation();
  const frame = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ top: 0, height: 800, row: 28 });
  const rows = list.rows.value;
  const begin = list.begin.value;
  // Nobody scrolls further, and servers skip no more.
  const matched = Math.min(Math.max(list.matched.value, rows?.length ?? 0), FARTHEST);
  const isWhole = matched <= HELD && begin === 0;
  const isWindow = useRef(false);
  isWindow.current = !isWhole;

  useLayoutEffect(() => {
    const element = frame.current!;
    const look = () => setView({ top: element.scrollTop, height: element.clientHeight, row: rowHeight(element) });
    const scroll = () => isWindow.current && look();
    const observer = new ResizeObserver(look);
    observer.observe(element);
    element.addEventListener('scroll', scroll, { passive: true });
    return () => {
      observer.disconnect();
      element.removeEventListener('scroll', scroll);
    };
  }, []);

  useEffect(() => {
    let isOver = false;
    const element = frame.current!;
    // A page that appears below a pointer which rests is not read yet.
    const move = (event: PointerEvent) => (isOver = event.pointerType === 'mouse');
    const leave = () => (isOver = false);
    element.addEventListener('pointermove', move);
    element.addEventListener('pointerleave', leave);
    list.isRead = () => {
      const selection = getSelection();
      const isSelected = selection && !selection.isCollapsed && element.contains(selection.anchorNode);
      return isOver || element.scrollTop > 0 || element.contains(document.activeElement) || Boolean(isSelected);
    };
    return () => {
      element.removeEventListener('pointermove', move);
      element.removeEventListener('pointerleave', leave);
    };
  }, [list]);

  const first = isWhole ? 0 : Math.max(0, Math.floor(view.top / view.row) - 8);
  const last = isWhole ? matched : Math.min(matched, Math.ceil((view.top + view.height) / view.row) + 8);
  useEffect(() => {
    const isHeld = first >= begin && last <= begin + list.room;
    if (!isHeld && !list.loading.value) onBegin(Math.max(0, Math.floor(first / 100) * 100 - 100));
  }, [first, last, begin, list.loading.value]);

  useLayoutEffect(() => void (frame.current!.scrollTop = 0), [question]);
  // A list that became shorter: what is shown must exist.
  useEffect(() => {
    if (rows && !isWhole && view.top > matched * view.row) frame.current!.scrollTop = 0;
  }, [matched, view.top]);

  const focus = (at: number) => {
    const element = frame.current!;
    const wanted = Math.max(0, Math.min(matched - 1, at));
    const top = wanted * view.row;
    const head = element.querySelector('thead')?.clientHeight ?? 0;
    if (top < element.scrollTop) element.scrollTop = top;
    const bottom = top + view.row + head;
    if (bottom > element.scrollTop + element.clientHeight) element.scrollTop = bottom - element.clientHeight;
    const link = () => element.querySelector<HTMLElement>(`tr[aria-rowindex="${wanted + 2}"] a`);
    if (link()) link()!.focus();
    // After the rows are drawn that this brings into view.
    else requestAnimationFrame(() => link()?.focus());
  };
  // Keys that come before the rows that they are meant for.
  const early = useRef<{ at: number; opens: boolean } | undefined>(undefined);
  useLayoutEffect(() => {
    const keys = early.current;
    if (list.loading.value || !keys) return;
    early.current = undefined;
    focus(keys.at);
    if (keys.opens) (document.activeElement as HTMLElement | null)?.click();
  }, [list.loading.value]);
  const press = (event: KeyboardEvent) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const row = (event.target as Element).closest('tr[aria-rowindex]');
    const at = row ? Number(row.getAttribute('aria-rowindex')) - 2 : -1;
    const step = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1 }[event.key];
    const target = rows?.[at - begin];
    if (list.loading.value && (step || event.key === 'Enter')) {
      const before = early.current?.at ?? at;
      early.current = { at: Math.max(0, before + (step ?? 0)), opens: event.key === 'Enter' };
    } else if (step && (at >= 0 || step > 0)) focus(at + step);
    else if (keys[event.key] && target) route(keys[event.key]!(target));
    else return;
    event.preventDefault();
    event.stopPropagation();
  };

  const leaving = list.leaving.value;
  const drawn = [];
  for (let at = first; at < last; at += 1) {
    const row = rows?.[at - begin];
    drawn.push(
      <tr key={row?.key ?? `#${at}`} role="row" aria-rowindex={at + 2} class={row && leaving.has(row.key) ? 'leaving' : undefined}>
        {row ? <Cells row={row} columns={columns} /> : <td role="cell" class="line1 blank" colSpan={columns.length} />}
      </tr>,
    );
  }
  const gap = (rowCount: number) => rowCount > 0 && <tr class="gap" aria-hidden="true" style={{ height: `${rowCount * view.row}px` }} />;
  const isEmpty = rows !== undefined && matched === 0;

  return (
    <div class={`long ${columns.some((it) => it.isLong) ? 'tall' : ''}`} ref={frame} onKeyDown={press} data-table tabIndex={isEmpty ? undefined : 0} role="region" aria-label={label}>
      {list.problem.value && !list.loading.value && !(rows && list.problem.value.status === 0) && <Problem of={list.problem.value} />}
      {!rows && !list.problem.value && <Loading />}
      {isEmpty && empty}
      {!isEmpty && (rows || !list.problem.value) && (
        <table
          class={`table ${list.loading.value ? 'old' : ''}`}
          role="table"
          aria-label={label}
          aria-rowcount={matched + 1}
          style={{ minWidth: `${widthOfAll(columns)}px` }}
        >
          <Widths columns={columns} />
          <thead role="rowgroup">
            <tr role="row" aria-rowindex={1}>
              {columns.map((it) => (
                <th key={it.name} role="columnheader" scope="col" class={kind(it)} aria-sort={direction(it.sort, sort)}>
                  {it.sort ? (
                    <button type="button" onClick={() => onSort(turned(it.sort!, sort))}>
                      {it.title}
                      <span aria-hidden="true">{ARROWS[direction(it.sort, sort) ?? 'none']}</span>
                    </button>
                  ) : (
                    it.title
                  )}
                </th>
              ))}
            </tr>
          </thead>
          <tbody role="rowgroup">
            {gap(first)}
            {drawn}
            {gap(matched - last)}
          </tbody>
        </table>
      )}
    </div>
  );
}

/** `17 of 212` where a filter leaves some out, and the rows that wait to be moved. */
export function Counts<R extends Row>({ list, isFiltered }: { list: List<R>; isFiltered: boolean }) {
  const waiting = list.waiting.value;
  return (
    <span class="counts">
      {waiting > 0 && (
        <button type="button" data-key="r" onClick={() => list.apply()}>
          {count(waiting)} {waiting === 1 ? 'change' : 'changes'}, press r
        </button>
      )}
      {list.rows.value && (
        <span class="muted" title={list.every.value > 1.5 ? `Large cluster: updates every ${Math.round(list.every.value)} s` : undefined}>
          {count(list.matched.value)}
          {isFiltered && ` of ${count(list.total.value)}`}
          {list.every.value > 1.5 && `, every ${Math.round(list.every.value)} s`}
        </span>
      )}
    </span>
  );
}
