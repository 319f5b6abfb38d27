//! Single sign-on: leaves for the provider's page, and finishes when the provider redirects to the console.

import { signal } from '@preact/signals';
import { call, root } from './address';
import { order } from './api';
import { wantsLogin } from './connection';

/** What this tab keeps while the provider's page is shown. */
interface Attempt {
  state: string;
  verifier: string;
  /** The page to return to. */
  from: string;
}

const STORAGE_KEY = 'tepui-sign-in';
const redirect_uri = location.origin + root;

/** Why the last sign-in failed. */
export const signInProblem = signal('');

export async function startSignIn(): Promise<void> {
  const response = await order(call('tepui/v1/sso/start'), { redirect_uri });
  const { url, state, verifier } = (await response.json()) as { url: string; state: string; verifier: string };
  const attempt: Attempt = { state, verifier, from: location.href };
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify(attempt));
  location.assign(url);
}

/** Finishes a sign-in that this tab has started. Returns whether another page is being loaded. */
export async function finishSignIn(): Promise<boolean> {
  const query = new URLSearchParams(location.search);
  if (location.pathname !== root || !query.has('state')) return false;
  const attempt = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? 'null') as Attempt | null;
  sessionStorage.removeItem(STORAGE_KEY);
  history.replaceState(null, '', root);
  if (attempt?.state !== query.get('state')) return false;
  try {
    const code = query.get('code');
    if (!code) throw new Error(`The provider refused the sign-in: ${query.get('error_description') ?? query.get('error')}`);
    await order(call('tepui/v1/sso/finish'), { redirect_uri, code, verifier: attempt.verifier });
  } catch (reason) {
    signInProblem.value = reason instanceof Error ? reason.message : String(reason);
    wantsLogin.value = true;
    return false;
  }
  // Unlike a navigation, this also loads an address that differs only in its fragment.
  history.replaceState(null, '', attempt.from);
  location.reload();
  return true;
}
