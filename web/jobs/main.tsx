//! The jobs UI on the scheduler's own port.

import type { JSX } from 'preact';
import { start } from '../kit/app';
import { useAnswer } from '../kit/ask';
import { server } from '../kit/connection';
import { call } from './links';
import { framework } from './live';
import section from './section';

/** The endpoint table names the leading master. The filter matches no service, which keeps the response small. */
function ConsoleLink(): JSX.Element | null {
  const table = useAnswer<{ masters: { leader: { host: string; port: number } } }>(framework.value && call('tepui/v1/endpoints', { service: '/' }));
  const leader = table.value.value?.masters.leader;
  if (!leader?.host) return null;
  const host = leader.host.includes(':') ? `[${leader.host}]` : leader.host;
  return <a href={`${location.protocol}//${host}:${leader.port}/ui/jobs/`}>Console</a>;
}

server.name = 'scheduler';
section.feed.follow();
start({ name: 'Tepui jobs', help: [], status: <ConsoleLink />, ...section });
