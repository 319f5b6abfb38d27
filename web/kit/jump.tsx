//! Ctrl-K: leads to anything by a part of its name.

import { useEffect, useRef, useState } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { Modal } from './dialog';

/** Something that was found. */
export interface Found {
  about: string;
  key: string;
  id: string;
  name?: string;
  detail: string;
}

/** What an interface finds. */
export interface Jumps {
  /** `Agent, task, framework or role` */
  what: string;
  find(text: string, signal: AbortSignal): Promise<Found[]>;
  /** The page of one. */
  address(found: Found): string;
}

export function Jump({ to: { what, find, address }, onClose }: { to: Jumps; onClose(): void }) {
  const { route } = useLocation();
  const [text, setText] = useState('');
  const [found, setFound] = useState<Found[]>([]);
  const [at, setAt] = useState(0);
  const [isAnswered, setAnswered] = useState(false);
  const chosen = useRef<HTMLLIElement>(null);
  useEffect(() => {
    const stop = new AbortController();
    setAnswered(false);
    const timer = setTimeout(async () => {
      if (!text.trim()) return setFound([]);
      try {
        const results = await find(text, stop.signal);
        if (stop.signal.aborted) return;
        setFound(results);
        setAt(0);
        setAnswered(true);
      } catch {
        // The banner says that nobody answers.
      }
    }, 80);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [text]);
  useEffect(() => chosen.current?.scrollIntoView({ block: 'nearest' }), [at]);
  const open = (it: Found | undefined) => {
    if (!it) return;
    onClose();
    route(address(it));
  };
  const press = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) setAt((now) => Math.max(0, Math.min(found.length - 1, now + step)));
    else if (event.key === 'Enter') open(found[at]);
    else return;
    event.preventDefault();
  };
  return (
    <Modal title="Search" onClose={onClose}>
      <input
        class="jump"
        role="combobox"
        aria-label={what}
        aria-expanded={found.length > 0}
        aria-controls="found"
        aria-activedescendant={found.length > 0 ? `found-${at}` : undefined}
        placeholder={what}
        autofocus
        spellcheck={false}
        autocomplete="off"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
        onKeyDown={press}
      />
      <ul id="found" role="listbox" aria-label="Search results" class="found">
        {found.map((it, index) => (
          <li
            key={it.about + it.key}
            id={`found-${index}`}
            ref={index === at ? chosen : undefined}
            role="option"
            aria-selected={index === at}
            onClick={() => open(it)}
          >
            <span class="muted">{it.about.replace(/s$/, '')}</span>
            <span>{it.name || it.id} {it.name && it.name !== it.id && <code class="muted">{it.id}</code>}</span>
            <span class="muted">{it.detail}</span>
          </li>
        ))}
      </ul>
      {isAnswered && found.length === 0 && <p class="muted" role="status">No results</p>}
    </Modal>
  );
}
