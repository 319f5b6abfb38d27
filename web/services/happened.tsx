//! What has happened, as `/v2/events` tells it: also what was before somebody looked, as far as the leader knows it.

import { useEffect, useState } from 'preact/hooks';
import { hostName } from '../kit/hosts';
import { Notice } from '../kit/notice';
import { Clock, Shape, type Mark } from '../kit/small';
import { listen } from '../kit/stream';
import { call, shortOf, to } from './links';
import { targetOf, type Step } from './plan';
import { instancePage, timeOf, wordOf } from './rows';

export interface Event {
  /** Of the event. */
  key: string;
  eventType: string;
  timestamp: string;
  appId?: string;
  runSpecId?: string;
  taskId?: string;
  taskStatus?: string;
  message?: string;
  reason?: string;
  host?: string;
  slaveId?: string;
  alive?: boolean;
  plan?: { id: string; version: string; steps: Step[] };
}

/** Events that are kept. */
const HELD = 500;
/** Milliseconds: this stream says something every ten seconds. */
const DEAD = 25_000;
/** Milliseconds in which events are shown together: at first there may be thousands. */
const SOON = 100;

/** The newest first. `types` stay the same while a component is there. */
export function useEvents(types: string[], takes: (it: Event) => boolean): Event[] {
  const [events, setEvents] = useState<Event[]>([]);
  useEffect(() => {
    const seen = new Set<string>();
    let fresh: Event[] = [];
    let timer = 0;
    const show = () => {
      timer = 0;
      const come = fresh.reverse();
      fresh = [];
      setEvents((before) => [...come, ...before].slice(0, HELD));
    };
    const query = types.map((it) => `event_type=${it}`).join('&');
    const listener = {
      told: (_: string, data: unknown, id?: string) => {
        const event = { ...(data as Event), key: id ?? '' };
        if (!id || seen.has(id) || !takes(event)) return;
        seen.add(id);
        fresh.push(event);
        timer ||= window.setTimeout(show, SOON);
      },
      failed: () => {},
    };
    // After an event of no leadership that is known comes all that there is.
    const end = listen(call(`v2/events?plan-format=light&${query}`), listener, { headers: { 'Last-Event-ID': '0-0' }, dead: DEAD });
    return () => {
      end();
      clearTimeout(timer);
    };
  }, []);
  return events;
}

const OF_APPS = [
  ...['status_update_event', 'unhealthy_instance_kill_event', 'health_status_changed_event', 'deployment_success', 'deployment_failed'],
  ...['api_post_event'],
];

interface Said {
  mark: Mark;
  text: string;
}

const BAD = ['failed', 'lost', 'error', 'gone', 'dropped', 'unreachable'];

function words(it: Event): Said {
  switch (it.eventType) {
    case 'status_update_event': {
      const state = wordOf(it.taskStatus ?? '');
      return { mark: BAD.includes(state) ? 'failed' : state === 'running' ? 'running' : 'ended', text: `${state}${it.message ? `: ${it.message}` : ''}` };
    }
    case 'unhealthy_instance_kill_event':
      return { mark: 'failed', text: `killed after failed health checks${it.reason ? `: ${it.reason}` : ''}` };
    case 'health_status_changed_event':
      return it.alive ? { mark: 'running', text: 'healthy' } : { mark: 'failed', text: 'unhealthy' };
    case 'deployment_success':
      return { mark: 'running', text: 'Deployment succeeded' };
    case 'deployment_failed':
      return { mark: 'failed', text: `Deployment failed${it.reason ? `: ${it.reason}` : ''}` };
    default:
      return { mark: 'ended', text: 'Definition updated' };
  }
}

export const isAbout = (it: Event, app: string) =>
  it.appId === app || (it as { appDefinition?: { id: string } }).appDefinition?.id === app || (it.plan?.steps ?? []).some((step) => step.actions.some((action) => targetOf(action) === app));

/** What has happened to an app and its instances. */
export function Happened({ app }: { app: string }) {
  const events = useEvents(OF_APPS, (it) => isAbout(it, app));
  if (events.length === 0) return <Notice title="No events since the scheduler started" />;
  return (
    <ul class="events" aria-label="Events">
      {events.map((it) => {
        const { mark, text } = words(it);
        return (
          <li key={it.key}>
            <Clock at={timeOf(it.timestamp)} />
            <Shape mark={mark} />
            {it.taskId && (
              <a href={to(instancePage(it.taskId), { agent: it.slaveId })}>
                <code>{shortOf(it.taskId)}</code>
              </a>
            )}
            <span>
              {text}
              {it.host && <span class="muted"> on {hostName(it.host)}</span>}
            </span>
          </li>
        );
      })}
    </ul>
  );
}
