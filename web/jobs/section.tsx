//! The jobs section: its pages and data, for the console and for the scheduler's own port.

import { now } from '../kit/connection';
import { duration } from '../kit/format';
import '../kit/forms.css';
import { page } from '../kit/load';
import type { Section, SummaryRow } from '../kit/section';
import { jumps, MARKS } from './jobs';
import './jobs.css';
import { jobAddress } from './links';
import { feed, jobs, type Job } from './live';
import Jobs from './pages/jobs';

function detailOf({ next, disabled, parents }: Job): string {
  if (disabled) return '';
  if (next) return `next run in ${duration(next - now.peek())}`;
  return parents.length > 0 ? `after ${parents.join(', ')}` : 'no scheduled runs';
}

function summaryOf(job: Job): SummaryRow {
  const row = { name: job.name, address: jobAddress(job.name), state: job.state, mark: MARKS[job.state]!, detail: detailOf(job) };
  return job.state === 'failed' ? { ...row, alert: { level: 'error', text: `The last run of job ${job.name} failed` } } : row;
}

const section: Section = {
  first: () => <Jobs />,
  pages: {
    'jobs/:name': page(() => import('./pages/job')),
    'runs/:job/:at': page(() => import('./pages/run')),
    create: page(() => import('./pages/edit')),
    'edit/:name': page(() => import('./pages/edit')),
    queue: page(() => import('./pages/queue')),
    timeline: page(() => import('./pages/timeline')),
    graph: page(() => import('./pages/graph')),
    calendars: page(() => import('./pages/calendars')),
  },
  tabs: [
    { title: 'Jobs', path: '', key: 'j' },
    { title: 'Queue', path: 'queue', key: 'q' },
    { title: 'Timeline', path: 'timeline', key: 't' },
    { title: 'Dependencies', path: 'graph', key: 'd' },
    { title: 'Calendars', path: 'calendars', key: 'c' },
  ],
  feed,
  jumps,
  summary: () => jobs.value?.map(summaryOf),
};

export default section;
