//! Who leads, and where a page goes when the master that it came from does not answer any more.

import { effect, signal } from '@preact/signals';
import { call, root } from '../kit/address';
import { ask } from '../kit/api';
import { isPast, silent } from '../kit/connection';

export interface Master {
  address: string;
  role: string;
  votes: boolean;
  connected: boolean;
  version: string;
  entries_behind?: number | null;
  encryption_key?: string;
}

export interface Masters {
  cluster_id: string;
  term: number;
  applied: number;
  masters: Master[];
}

/** As the last answer had them. */
export const masters = signal<Master[]>([]);

/** Milliseconds between two questions. */
const PAUSE = 3000;
/** Seconds of silence after which another master is tried: an election takes less than one. */
const PATIENCE = 10;

const isLoopback = (host: string) => host === 'localhost' || host.startsWith('127.') || host === '[::1]';

/** Whether the page came from this master itself, and not through a proxy that will find another one. */
function isHere(address: string): boolean {
  if (address === location.host) return true;
  const [own, other] = [new URL(location.origin), new URL(`${location.protocol}//${address}`)];
  return own.port === other.port && isLoopback(own.hostname) && isLoopback(other.hostname);
}

/** Other masters that answered when this one was heard last, the likeliest leader first. */
function others(): Master[] {
  const all = masters.value;
  if (!all.some((it) => isHere(it.address))) return [];
  return all.filter((it) => it.connected && it.address && !isHere(it.address));
}

/** Learns who leads, again and again, and leaves a master that has died. */
export function followMasters(): void {
  const turn = async () => {
    try {
      if (!document.hidden) {
        masters.value = (await ask<Masters>(call('tepui/v1/masters'))).masters;
        isPast.value = !masters.value.some((it) => it.role === 'leader');
      }
    } catch {
      // The banner says since when nobody answers.
    }
    setTimeout(turn, PAUSE);
  };
  void turn();
  effect(() => {
    // Without a network nobody answers elsewhere either.
    if (silent.value < PATIENCE || !navigator.onLine) return;
    const [next] = others();
    // Same page, same filter: all of it is in the URL.
    const path = location.pathname.slice(root.length);
    if (next) location.replace(`${location.protocol}//${next.address}/ui/${path}${location.search}`);
  });
}
