//! Questions and orders to the server. What it refuses comes back as its own sentence.

import { hear, server, wantsLogin } from './connection';

/** What is wrong with a field, as `/healthChecks(0)/path`. */
export interface Fault {
  path: string;
  errors: string[];
}

/** An answer that is none. */
export class Refused extends Error {
  /** Why the gateway did not forward the request: `unknown`, `unavailable` or `denied`. */
  gateway?: string;

  constructor(
    /** Of HTTP; 0 when nobody answered. */
    readonly status: number,
    message: string,
    /** Where the server says it of single fields. */
    readonly faults: Fault[] = [],
  ) {
    super(message);
  }
}

/** Says that a page asks: pages of others cannot send it, and masters that follow pass the request on. */
const OWN = { 'Tepui-UI': '1' };

/** The reason in a refusal: a sentence as text, or as `{message, details}`. */
function refusal(status: number, text: string): Refused {
  const usual = `The ${server.name} returned HTTP ${status}.`;
  if (!text || text.startsWith('<')) return new Refused(status, usual);
  if (!text.startsWith('{')) return new Refused(status, text);
  try {
    const { message = usual, details } = JSON.parse(text) as { message?: string; details?: string | Fault[] };
    if (!Array.isArray(details)) return new Refused(status, details ? `${message}: ${details}` : message);
    const faults = details.filter((it) => Array.isArray(it.errors));
    const sentences = faults.map((it) => `${it.path}: ${it.errors.join(', ')}`);
    return new Refused(status, sentences.length > 0 ? `${message}. ${sentences.join('; ')}` : message, faults);
  } catch {
    return new Refused(status, text);
  }
}

/** `fetch`, with refusals as errors. */
export async function send(address: string, options: RequestInit = {}): Promise<Response> {
  const headers = { ...OWN, ...options.headers };
  let answer;
  try {
    answer = await fetch(address, { ...options, headers, credentials: 'same-origin' });
  } catch (problem) {
    if (options.signal?.aborted && options.signal.reason?.name !== 'TimeoutError') throw problem;
    throw new Refused(0, `Cannot connect to the ${server.name}.`);
  }
  // A proxy has a page of its own for a server that is gone.
  if (answer.status < 502 || !answer.headers.get('Content-Type')?.startsWith('text/html')) hear();
  const gateway = answer.headers.get('tepui-gateway');
  // Schedulers are also read in the background, where a refusal must not open the login dialog again and again.
  if (answer.status === 401 && (!gateway || (options.method ?? 'GET') !== 'GET')) wantsLogin.value = true;
  if (answer.ok) return answer;
  const problem = refusal(answer.status, (await answer.text()).trim());
  // During an upgrade, the leader may not have all the fields that these pages ask for.
  const url = new URL(address);
  if (problem.message.startsWith('columns: unknown field') && url.searchParams.has('columns')) {
    url.searchParams.delete('columns');
    return send(url.href, options);
  }
  if (gateway && gateway !== 'forwarded') problem.gateway = gateway;
  throw problem;
}

/** Milliseconds after which a question is given up: its answer would be old. */
const PATIENCE = 15_000;

export async function ask<T>(address: string, signal?: AbortSignal): Promise<T> {
  const late = AbortSignal.timeout(PATIENCE);
  const answer = await send(address, { signal: signal ? AbortSignal.any([signal, late]) : late });
  return (await answer.json()) as T;
}

/** An order with a JSON body. */
export async function order(address: string, body: unknown, method = 'POST'): Promise<Response> {
  const headers = { 'Content-Type': 'application/json', Accept: 'application/json' };
  return send(address, { method, headers, body: JSON.stringify(body) });
}
