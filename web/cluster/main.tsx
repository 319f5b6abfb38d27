//! The console: its navigation and pages.

import { call, to } from '../kit/address';
import { start } from '../kit/app';
import type { Jumps } from '../kit/jump';
import { page } from '../kit/load';
import type { Tab } from '../kit/shell';
import { State } from '../kit/small';
import { finishSignIn } from '../kit/sso';
import { translated } from './legacy';
import { followMasters, masters } from './masters';
import Overview from './pages/overview';
import { search, type Result } from './search';
import { sectionPage } from './section';

const TABS: Tab[] = [
  { title: 'Overview', path: '', key: 'o', icon: 'overview' },
  { title: 'Services', path: 'services', key: 'v', icon: 'services' },
  { title: 'Jobs', path: 'jobs', key: 'j', icon: 'jobs' },
  { title: 'Routes', path: 'routes', key: 'b', icon: 'routes', subtabs: [{ title: 'Certificates', path: 'certificates', key: 'l' }] },
  { title: 'Secrets', path: 'secrets', key: 'c', icon: 'secrets' },
  {
    title: 'Tasks',
    path: 'tasks',
    key: 't',
    icon: 'tasks',
    subtabs: [
      { title: 'Usage', path: 'usage', key: 'u' },
      { title: 'Explain', path: 'explain', key: 'x' },
    ],
  },
  {
    title: 'Agents',
    path: 'agents',
    key: 'a',
    icon: 'agents',
    subtabs: [
      { title: 'Map', path: 'map', key: 'p' },
      { title: 'Networks', path: 'networks', key: 'i' },
      { title: 'Autoscaler', path: 'autoscaler', key: 'n' },
      { title: 'Maintenance', path: 'maintenance', key: 'm' },
    ],
  },
  { title: 'Hosts', path: 'hosts', key: 'd', icon: 'hosts' },
  { title: 'Frameworks', path: 'frameworks', key: 'f', icon: 'frameworks' },
  {
    title: 'Roles',
    path: 'roles',
    key: 'r',
    icon: 'roles',
    subtabs: [
      { title: 'Teams', path: 'teams', key: 'w' },
      { title: 'Accounting', path: 'accounting', key: 'h' },
    ],
  },
  { title: 'Events', path: 'events', key: 'e', icon: 'events' },
  { title: 'Masters', path: 'masters', key: 's', icon: 'masters', subtabs: [{ title: 'Archive', path: 'archive', key: 'z' }] },
];

const jumps: Jumps = {
  what: 'Service, job, route, task, agent, framework or role',
  find: search,
  address: (found) => (found as Result).address,
};

const HELP: [string, string][] = [
  ['l', 'logs of the selected row'],
  ['e', 'explain the selected row'],
  ['s', 'open a terminal in the task that is shown'],
];

const [services, jobs] = [sectionPage('services'), sectionPage('jobs')];

/** Each page is loaded when it is opened. */
const PAGES: Record<string, unknown> = {
  services,
  'services/*': services,
  jobs,
  'jobs/*': jobs,
  routes: page(() => import('./pages/routes')),
  secrets: page(() => import('./pages/secrets')),
  usage: page(() => import('./pages/usage')),
  agents: page(() => import('./pages/agents')),
  'agents/:id': page(() => import('./pages/agent')),
  hosts: page(() => import('./pages/hosts')),
  map: page(() => import('./pages/map')),
  certificates: page(() => import('./pages/certificates')),
  networks: page(() => import('./pages/networks')),
  tasks: page(() => import('./pages/tasks')),
  'tasks/output': page(() => import('./pages/outputs')),
  'tasks/:framework/:id': page(() => import('./pages/task')),
  frameworks: page(() => import('./pages/frameworks')),
  'frameworks/:id': page(() => import('./pages/framework')),
  roles: page(() => import('./pages/roles')),
  teams: page(() => import('./pages/teams')),
  accounting: page(() => import('./pages/accounting')),
  explain: page(() => import('./pages/explain')),
  events: page(() => import('./pages/events')),
  autoscaler: page(() => import('./pages/autoscaler')),
  maintenance: page(() => import('./pages/maintenance')),
  masters: page(() => import('./pages/masters')),
  archive: page(() => import('./pages/archive')),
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

const STATUS = (
  <>
    <Leader />
    <a href={call('manual/')} target="_blank">
      Manual
    </a>
  </>
);

const old = translated(location.hash);
if (old) history.replaceState(null, '', old);
void finishSignIn().then((isLeaving) => {
  if (isLeaving) return;
  followMasters();
  start({ name: 'Tepui', tabs: TABS, first: Overview, pages: PAGES, status: STATUS, jumps, help: HELP });
});
