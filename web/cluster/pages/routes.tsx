//! How services are reached: their load balancer routes and DNS names.

import type { JSX } from 'preact';
import { call, to, usePlace } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Browse, type Choice } from '../../kit/browse';
import { count, counted } from '../../kit/format';
import { quoted } from '../../kit/known';
import { Notice } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { Command, Shape, State, type Mark } from '../../kit/small';
import { ExternalLink } from '../../kit/url';
import { serviceAddress } from '../../services/links';
import type { Route, Routes } from '../rows';
import { useSummary } from '../schedulers';

const POLL_SECONDS = 3;

const MARKS: Record<string, Mark> = { ready: 'running', degraded: 'changing', down: 'failed', disabled: 'failed', idle: 'ended' };

/** One row for each URL. A service without one has a row for its DNS name. */
interface RouteRow extends Route {
  state: string;
  url?: string | undefined;
}

const backendsOf = (it: Route): number => it.ready + it.starting + it.draining + it.unreachable;

/** `wanted` has the services that should have instances. One that keeps failing has no backends between its launches. */
function stateOf(it: Route, wanted: Set<string>): string {
  if (it.errors?.length && !it.urls?.length) return 'disabled';
  if (backendsOf(it) === 0 && !it.urls?.length && !wanted.has(it.service ?? '')) return 'idle';
  if (it.ready === 0) return 'down';
  return it.starting + it.unreachable > 0 ? 'degraded' : 'ready';
}

const rowsOf = (it: Route, wanted: Set<string>): RouteRow[] =>
  (it.urls?.length ? it.urls : [undefined]).map((url, at) => ({ ...it, key: `${it.key} ${at}`, url, state: stateOf(it, wanted) }));

function Name({ of }: { of: Route }): JSX.Element {
  const address = of.service ? serviceAddress(of.service) : to(['tasks'], { where: `framework=${of.framework} name=${quoted(of.name)}` });
  return (
    <a class="name" href={address}>
      {of.name}
    </a>
  );
}

function Backends({ of }: { of: Route }): JSX.Element {
  const others = (['starting', 'draining', 'unreachable'] as const).filter((state) => of[state] > 0);
  return (
    <>
      {count(of.ready)} of {count(backendsOf(of))} ready
      <span class="muted">{others.map((state) => `, ${count(of[state])} ${state}`)}</span>
    </>
  );
}

const columns: Choice<RouteRow>[] = [
  { name: 'state', title: 'State', width: 120, sort: 'state', line: 1, show: (it) => <State of={it.state} mark={MARKS[it.state]!} /> },
  { name: 'name', title: 'Service', sort: 'name', line: 1, isWide: true, show: (it) => <Name of={it} /> },
  { name: 'url', title: 'URL', sort: 'url', line: 2, isWide: true, width: 220, show: (it) => (it.url ? <ExternalLink url={it.url} /> : <span class="muted">not routed</span>) },
  { name: 'dns', title: 'DNS name', sort: 'dns', isWide: true, width: 220, show: (it) => it.dns && <code>{it.dns}</code> },
  { name: 'ready', title: 'Backends', sort: '-ready', line: 1, width: 180, show: (it) => <Backends of={it} /> },
  { name: 'balancers', title: 'Load balancers', width: 160, isExtra: true, show: (it) => it.balancers?.join(', ') },
  { name: 'framework_name', title: 'Framework', width: 140, isExtra: true, show: (it) => it.framework_name },
];

function Balancers({ of }: { of: Routes['balancers'] }): JSX.Element {
  return (
    <section class="panel" aria-labelledby="balancers">
      <h2 id="balancers">Load balancers</h2>
      {of.length === 0 && (
        <>
          <p>No load balancer is running, so services have no URLs. Start one on a host with HAProxy:</p>
          <Command text={`tepui lb --master ${location.host} --work_dir /var/lib/tepui/lb`} />
        </>
      )}
      {of.map((it) => (
        <p key={it.name} class="balancer">
          <State of="up" /> <strong>{it.name}</strong>
          <span class="muted">
            {[it.address, counted(it.services, 'service'), it.errors > 0 && counted(it.errors, 'error')].filter(Boolean).join(' · ')}
          </span>
        </p>
      ))}
    </section>
  );
}

export default function Page(): JSX.Element {
  const { query } = usePlace();
  // The response is capped, so the master applies the filter's first word or name too.
  const q = /(?:^|\s)(?:(?:name|url|dns)[=~])?"?([\w./:-]+)"?(?=\s|$)/.exec(query.where ?? '')?.[1];
  const all = useAnswer<Routes>(call('tepui/v1/routes'), POLL_SECONDS);
  const isCapped = (it: Routes | undefined) => it !== undefined && it.matched > it.routes.length;
  const isNarrowed = q !== undefined && isCapped(all.value.value);
  const narrowed = useAnswer<Routes>(isNarrowed ? call('tepui/v1/routes', { q }) : undefined, POLL_SECONDS);
  const { value, problem } = isNarrowed ? narrowed : all;
  const services = useSummary('services') ?? [];
  const wanted = new Set(services.filter((it) => it.mark !== 'ended').map((it) => it.name));
  const table = value.value;
  const errors = table?.routes.flatMap((route) => (route.errors ?? []).map((text) => ({ route, text }))) ?? [];
  return (
    <div class="page full">
      <Head title="Routes" />
      {table && <Balancers of={table.balancers} />}
      {errors.length > 0 && (
        <ul class="concerns" aria-label="Route errors">
          {errors.slice(0, 5).map(({ route, text }) => (
            <li key={route.key + text} class="failed">
              <Shape mark="failed" />
              <Name of={route} /> <span>{text}</span>
            </li>
          ))}
        </ul>
      )}
      {table && isCapped(table) && (
        <p class="muted">
          Showing {count(table.routes.length)} of {counted(table.matched, 'service')}. Filter by name to find the others.
        </p>
      )}
      <Browse<RouteRow>
        title="Routes"
        list={{ rows: table?.routes.flatMap((it) => rowsOf(it, wanted)), problem: problem.value }}
        example="shop, state=down"
        columns={columns}
        always={[]}
        sort="name,url"
        quick={[
          ['load balanced', 'url~://'],
          ['not ready', 'state=degraded,down,disabled'],
        ]}
        nothing={
          <Notice title="No routes">
            <p>
              A service with a port gets a DNS name. For a URL, add a route in its form, or <code>{'routes: [{host: shop.example.com}]'}</code> in its file.
            </p>
          </Notice>
        }
      />
    </div>
  );
}
