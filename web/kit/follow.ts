//! One stream that tells all pages of an interface what there is, and answers that are asked for again when it says that
//! they have changed.

import { effect, signal, type Signal } from '@preact/signals';
import { useEffect, useMemo } from 'preact/hooks';
import { ask, Refused } from './api';
import type { Answer } from './ask';
import { isPast, setClock } from './connection';
import { isConsole } from './mount';
import { listen } from './stream';
import { who } from './who';

/** The source of a section's data. */
export interface Feed {
  /** Streams it, and reconnects after a login, until the returned function is called. */
  follow(): () => void;
  /** Fetches it once. Browsers allow six connections to a host, so only the section's own pages hold a stream. */
  refresh(): Promise<void>;
}

/** `take` gets the full state first, and then changes. */
export function createFeed<P extends { at: number; past?: boolean }>(
  address: () => string,
  take: (page: P, isAll: boolean) => void,
  problem: Signal<Refused | undefined>,
): Feed {
  let streams = 0;
  const follow = () => {
    let account: string | null | undefined;
    let end: (() => void) | undefined;
    const dispose = effect(() => {
      const { principal = null } = who.value;
      if (end && principal === account) return;
      account = principal;
      end?.();
      end = listen(address(), {
        told: (event, data) => {
          if (event === 'beat') return setClock((data as P).at);
          // In the console, this state is the masters'.
          if (!isConsole) isPast.value = (data as P).past ?? false;
          take(data as P, event === 'page');
        },
        failed: (reason, isFinal) => {
          problem.value = reason;
          // Until somebody logs in, be it as who he was.
          if (isFinal) end = undefined;
        },
      });
    });
    streams += 1;
    return () => {
      streams -= 1;
      dispose();
      end?.();
    };
  };
  const refresh = async () => {
    if (streams > 0) return;
    const page = await ask<P>(address());
    // A stream that has started meanwhile has newer data.
    if (streams === 0) take(page, true);
  };
  return { follow, refresh };
}

/** How many times as long as an answer took the next question waits, and milliseconds that it waits at most. */
const REST = 3;
const LONGEST = 10_000;

/** An answer that is asked for again whenever there are news that `concern` it. */
export function useFollowed<T, N>(address: string | undefined, news: Signal<N>, concern: (news: N) => boolean): Answer<T> {
  const state = useMemo(() => {
    const found = { value: signal<T | undefined>(undefined), problem: signal<Refused | undefined>(undefined) };
    return { ...found, again: () => {} };
  }, [address]);
  useEffect(() => {
    if (!address) return undefined;
    const stop = new AbortController();
    let isAsking = false;
    let isOld = false;
    const look = async () => {
      isOld = true;
      if (isAsking) return;
      isAsking = true;
      while (isOld && !stop.signal.aborted) {
        isOld = false;
        const began = performance.now();
        try {
          state.value.value = await ask<T>(address, stop.signal);
          state.problem.value = undefined;
        } catch (reason) {
          if (!stop.signal.aborted) state.problem.value = reason instanceof Refused ? reason : new Refused(0, String(reason));
        }
        // Long answers, as of an app with thousands of instances, are asked for less often.
        const pause = Math.min(LONGEST, REST * (performance.now() - began));
        await new Promise((resolve) => setTimeout(resolve, pause));
      }
      isAsking = false;
    };
    state.again = () => void look();
    void look();
    let isFirst = true;
    const end = news.subscribe((it) => {
      if (!isFirst && concern(it)) void look();
      isFirst = false;
    });
    return () => {
      stop.abort();
      end();
    };
  }, [address]);
  return state;
}
