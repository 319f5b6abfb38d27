//! Starts a realistic cluster and saves every page in both themes, at 1440 and 390 pixels.
//!
//!     node tests/screenshots.mjs DIRECTORY [MINUTES]
//!
//! The cluster runs for MINUTES first (default: 6), so that the charts have data. `DIRECTORY/overview.png` is the
//! picture for `docs/overview.png`.

import { mkdirSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { browse, Cluster, open, until, widthOf } from './cluster.mjs';
import { allPages, logIn } from './pages.mjs';

export const ACCOUNT = 'alice:screenshots';

const HOSTS = ['node-a1', 'node-a2', 'node-b1', 'node-b2', 'node-c1'];

/** An HTTP server that holds `sys.argv[1]` MB and does a little work. */
const SERVER = `
import http.server, os, random, sys, threading, time
held = b'x' * (int(sys.argv[1]) << 20)
def work():
    while True:
        sum(range(random.randrange(5000000)))
        time.sleep(1)
threading.Thread(target=work, daemon=True).start()
print('listening on port', os.environ['PORT0'], flush=True)
http.server.HTTPServer(('127.0.0.1', int(os.environ['PORT0'])), http.server.SimpleHTTPRequestHandler).serve_forever()`;

function service(id, instances, cpus, mem, host) {
  return {
    id,
    instances,
    cpus,
    mem,
    disk: 2048,
    cmd: `exec python3 -c "$SERVER" ${Math.round(mem * 0.3)}`,
    env: { SERVER },
    routes: host ? [{ host }] : [],
    healthChecks: [{ protocol: 'MESOS_HTTP', intervalSeconds: 10, delaySeconds: 1 }],
  };
}

const withVolume = (app) => ({ ...app, stateful: true, container: { type: 'MESOS', volumes: [{ containerPath: 'data', mode: 'RW', persistent: { size: 1024 } }] } });

const SERVICES = [
  service('/shop/web', 3, 0.5, 256, 'shop.example.com'),
  { ...service('/shop/api', 3, 0.5, 256, 'api.example.com'), upgradeStrategy: { canary: { instances: 1, weight: 20 } } },
  service('/shop/cart', 2, 0.25, 128),
  service('/shop/search', 1, 1, 512),
  withVolume(service('/data/postgres', 1, 1, 512)),
  withVolume(service('/data/redis', 2, 0.25, 128)),
  withVolume(service('/data/archive', 1, 0.1, 64)),
  service('/monitoring/grafana', 1, 0.25, 128, 'grafana.example.com'),
  service('/monitoring/prometheus', 1, 0.5, 256),
  { ...service('/shop/mailer', 1, 0.1, 64), cmd: 'echo "cannot reach smtp.example.com:587" >&2; exit 1', backoffSeconds: 5 },
  service('/data/trainer', 1, 32, 512),
];

const JOBS = [
  { name: 'sync-inventory', schedule: '* * * * *', command: 'echo 1284 items updated; sleep 40' },
  { name: 'backup-postgres', schedule: '30 2 * * *', scheduleTimeZone: 'Europe/Rome', command: 'echo dump written; sleep 5' },
  { name: 'verify-backup', parents: ['backup-postgres'], command: 'sleep 3' },
  { name: 'sales-report', schedule: '30 7 * * MON-FRI', scheduleTimeZone: 'Europe/Rome', command: 'sleep 4' },
  { name: 'rotate-logs', schedule: '0 * * * *', command: 'sleep 2' },
];

export function startCluster() {
  const agentFlags = (at) => [
    `--hostname=${HOSTS[at]}`,
    `--resources=cpus:4;mem:1536;disk:20480;ports:[${31000 + at * 100}-${31099 + at * 100}]`,
    `--attributes=rack:${HOSTS[at][5]}`,
    '--usage_interval=5secs',
  ];
  return Cluster.start({ agents: HOSTS.length, services: 1, jobs: 1, account: ACCOUNT, name: 'production', agentFlags });
}

/** Deploys the workload in steps, over `minutes`. */
export async function populate(cluster, minutes) {
  const port = await cluster.startBalancer();
  const request = () => get({ host: '127.0.0.1', port, headers: { Host: 'api.example.com' } }, (it) => it.resume()).on('error', () => {});
  const load = setInterval(request, 200).unref();
  for (const job of JOBS) await cluster.jobAsk(job.parents ? 'dependency' : 'iso8601', 'POST', { cpus: 0.5, mem: 128, ...job });
  for (const app of SERVICES) {
    await cluster.serviceAsk('v2/apps?relaxed=true', 'POST', app);
    await sleep(minutes * 3000);
  }
  for (const name of ['backup-postgres', 'sales-report', 'rotate-logs']) await cluster.jobAsk(`job/${name}`, 'PUT');
  await sleep(minutes * 15_000);
  await cluster.serviceAsk('v2/apps/shop/web?force=true', 'PUT', { instances: 4 });
  await cluster.serviceAsk('v2/apps/shop/api?force=true', 'PUT', { env: { SERVER, RELEASE: '2' } });
  await cluster.serviceAsk('v2/apps/data/archive?force=true', 'DELETE');
  await sleep(minutes * 15_000);
  await until('a finished run', async () => (await cluster.ask('tepui/v1/list/tasks?where=job=backup-postgres state=finished')).matched);
  clearInterval(load);
}

async function capture(cluster, browser, directory) {
  const [master] = cluster.masters;
  const page = await open(browser, master);
  await page.goto(`http://${master}/ui/`);
  await logIn(page, ACCOUNT);
  const paths = { ...(await allPages(cluster, '/shop/web', 'backup-postgres')), failing: 'services/apps/shop/mailer', unplaceable: 'services/apps/data/trainer', canary: 'services/apps/shop/api', database: 'services/apps/data/redis' };
  const save = async (name, width, height) => {
    await page.setViewportSize({ width, height });
    await widthOf(page);
    await page.screenshot({ path: join(directory, `${name}.png`) });
  };
  for (const [name, path] of Object.entries(paths)) {
    await page.goto(`http://${master}/ui/${path}`);
    for (const colorScheme of ['dark', 'light']) {
      await page.emulateMedia({ colorScheme });
      await save(`${name}-390-${colorScheme}`, 390, 844);
      await save(`${name}-1440-${colorScheme}`, 1440, 900);
    }
    if (name === 'overview') await save('overview', 1440, 1080);
  }
  if (page.wrong.length > 0) throw new Error(page.wrong.join('\n'));
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const [directory, minutes = '6'] = process.argv.slice(2);
  if (!directory || !(Number(minutes) >= 0)) throw new Error('usage: node tests/screenshots.mjs DIRECTORY [MINUTES]');
  mkdirSync(directory, { recursive: true });
  const browser = await browse();
  const cluster = await startCluster();
  try {
    await populate(cluster, Number(minutes));
    await capture(cluster, browser, directory);
  } finally {
    await browser.close();
    await cluster.stop();
  }
}
