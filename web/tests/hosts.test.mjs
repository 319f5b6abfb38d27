//! The pages for hosts, the archive, secrets and networks, the names of hosts, and the links to services, in a cluster with teams.

import assert from 'node:assert/strict';
import { generateKeyPairSync } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import { AGENT_FLAGS, browse, checkAppearance, Cluster, open, until } from './cluster.mjs';
import { logIn } from './pages.mjs';

const ACCOUNT = 'ops:correct horse';
const HOSTNAME = '127.0.0.1';

let cluster;
let browser;
let page;

async function post(path, body) {
  const request = { method: 'POST', headers: { ...cluster.headers, 'Content-Type': 'application/json' }, body: JSON.stringify(body) };
  const response = await fetch(`http://${cluster.masters[0]}/tepui/v1/${path}`, request);
  assert.ok(response.ok, await response.text());
}

const visit = (path) => page.goto(`http://${cluster.masters[0]}/ui/${path}`);
const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const label = (name) => page.getByLabel(name, { exact: true });
const text = (words, within = page) => within.getByText(words).first();
const dialog = () => page.getByRole('dialog');

async function confirm(verb) {
  await button(verb, dialog()).click();
  await dialog().waitFor({ state: 'detached' });
}

before(async () => {
  const agentFlags = () => [...AGENT_FLAGS, `--hostname=${HOSTNAME}`];
  [cluster, browser] = await Promise.all([Cluster.start({ services: 1, jobs: 1, account: ACCOUNT, isClosed: true, agentFlags }), browse()]);
  await post('teams/update', { enable: { grants: { ops: { components: ['agent', 'scheduler'] } }, force: true } });
  page = await open(browser, cluster.masters[0]);
  await visit('');
  await logIn(page, ACCOUNT);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

afterEach(async () => {
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  assert.deepEqual(page.wrong.splice(0), []);
});

test('the hosts page lists the hosts, and the command for a laptop', async () => {
  await page.getByRole('link', { name: 'Hosts' }).click();
  await text('No hosts have joined').waitFor();
  const key = generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey.export({ type: 'pkcs8', format: 'pem' });
  const ca = { name: 'test', key, root: '', chain: [], previous_root: null };
  const authority = { generation: 1, certificate_seconds: 3600, cluster: ca, peers: ca };
  for (const [name, address, components] of [
    ['node1', '127.0.0.11', ['master', 'balancer']],
    ['node3', '127.0.0.13', ['agent']],
  ]) {
    await post('hosts/update', { init: { id: name, host: { name, address, components }, authority } });
  }
  await page.reload();
  const { hash } = await cluster.ask('tepui/v1/hosts/ca');
  await text(`tepui login ${cluster.masters[0]} --ca_hash ${hash}`).waitFor();
  await page.getByRole('row').filter({ hasText: 'node1' }).getByText('master, balancer').waitFor();
  assert.match(await page.getByRole('link', { name: 'node3' }).getAttribute('href'), /agents\?where=host%3Dnode3$/);
  await checkAppearance(page, 'hosts');
});

test('the archive page shows the settings and the backups of volumes', async (context) => {
  await visit('archive');
  await text('No archive').waitFor();
  const directory = mkdtempSync(join(tmpdir(), 'tepui-archive-'));
  context.after(async () => {
    await post('archive/update', { unset: {} });
    rmSync(directory, { recursive: true });
  });
  const backup = { id: '20270101T030000Z-1a2b', service: '/shop/db', index: null, taken_at: Date.now() / 1000 - 7200, stored_bytes: 5 << 20 };
  await page.route('**/tepui/v1/volumes/backups*', (route) => route.fulfill({ json: { backups: [backup], attempts: [] } }));
  await post('archive/update', { set: { location: { directory }, size_mb: 2048 } });
  await text(directory).waitFor();
  await page.getByRole('row').filter({ hasText: '/shop/db' }).getByText(backup.id).waitFor();
  await text(`tepui volume restore /shop/db --backup ${backup.id}`).waitFor();
  await checkAppearance(page, 'archive');
  await visit('');
});

test('a secret is created, replaced and deleted, and its value is never shown', async () => {
  await page.getByRole('link', { name: 'Secrets' }).click();
  await text('No secrets').waitFor();
  await button('Create secret').click();
  await dialog().getByLabel('Name').fill('db/password');
  await label('Value').fill('first value');
  await confirm('Create secret');
  await button('Set value of db/password').click();
  assert.equal(await label('Value').inputValue(), '');
  await label('Value').fill('second value');
  await confirm('Set value');
  assert.doesNotMatch(await page.content(), /first value|second value/);
  await checkAppearance(page, 'secrets');
  const file = join(cluster.folder, 'received');
  const reader = { id: '/reader', cmd: `printf %s "$PASSWORD" > ${file}; sleep 600`, cpus: 0.1, mem: 32 };
  await cluster.serviceAsk('v2/apps', 'POST', { ...reader, env: { PASSWORD: { secret: 'db' } }, secrets: { db: { source: 'db/password' } } });
  assert.equal(await until('the value in a task', () => readFileSync(file, 'utf8')), 'second value');

  await button('Delete db/password').click();
  await dialog().getByLabel('to confirm').fill('db/password');
  await confirm('Delete');
  await text('No secrets').waitFor();
});

test('only an HTTP port at the address of a host is a link', async () => {
  const portDefinitions = [{ name: 'http' }, { name: 'postgres' }, {}];
  await cluster.serviceAsk('v2/apps', 'POST', { id: '/db', cmd: 'sleep 600', cpus: 0.1, mem: 32, portDefinitions });
  await visit('services/apps/db');
  const urls = page.getByRole('region', { name: 'URLs' });
  await urls.getByRole('link', { name: /^http:\/\/127\.0\.0\.1:/ }).waitFor();
  assert.equal(await urls.getByRole('link').count(), 1);
  assert.equal(await urls.getByText(/^tcp:/).count(), 2);

  // A real virtual network would change the links and the firewall of the machine that runs the tests.
  await page.route('**/tepui/v1/endpoints?*', async (route) => {
    const json = await (await route.fetch()).json();
    for (const endpoint of json.tasks.flatMap((task) => task.endpoints)) endpoint.address = '10.64.2.2';
    await route.fulfill({ json });
  });
  await text('on the container network', urls).waitFor();
  assert.equal(await urls.getByRole('link').count(), 0);
  await checkAppearance(page, 'direct');
});

// Only an agent with a host's certificate has a name, and this cluster has no TLS.
test('pages show the name of a host in place of its address, and maintenance takes it', async () => {
  await cluster.jobAsk('iso8601', 'POST', { name: 'report', command: 'true', schedule: 'R1//PT1H' });
  const isNameLookup = (url) => url.searchParams.get('where') === 'host_name!=';
  await page.route(isNameLookup, (route) => route.fulfill({ json: { rows: [{ host: HOSTNAME, host_name: 'node3' }] } }));
  for (const path of ['tasks', 'jobs/jobs/report', 'services/apps/db?tab=endpoints', 'services/apps/db?where=host%3Dnode3', 'agents']) {
    await visit(path);
    await page.getByRole('link', { name: 'node3', exact: true }).first().waitFor();
  }
  await page.getByRole('link', { name: 'node3', exact: true }).click();
  await page.getByRole('heading', { name: 'node3', level: 1 }).waitFor();

  await visit('maintenance');
  await page.getByRole('button', { name: /^Schedule/ }).click();
  await dialog().getByLabel('Hosts').fill('node3');
  await confirm('Schedule');
  await page.getByRole('link', { name: 'node3' }).waitFor();
  assert.deepEqual((await cluster.ask('maintenance/schedule')).windows[0].machine_ids, [{ hostname: HOSTNAME }]);
});

test('the job form sets an array, a network and a volume', async () => {
  await visit('jobs/create');
  await label('Name').fill('frames');
  await label('Command').fill('render');
  // Its image does not exist, so it must not run during the test.
  await label('Time zone').fill('UTC');
  await label('Time').fill(`${String((new Date().getUTCHours() + 12) % 24).padStart(2, '0')}:00`);
  await label('Docker image').fill('registry.invalid/render');
  await label('Indexes').fill('100');
  await label('Tasks at a time').fill('5');
  await label('Network mode').selectOption('Virtual network');
  await label('Network name').fill('apps');
  await button('Add volume').click();
  await label('Container path').fill('/out');
  await label('Host path').fill('/srv/frames');
  await checkAppearance(page, 'job-form');
  await button('Create job').click();
  await page.getByRole('heading', { name: 'frames', level: 1 }).waitFor();
  const { array, container } = await cluster.jobAsk('job/frames');
  assert.deepEqual([array.count, array.parallelism, container.network, container.networkName], [100, 5, 'USER', 'apps']);
  assert.deepEqual(container.volumes, [{ containerPath: '/out', hostPath: '/srv/frames', mode: 'RW' }]);

  await button('Edit').click();
  for (const name of ['Indexes', 'Tasks at a time']) await label(name).fill('');
  await label('Network mode').selectOption('Host');
  await button('Save changes').click();
  await until('the change', async () => (await cluster.jobAsk('job/frames')).container.network === 'HOST');
  const changed = await cluster.jobAsk('job/frames');
  assert.deepEqual([changed.array, changed.container.networkName], [undefined, undefined]);
});

// Without agents, a network changes nothing on the machine that runs the tests.
test('the networks page creates and removes a network', async (context) => {
  const empty = await Cluster.start({ agents: 0 });
  context.after(() => empty.stop());
  page = await open(browser, empty.masters[0]);
  await page.goto(`http://${empty.masters[0]}/ui/networks`);
  await button('Create network').click();
  await label('Name').fill('apps');
  await dialog().getByLabel('Subnet').fill('10.64.0.0');
  await button('Create network', dialog()).click();
  await text('subnet', dialog().getByRole('alert')).waitFor();
  await dialog().getByLabel('Subnet').fill('10.64.0.0/16');
  await confirm('Create network');
  await page.getByRole('row').filter({ hasText: 'apps' }).getByText('10.64.0.0/16').waitFor();
  await checkAppearance(page, 'networks');
  await button('Remove apps').click();
  await confirm('Remove');
  await text('No virtual networks').waitFor();
});
