//! What a reader has chosen for this browser. Nothing secret is kept here.

import { effect, signal, type Signal } from '@preact/signals';

function kept(name: string, usual: string): Signal<string> {
  const value = signal(usual);
  try {
    value.value = localStorage.getItem(name) ?? usual;
    effect(() => localStorage.setItem(name, value.value));
  } catch {
    // A browser that keeps nothing: the choice holds until the page is left.
  }
  return value;
}

/** `system`, `light` or `dark`. */
export const theme = kept('theme', 'system');
/** `on`, or `off` for who dictates and would press letters by speaking. */
export const letters = kept('letters', 'on');
/** Which streams of a task are shown: `together`, `apart`, `stdout` or `stderr`. */
export const streams = kept('streams', 'together');
/** `on` when long lines of output are wrapped. */
export const wrap = kept('wrap', 'on');
/** `on` when the terminal exposes its text to screen readers, which slows it down. */
export const screenReader = kept('screenReader', 'off');

effect(() => {
  const root = document.documentElement;
  if (theme.value === 'system') delete root.dataset.theme;
  else root.dataset.theme = theme.value;
});
