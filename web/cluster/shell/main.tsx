//! The terminal's page, `shell/FRAMEWORK/TASK`. It is a document of its own, because xterm.js is large and needs inline styles.

import { signal } from '@preact/signals';
import { render, type JSX } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import '../../kit/tokens.css';
import '../../kit/kit.css';
import { root, to } from '../../kit/address';
import { wantsLogin } from '../../kit/connection';
import { Dialogs } from '../../kit/dialog';
import { Login } from '../../kit/login';
import { screenReader } from '../../kit/settings';
import { State } from '../../kit/small';
import { learnWho, who } from '../../kit/who';
import { Screen } from './screen';
import { Session, type End } from './session';
import './shell.css';

const [framework = '', task = ''] = location.pathname.slice(root.length).split('/').slice(1).map(decodeURIComponent);
const state = signal<'connecting' | 'connected' | End>('connecting');
let screen: Screen;
let session: Session | undefined;

async function connect(): Promise<void> {
  state.value = 'connecting';
  await learnWho();
  if (wantsLogin.value) {
    state.value = { text: 'Authentication required', isFailure: true };
    return;
  }
  screen.reset();
  session?.close();
  session = new Session(framework, task, screen.size, {
    started: () => (state.value = 'connected'),
    output: (bytes) => screen.write(bytes),
    ended: (end) => {
      state.value = end;
      // A master may let anyone read, and still require an account for a shell.
      if (end.isRefusal && who.value.accounts && !who.value.principal) wantsLogin.value = true;
    },
  });
}

function Status(): JSX.Element {
  const now = state.value;
  if (typeof now === 'string') return <State of={now} mark={now === 'connected' ? 'running' : 'changing'} />;
  return <strong class={now.isFailure ? 'problem' : undefined}>{now.text}</strong>;
}

function Page(): JSX.Element {
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    screen = new Screen(element.current!, (bytes) => session?.write(bytes), (size) => session?.resize(size));
    void connect();
  }, []);
  return (
    <main class="shell">
      <div class="head">
        <h1>
          <a href={to(['tasks', framework, task])}>{task}</a>
        </h1>
        <span role="status">
          <Status />
        </span>
        {typeof state.value !== 'string' && (
          <button type="button" class="main" onClick={() => void connect()}>
            Reconnect
          </button>
        )}
        <span class="space" />
        <span class="muted">
          <kbd>Shift Tab</kbd> leaves the terminal, <kbd>Ctrl Shift C</kbd> copies
        </span>
        <label class="check">
          <input type="checkbox" checked={screenReader.value === 'on'} onChange={(event) => (screenReader.value = event.currentTarget.checked ? 'on' : 'off')} />
          Screen reader mode
        </label>
      </div>
      <div class="screen" ref={element} />
      {wantsLogin.value && <Login onDone={() => void connect()} />}
      <Dialogs />
    </main>
  );
}

document.title = `${task} · Terminal · Tepui`;
// Ctrl-W deletes a word in a shell, but closes the tab in a browser.
addEventListener('beforeunload', (event) => state.value === 'connected' && event.preventDefault());
render(<Page />, document.body);
