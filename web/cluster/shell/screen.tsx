//! The terminal emulator: its size, colors, keys and clipboard.

import { effect } from '@preact/signals';
import { FitAddon } from '@xterm/addon-fit';
import { Terminal } from '@xterm/xterm';
import '@xterm/xterm/css/xterm.css';
import { askBefore } from '../../kit/dialog';
import { screenReader, theme } from '../../kit/settings';
import type { Size } from './session';

const SCROLLBACK_LINES = 5000;
/**
 * Bytes of output that may wait to be drawn. A browser's WebSocket has no backpressure, so without a limit Ctrl-C would seem
 * to have no effect on a fast writer. The oldest bytes are dropped, as the scrollback would drop them.
 */
const MAX_BACKLOG = 2 << 20;

export class Screen {
  private readonly terminal = new Terminal({ fontSize: 13, scrollback: SCROLLBACK_LINES, minimumContrastRatio: 4.5 });
  private backlog: Uint8Array[] = [];
  private backlogBytes = 0;
  private isDrawing = false;

  /** Fills `element` for as long as the document lives. */
  constructor(element: HTMLElement, onInput: (bytes: Uint8Array<ArrayBuffer>) => void, onResize: (size: Size) => void) {
    const { terminal } = this;
    const fit = new FitAddon();
    const recolor = (): void => {
      const { color, backgroundColor, outlineColor } = getComputedStyle(element);
      terminal.options.theme = { foreground: color, cursor: color, background: backgroundColor, cursorAccent: backgroundColor, selectionBackground: outlineColor };
    };
    terminal.options.fontFamily = getComputedStyle(element).fontFamily;
    terminal.loadAddon(fit);
    terminal.open(element);
    fit.fit();
    new ResizeObserver(() => fit.fit()).observe(element);
    theme.subscribe(recolor);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', recolor);
    effect(() => void (terminal.options.screenReaderMode = screenReader.value === 'on'));
    terminal.onResize(() => onResize(this.size));
    terminal.onData((text) => onInput(new TextEncoder().encode(text)));
    terminal.onBinary((text) => onInput(Uint8Array.from(text, (it) => it.charCodeAt(0))));
    terminal.attachCustomKeyEventHandler(isForShell);
    element.addEventListener('paste', (event) => this.confirmPaste(event), { capture: true });
  }

  get size(): Size {
    return { rows: this.terminal.rows, columns: this.terminal.cols };
  }

  /** Clears the screen and the modes that the previous session left, and takes the focus. */
  reset(): void {
    this.backlog = [];
    this.backlogBytes = 0;
    this.terminal.reset();
    this.terminal.focus();
  }

  write(bytes: Uint8Array): void {
    this.backlog.push(bytes);
    this.backlogBytes += bytes.length;
    while (this.backlogBytes > MAX_BACKLOG && this.backlog.length > 1) this.backlogBytes -= this.backlog.shift()!.length;
    if (!this.isDrawing) this.draw();
  }

  private draw(): void {
    const chunks = this.backlog.splice(0);
    this.backlogBytes = 0;
    this.isDrawing = chunks.length > 0;
    chunks.forEach((it, at) => this.terminal.write(it, at === chunks.length - 1 ? () => this.draw() : undefined));
  }

  private confirmPaste(event: ClipboardEvent): void {
    const text = event.clipboardData?.getData('text/plain') ?? '';
    const lines = text.replace(/\r?\n$/, '').split(/\r\n|\r|\n/).length;
    if (lines < 2) return;
    event.preventDefault();
    event.stopPropagation();
    askBefore({
      title: `Paste ${lines} lines?`,
      verb: 'Paste',
      children: (
        <>
          <p>The shell may run each line as a command.</p>
          <pre class="log pasted" tabIndex={0} role="region" aria-label="Text to paste">
            {text}
          </pre>
        </>
      ),
      act: async () => this.terminal.paste(text),
      done: '',
    });
  }
}

/** Leaves Shift+Tab to the browser, so that the keyboard is not trapped, and makes Ctrl+Shift+C copy. */
function isForShell(event: KeyboardEvent): boolean {
  if (event.shiftKey && event.key === 'Tab') return false;
  if (!(event.ctrlKey && event.shiftKey && event.code === 'KeyC')) return true;
  event.preventDefault();
  // `navigator.clipboard` exists only with HTTPS or on localhost.
  if (event.type === 'keydown') document.execCommand('copy');
  return false;
}
