//! The services section: its pages and data, for the console and for the scheduler's own port.

import { count } from '../kit/format';
import '../kit/forms.css';
import { page } from '../kit/load';
import type { Section, SummaryRow } from '../kit/section';
import { jumps, MARKS } from './apps';
import { serviceAddress, to } from './links';
import { apps, feed, orphans, type Alert, type App } from './live';
import Apps from './pages/apps';
import './services.css';

function alertOf({ id, alert, unplaceable }: App): SummaryRow['alert'] {
  // A scheduler of an earlier release reports only `unplaceable`.
  return alert ?? (unplaceable ? { level: 'error', text: `${id} ${unplaceable}` } : undefined);
}

function summaryOfOrphans(alert: Alert): SummaryRow {
  return { name: alert.service, address: to([], { orphans: alert.service }), state: 'orphaned', mark: 'changing', detail: 'not in the records', alert };
}

function summaryOf(app: App): SummaryRow {
  const alert = alertOf(app);
  const [up, word] = app.checked ? [app.healthy, 'healthy'] : [app.running, 'running'];
  const detail = `${count(up)} of ${count(app.daemon ? app.running : app.instances)} ${word}`;
  return { name: app.id, address: serviceAddress(app.id), state: app.state, mark: MARKS[app.state]!, detail, ...(alert && { alert }) };
}

const section: Section = {
  first: () => <Apps />,
  pages: {
    'groups/:id+': Apps,
    'apps/:id+': page(() => import('./pages/app')),
    'instances/:id': page(() => import('./pages/instance')),
    create: page(() => import('./pages/edit')),
    'edit/:id+': page(() => import('./pages/edit')),
    deployments: page(() => import('./pages/deployments')),
    volumes: page(() => import('./pages/volumes')),
  },
  tabs: [
    { title: 'Services', path: '', key: 'a' },
    { title: 'Deployments', path: 'deployments', key: 'd' },
    { title: 'Volumes', path: 'volumes', key: 'v' },
  ],
  feed,
  jumps,
  summary: () => apps.value?.map(summaryOf).concat(orphans.value.map(summaryOfOrphans)),
};

export default section;
