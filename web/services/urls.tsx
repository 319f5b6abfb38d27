//! Where clients reach a service: through load balancers, by its DNS name, and directly.

import type { JSX } from 'preact';
import { call as masterCall } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { count } from '../kit/format';
import { isConsole } from '../kit/mount';
import { Facts } from '../kit/small';
import { ExternalLink } from '../kit/url';
import { appPage } from './apps';
import { plain } from './definition';
import type { EndpointTable } from './endpoints';
import { to } from './links';
import { framework } from './live';
import { directUrl, type Whole } from './rows';

const POLL_SECONDS = 3;
const MAX_DIRECT = 3;

/** A row of the master's `/tepui/v1/routes`. */
interface Route {
  framework: string;
  urls?: string[];
  dns?: string;
}

/** An entry of a definition's `routes`. */
type DeclaredRoute = { host: string; path?: string; port?: string | number; https?: boolean };

const describe = ({ host, path = '', port, https }: DeclaredRoute): string => `${https ? 'https://' : ''}${host}${path}${port === undefined ? '' : ` → port ${port}`}`;

interface Address {
  url: string;
  /** It is a task's own address, which a browser outside the cluster does not reach. */
  isInternal?: boolean;
}

const internal = (url: string) => (
  <>
    <code>{url.replace(/^\w+:\/\//, '')}</code> <span class="muted">on the container network</span>
  </>
);

const list = (addresses: Address[], more?: JSX.Element | false) => (
  <ul>
    {addresses.map(({ url, isInternal }) => (
      <li key={url}>{isInternal ? internal(url) : <ExternalLink url={url} />}</li>
    ))}
    {more && <li>{more}</li>}
  </ul>
);

export function Urls({ app, table }: { app: Whole; table: EndpointTable | undefined }): JSX.Element {
  const routes = useAnswer<{ routes: Route[] }>(isConsole ? masterCall('tepui/v1/routes', { service: app.id }) : undefined, POLL_SECONDS).value.value?.routes;
  const route = routes?.find((it) => it.framework === framework.value);
  const ready = (table?.tasks ?? []).filter((it) => it.state === 'ready');
  const direct = ready.flatMap((task) =>
    task.endpoints.map(({ index, address, port, protocol }) => ({ url: directUrl(app, index, address, port, protocol), isInternal: address !== task.host_address })),
  );
  const more = direct.length > MAX_DIRECT && <a href={to(appPage(app.id), { tab: 'endpoints' })}>and {count(direct.length - MAX_DIRECT)} more</a>;
  const declared = (plain(app).routes ?? []) as DeclaredRoute[];
  const unrouted = <span class="muted">{declared.length > 0 ? 'No load balancer serves these routes.' : 'None. To get a URL, edit the service and add a route.'}</span>;
  return (
    <section class="panel block service-urls" aria-label="URLs">
      <h2>URLs</h2>
      <Facts
        of={[
          ['Routes', declared.map(describe).join(', ')],
          ['Load balancer', route && (route.urls?.length ? list(route.urls.map((url) => ({ url }))) : unrouted)],
          ['DNS', route?.dns && <code>{route.dns}</code>],
          ['Address', table?.services[0]?.address && <code>{table.services[0].address}</code>],
          ['Direct', table && (direct.length > 0 ? list(direct.slice(0, MAX_DIRECT), more) : <span class="muted">{ready.length > 0 ? 'The service has no ports.' : 'No instance is ready.'}</span>)],
        ]}
      />
    </section>
  );
}
