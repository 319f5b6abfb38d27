//! The interface of a cluster: which page shows what.

import { to } from '../kit/address';
import { start } from '../kit/app';
import { page } from '../kit/load';
import type { Tab } from '../kit/shell';
import { State } from '../kit/small';
import { translated } from './legacy';
import { jumps } from './links';
import { followMasters, masters } from './masters';
import Overview from './pages/overview';

const TABS: Tab[] = [
  { title: 'Overview', path: '', key: 'o' },
  { title: 'Agents', path: 'agents', key: 'a' },
  { title: 'Tasks', path: 'tasks', key: 't' },
  { title: 'Frameworks', path: 'frameworks', key: 'f' },
  { title: 'Roles', path: 'roles', key: 'r' },
  { title: 'Explain', path: 'explain', key: 'x' },
  { title: 'Events', path: 'events', key: 'e' },
  { title: 'Maintenance', path: 'maintenance', key: 'm' },
  { title: 'Masters', path: 'masters', key: 's' },
];

const HELP: [string, string][] = [
  ['l', 'logs of the selected row'],
  ['e', 'explain the selected row'],
  ['s', 'open a terminal in the task that is shown'],
];

/** Each page is loaded when it is opened. */
const PAGES: Record<string, unknown> = {
  agents: page(() => import('./pages/agents')),
  'agents/:id': page(() => import('./pages/agent')),
  tasks: page(() => import('./pages/tasks')),
  'tasks/output': page(() => import('./pages/outputs')),
  'tasks/:framework/:id': page(() => import('./pages/task')),
  frameworks: page(() => import('./pages/frameworks')),
  'frameworks/:id': page(() => import('./pages/framework')),
  roles: page(() => import('./pages/roles')),
  explain: page(() => import('./pages/explain')),
  events: page(() => import('./pages/events')),
  maintenance: page(() => import('./pages/maintenance')),
  masters: page(() => import('./pages/masters')),
};

/** Who leads, on every page. */
function Leader() {
  const leader = masters.value.find((it) => it.role === 'leader');
  if (masters.value.length === 0) return null;
  return (
    <a class="leader" href={to(['masters'])}>
      {leader ? <State of={`Leader: ${leader.address}`} mark="running" /> : <State of="No leader" mark="failed" />}
    </a>
  );
}

const old = translated(location.hash);
if (old) history.replaceState(null, '', old);
followMasters();
start({ name: 'Tepui', tabs: TABS, first: Overview, pages: PAGES, status: <Leader />, jumps, help: HELP });
