//! A shell in a task, over the master's WebSocket `/tepui/v1/exec`.

import { call } from '../../kit/address';

/** The largest message of standard input that the master takes, in bytes. */
const MAX_INPUT = 64 * 1024;
const SHELL = ['sh', '-c', 'if command -v bash >/dev/null; then exec bash; else exec sh; fi'];

const REASONS: Record<string, string> = {
  invalid: 'Invalid request',
  not_found: 'Task not found',
  not_running: 'The task is not running',
  forbidden: 'Not authorized',
  agent_lost: 'Lost the connection to the agent',
  unsupported: 'Not supported',
};

export interface Size {
  rows: number;
  columns: number;
}

/** Why a session ended. */
export interface End {
  text: string;
  isFailure: boolean;
  /** The master may have refused it for lack of credentials. */
  isRefusal?: boolean;
}

export interface Listener {
  started(): void;
  output(bytes: Uint8Array): void;
  /** Called once, unless the session is closed first. */
  ended(end: End): void;
}

type Control = { type: 'started' } | { type: 'exit'; code: number } | { type: 'error'; reason: string; message: string };

export class Session {
  private readonly socket = new WebSocket(call('tepui/v1/exec').replace(/^http/, 'ws'));
  private readonly listening = new AbortController();

  constructor(
    framework: string,
    task: string,
    private size: Size,
    private readonly listener: Listener,
  ) {
    const { socket, listening } = this;
    const options = { signal: listening.signal };
    let hasOpened = false;
    const open = (): void => {
      hasOpened = true;
      // The whole path of a sandbox would make bash's prompt longer than a line.
      const env = { TERM: 'xterm-256color', PROMPT_DIRTRIM: '1' };
      this.send(JSON.stringify({ framework_id: framework, task_id: task, command: SHELL, stdin: true, tty: this.size, env }));
    };
    // A browser does not reveal the status of a refused handshake.
    const lose = (): void => this.end({ text: hasOpened ? 'Lost the connection to the master' : 'Cannot connect to the master', isFailure: true, isRefusal: !hasOpened });
    socket.binaryType = 'arraybuffer';
    socket.addEventListener('open', open, options);
    socket.addEventListener('message', (event: MessageEvent<string | ArrayBuffer>) => this.receive(event.data), options);
    socket.addEventListener('close', lose, options);
  }

  write(bytes: Uint8Array<ArrayBuffer>): void {
    for (let at = 0; at < bytes.length; at += MAX_INPUT) this.send(bytes.subarray(at, at + MAX_INPUT));
  }

  resize(size: Size): void {
    this.size = size;
    this.send(JSON.stringify({ type: 'resize', ...size }));
  }

  /** Disconnects, which kills the shell and everything that it started. */
  close(): void {
    this.listening.abort();
    this.socket.close();
  }

  private send(message: string | Uint8Array<ArrayBuffer>): void {
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(message);
  }

  private receive(data: string | ArrayBuffer): void {
    if (typeof data !== 'string') {
      // The first byte names the stream, and a terminal shows both.
      this.listener.output(new Uint8Array(data, 1));
      return;
    }
    const message = JSON.parse(data) as Control;
    if (message.type === 'started') this.listener.started();
    if (message.type === 'exit') this.end({ text: `The shell exited with status ${message.code}`, isFailure: message.code !== 0 });
    if (message.type === 'error') {
      const text = `${REASONS[message.reason] ?? 'The session failed'}: ${message.message}`;
      this.end({ text, isFailure: true, isRefusal: message.reason === 'forbidden' });
    }
  }

  private end(end: End): void {
    this.close();
    this.listener.ended(end);
  }
}
