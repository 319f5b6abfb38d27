//! Links to the masters' pages. On the scheduler's own port they lead to another origin.

import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { to as consolePage } from '../kit/address';
import { ask } from '../kit/api';
import { hostName } from '../kit/hosts';
import { isConsole } from '../kit/mount';
import { who } from '../kit/who';
import { call } from './links';
import { framework } from './live';

/** The URL of the leading master, or `--mesos_leader_ui_url`. */
const master = signal('');
let isAsking = false;

/** All links that appear together share one request. */
async function findMaster(): Promise<void> {
  if (isAsking || isConsole) return;
  isAsking = true;
  // On failure the page shows its own error, and the links keep their last target.
  const info = await ask<{ marathon_config: { mesos_leader_ui_url?: string | null } }>(call('v2/info')).catch(() => undefined);
  master.value = info?.marathon_config.mesos_leader_ui_url?.replace(/\/+$/, '') ?? master.value;
  isAsking = false;
}

/** The URL of a page of the console, once it is known. */
function useConsolePage(path: string[]): string | undefined {
  useEffect(() => void findMaster(), [framework.value, who.value.principal]);
  if (isConsole) return consolePage(path);
  return /^https?:\/\//i.test(master.value) ? `${master.value}/ui/${path.map(encodeURIComponent).join('/')}` : undefined;
}

export function ConsoleLink(): JSX.Element | null {
  const address = useConsolePage(['services', '']);
  return address ? <a href={address}>Console</a> : null;
}

export function TerminalLink({ task }: { task: string }): JSX.Element | null {
  const address = useConsolePage(['shell', framework.value, task]);
  if (!address || !framework.value) return null;
  return (
    <a class="button" href={address} target="_blank" rel="noreferrer">
      Terminal
    </a>
  );
}

/** A link to a task's page in the console, for a task that is no instance of a service. */
export function TaskPageLink({ task, children }: { task: string; children: string }): JSX.Element {
  const address = useConsolePage(['tasks', framework.value, task]);
  return address ? <a href={address}>{children}</a> : <code>{task}</code>;
}

/** A link to the agent's page in the console, and text elsewhere. */
export function AgentLink({ id, host }: { id: string; host?: string | undefined }): JSX.Element {
  return isConsole ? <a href={consolePage(['agents', id])}>{hostName(host) ?? id}</a> : <>{host ?? id}</>;
}

/** A link to the task's page in the console, and text elsewhere. */
export function TaskLink({ id }: { id: string }): JSX.Element {
  const code = <code>{id}</code>;
  return isConsole ? <a href={consolePage(['tasks', framework.value, id])}>{code}</a> : code;
}
