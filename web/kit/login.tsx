//! The account that a cluster asks for. Its secret goes to the server once, and is kept nowhere.

import { useEffect, useState } from 'preact/hooks';
import { wantsLogin } from './connection';
import { Modal } from './dialog';
import { isConsole } from './mount';
import { signInProblem, startSignIn } from './sso';
import { logIn, who } from './who';

export function Login({ onDone }: { onDone(): void }) {
  const [name, setName] = useState('');
  const [secret, setSecret] = useState('');
  const [problem, setProblem] = useState(signInProblem.peek());
  useEffect(() => void (signInProblem.value = ''), []);
  const [isBusy, setBusy] = useState(false);
  const send = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    setProblem('');
    try {
      await logIn(name, secret);
      onDone();
    } catch (reason) {
      setProblem(reason instanceof Error ? reason.message : String(reason));
      setBusy(false);
    }
  };
  const leave = () => startSignIn().catch((reason: Error) => setProblem(reason.message));
  return (
    <Modal title="Log in" onClose={() => (wantsLogin.value = false)}>
      {isConsole && who.value.sso && (
        <p>
          <button type="button" class="main" onClick={() => void leave()}>
            Use single sign-on
          </button>
        </p>
      )}
      <form onSubmit={send}>
        <label class="field">
          <span>Username</span>
          <input name="username" autocomplete="username" autofocus value={name} onInput={(event) => setName(event.currentTarget.value)} />
        </label>
        <label class="field">
          <span>Password</span>
          <input
            name="password"
            type="password"
            autocomplete="current-password"
            value={secret}
            onInput={(event) => setSecret(event.currentTarget.value)}
          />
        </label>
        {problem && (
          <p class="problem" role="alert">
            {problem}
          </p>
        )}
        <div class="buttons">
          <button type="submit" class="main" disabled={isBusy}>
            {isBusy ? 'Logging in…' : 'Log in'}
          </button>
        </div>
      </form>
    </Modal>
  );
}
