//! The end of a log file that `/files/read` shows, followed.

import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { ask, Refused } from './api';
import { visible } from './connection';
import { Notice, Problem } from './notice';

interface Part {
  data: string;
  offset: number;
}

/** Bytes at the end that are shown first: what one answer holds. */
const FIRST = 60_000;
/** Characters that are kept. */
const HELD = 1_000_000;

/** `address` gives that of a part of the file; -1 asks for its size. */
export function Tail({ label, address }: { label: string; address: (offset: number, length: number) => string }) {
  const [text, setText] = useState('');
  const [problem, setProblem] = useState<Refused>();
  const frame = useRef<HTMLPreElement>(null);
  const follows = useRef(true);
  useEffect(() => {
    const stop = new AbortController();
    let position = -1;
    let timer = 0;
    const turn = async () => {
      try {
        await visible();
        if (position < 0) position = Math.max(0, (await ask<Part>(address(-1, 0), stop.signal)).offset - FIRST);
        const { data } = await ask<Part>(address(position, FIRST), stop.signal);
        // Positions are bytes, and so must be what is added to them.
        position += new TextEncoder().encode(data).length;
        if (data) setText((before) => (before + data).slice(-HELD));
        setProblem(undefined);
      } catch (reason) {
        if (stop.signal.aborted) return;
        setProblem(reason as Refused);
      }
      timer = window.setTimeout(turn, 2000);
    };
    void turn();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, []);
  useLayoutEffect(() => {
    if (follows.current && frame.current) frame.current.scrollTop = frame.current.scrollHeight;
  }, [text]);
  const scroll = (event: Event) => {
    const { scrollHeight, scrollTop, clientHeight } = event.currentTarget as HTMLElement;
    follows.current = scrollHeight - scrollTop - clientHeight < 24;
  };
  if (problem?.status === 404 && !text) {
    return (
      <Notice title="No log file">
        <p>
          Logs are written to stderr. Set <code>--log_dir</code> to view them here too.
        </p>
      </Notice>
    );
  }
  if (problem && !text) return <Problem of={problem} />;
  return (
    <pre class="log wrap" ref={frame} onScroll={scroll} tabIndex={0} role="log" aria-live="off" aria-label={label}>
      {text}
    </pre>
  );
}
