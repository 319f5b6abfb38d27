//! The link to a task's terminal, which the masters serve.

import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { call } from '../kit/address';
import { ask } from '../kit/api';
import { framework } from './live';

/** The URL of the leading master, or `--mesos_leader_ui_url`. */
const master = signal('');
let isAsking = false;

/** All links that appear together share one request. */
async function findMaster(): Promise<void> {
  if (isAsking) return;
  isAsking = true;
  // On failure the page shows its own error, and the links keep their last target.
  const info = await ask<{ marathon_config: { mesos_leader_ui_url?: string | null } }>(call('v2/info')).catch(() => undefined);
  master.value = info?.marathon_config.mesos_leader_ui_url?.replace(/\/+$/, '') ?? master.value;
  isAsking = false;
}

export function TerminalLink({ task }: { task: string }): JSX.Element | null {
  useEffect(() => void findMaster(), []);
  if (!master.value || !framework.value) return null;
  return (
    <a class="button" href={`${master.value}/ui/shell/${encodeURIComponent(framework.value)}/${encodeURIComponent(task)}`} target="_blank" rel="noreferrer">
      Terminal
    </a>
  );
}
