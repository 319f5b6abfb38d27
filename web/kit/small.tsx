//! The small parts that all pages are made of: states, times, bars, lists of facts.

import type { ComponentChildren, JSX } from 'preact';
import { now } from './connection';
import { clock, dateTime, duration, megabytes, count, utc } from './format';

/** How a state is drawn: its colour, and a shape for who does not see colours. */
export type Mark = 'running' | 'changing' | 'failed' | 'ended';

const MARKS: Record<Mark, string[]> = {
  running: ['running', 'active', 'leader', 'voter', 'connected', 'up', 'true', 'healthy', 'detached'],
  changing: [
    ...['staging', 'starting', 'killing', 'unreachable', 'disconnected', 'recovering', 'deactivated'],
    ...['draining', 'drained', 'inactive', 'silent', 'learner', 'warning', 'false'],
  ],
  failed: ['failed', 'lost', 'error', 'gone', 'gone_by_operator', 'dropped', 'down', 'unhealthy', 'host_down', 'disk_pressure', 'engine_down', 'gpu_fault'],
  ended: ['finished', 'killed', 'completed', 'info'],
};

export function markOf(state: string): Mark {
  const found = Object.entries(MARKS).find(([, states]) => states.includes(state));
  return (found?.[0] as Mark | undefined) ?? 'ended';
}

const SHAPES: Record<Mark, JSX.Element> = {
  running: <circle cx="5" cy="5" r="4" fill="currentColor" />,
  changing: (
    <>
      <circle cx="5" cy="5" r="3.5" fill="none" stroke="currentColor" />
      <path d="M5 1.5a3.5 3.5 0 0 1 0 7z" fill="currentColor" />
    </>
  ),
  failed: <path d="M5 .8 9.6 9H.4z" fill="currentColor" />,
  ended: <circle cx="5" cy="5" r="3.3" fill="none" stroke="currentColor" stroke-width="1.4" />,
};

export function Shape({ mark }: { mark: Mark }) {
  return (
    <svg class={`shape ${mark}`} viewBox="0 0 10 10" aria-hidden="true">
      {SHAPES[mark]}
    </svg>
  );
}

/** A state: shape, colour and word. */
export function State({ of, mark = markOf(of) }: { of: string; mark?: Mark }) {
  return (
    <span class={`state ${mark}`}>
      <Shape mark={mark} />
      {of.replaceAll('_', ' ')}
    </span>
  );
}

/** A moment by how long ago it was. */
export function Ago({ at }: { at: number | undefined }) {
  if (!at) return null;
  const time = new Date(at * 1000);
  return (
    <time dateTime={time.toISOString()} title={dateTime(at)}>
      {duration(now.value - at)}
    </time>
  );
}

/** A moment that comes, by how long it takes until then. */
export function Until({ at }: { at: number | undefined }) {
  if (!at) return null;
  const left = at - now.value;
  return (
    <time dateTime={new Date(at * 1000).toISOString()} title={dateTime(at)}>
      {left < 1 ? 'now' : `in ${duration(left)}`}
    </time>
  );
}

/** A moment by the clock. */
export function Clock({ at }: { at: number | undefined }) {
  if (!at) return null;
  return (
    <time dateTime={new Date(at * 1000).toISOString()} title={dateTime(at)}>
      {clock(at)}
    </time>
  );
}

/** A time with its year and zone. */
export function DateTime({ at, zone }: { at: number | undefined; zone?: string | undefined }) {
  if (!at) return null;
  return (
    <time dateTime={new Date(at * 1000).toISOString()} title={zone ? dateTime(at) : utc(at)}>
      {dateTime(at, zone)}
    </time>
  );
}

export interface Share {
  used: number;
  reserved?: number | undefined;
  offered?: number | undefined;
  total: number;
}

/** How much of something is used, offered and reserved. */
export function Bar({ used, reserved = 0, offered = 0, total, kind = 'used' }: Share & { kind?: 'used' | 'actual' }) {
  const part = (amount: number) => `${Math.min(100, total > 0 ? (amount / total) * 100 : 0)}%`;
  // What is reserved and lies idle is seen behind what is used.
  return (
    <span class="bar" aria-hidden="true">
      <i class="reserved" style={{ width: part(Math.max(reserved, used)) }} />
      <i class="offered" style={{ width: part(used + offered) }} />
      <i class={kind} style={{ width: part(used) }} />
    </span>
  );
}

/** The same with its numbers, in a table. */
export function Amount({ share, unit = 'number' }: { share: Share; unit?: 'number' | 'megabytes' }) {
  const write = unit === 'megabytes' ? megabytes : count;
  const more = [
    share.reserved ? `, ${write(share.reserved)} reserved` : '',
    share.offered ? `, ${write(share.offered)} offered` : '',
  ];
  return (
    <span class="amount" title={`${write(share.used)} of ${write(share.total)} allocated${more.join('')}`}>
      <Bar {...share} />
      <span>
        {write(share.used)}
        <span class="muted"> of {write(share.total)}</span>
      </span>
    </span>
  );
}

/** Names and their values. Facts without a value are left out. */
export function Facts({ of }: { of: [string, ComponentChildren][] }) {
  const known = of.filter(([, value]) => value !== undefined && value !== null && value !== '' && value !== false);
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Pairs such as attributes and labels. Those that begin with `tepui.` are notes of its own programs to each other. */
export function Pairs({ of = {} }: { of: Record<string, string> | undefined }) {
  const shown = Object.entries(of).filter(([name]) => !name.startsWith('tepui.'));
  return (
    <span class="pairs">
      {shown.map(([name, value]) => (
        <span key={name}>
          {name}
          {value && (
            <>
              <span class="muted">=</span>
              {value}
            </>
          )}
        </span>
      ))}
    </span>
  );
}

/** Whether a text is in the clipboard now. Pages that came without TLS have an old way there alone. */
export async function copy(text: string): Promise<boolean> {
  if (navigator.clipboard) {
    return navigator.clipboard.writeText(text).then(
      () => true,
      () => false,
    );
  }
  const box = document.createElement('textarea');
  box.value = text;
  const { activeElement } = document;
  (activeElement?.closest('dialog') ?? document.body).append(box);
  box.select();
  const isDone = document.execCommand('copy');
  box.remove();
  if (activeElement instanceof HTMLElement) activeElement.focus();
  return isDone;
}

/** A command that does the same, to be copied. */
export function Command({ text }: { text: string }) {
  return (
    <span class="command">
      <code>{text}</code>
      <button type="button" onClick={() => void copy(text)}>
        Copy
      </button>
    </span>
  );
}
