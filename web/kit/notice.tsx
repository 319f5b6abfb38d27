//! What stands in the place of rows: nothing exists, nothing matches, it was refused, or it is on its way.

import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Refused } from './api';
import { silent, SILENCE, wantsLogin } from './connection';

interface NoticeProps {
  title: string;
  /** It is all that the page has. */
  isPage?: boolean;
  children?: ComponentChildren;
}

export function Notice({ title, isPage, children }: NoticeProps) {
  return (
    <div class="notice">
      {isPage ? (
        <h1>{title}</h1>
      ) : (
        <p>
          <strong>{title}</strong>
        </p>
      )}
      {children}
    </div>
  );
}

/** The server's sentence, and another try. */
export function Problem({ of, again }: { of: Refused; again?: () => void }) {
  // That nobody answers is said once, above every page.
  if (of.status === 0 && !again) return silent.value > SILENCE ? null : <Loading />;
  if (of.status === 401) return wantsLogin.value ? null : <LoggedOut reason={of.gateway && of.message} />;
  const title = of.status === 403 ? 'Not authorized' : of.status === 404 ? 'Not found' : 'Request failed';
  return (
    <div class="notice problem" role="alert">
      <p>
        <strong>{title}</strong>
      </p>
      <p>{of.message}</p>
      {again && (
        <button type="button" onClick={again}>
          Retry
        </button>
      )}
    </div>
  );
}

/** For who has closed the dialog. */
function LoggedOut({ reason }: { reason: string | undefined }) {
  return (
    <Notice title="Authentication required">
      {reason && <p>{reason}</p>}
      <button type="button" onClick={() => (wantsLogin.value = true)}>
        Log in
      </button>
    </Notice>
  );
}

/** Appears after 300 ms: what comes sooner needs no word. */
export function Loading() {
  const [isLate, setLate] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setLate(true), 300);
    return () => clearTimeout(timer);
  }, []);
  return isLate ? (
    <div class="notice muted" role="status">
      Loading…
    </div>
  ) : null;
}
