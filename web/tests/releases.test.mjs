//! Databases and releases in the console: YAML, volumes, preDeploy, canaries and traffic charts. The tests run in order.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import { browse, Cluster, open, until, violations } from './cluster.mjs';

const POSTGRES = `id: /shop/db
cpus: 0.5
mem: 256
container:
  docker: {image: "shop-postgres:1"}
  portMappings: [{name: pg, containerPort: 5432}]
  volumes:
    - {containerPath: /var/lib/postgresql/data, mode: RW, persistent: {size: 1G}}
networks: [{name: shop-net}]
env:
  POSTGRES_PASSWORD: {secret: password}
secrets:
  password: {source: shop/db-password}
healthChecks:
  - {protocol: TCP, intervalSeconds: 5}
`;

let cluster;
let browser;
let page;
let balancerPort;

before(async () => {
  [cluster, browser] = await Promise.all([Cluster.start({ services: 1 }), browse()]);
  balancerPort = await cluster.startBalancer();
  page = await open(browser, cluster.masters[0]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

afterEach(() => assert.deepEqual(page.wrong.splice(0), []));

const visit = (path) => page.goto(`http://${cluster.masters[0]}/ui/services/${path}`);
const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const label = (name) => page.getByLabel(name, { exact: true });
const text = (words, within = page) => within.getByText(words).first();
const heading = (name) => page.getByRole('heading', { name, exact: true, level: 1 });
const dialog = () => page.getByRole('dialog');
const release = () => page.getByRole('group', { name: 'Release' });
const volumeRow = (state, within = page) => within.getByRole('table', { name: 'Volumes' }).getByRole('row').filter({ hasText: '/data/store' }).filter({ hasText: state });
// A table keeps its rows while the pointer or the focus is in it.
const leaveTable = () => heading('Volumes').click();
const app = async (id) => (await cluster.serviceAsk(`v2/apps${id}`)).app;
const idle = () => until('the end of the deployments', async () => (await cluster.serviceAsk('v2/deployments')).length === 0);
// The new fields are refused until the cluster has raised its version.
const define = (body) => until(`the creation of ${body.id}`, () => cluster.serviceAsk('v2/apps?relaxed=true', 'POST', { cpus: 0.1, mem: 64, ...body }));

async function paste(path, yaml, verb) {
  await visit(path);
  await button('JSON or YAML').click();
  await label('JSON or YAML definition').fill(yaml);
  await button(verb).click();
}

async function confirmByName(verb, name) {
  await dialog().getByLabel(/to confirm/).fill(name);
  await button(verb, dialog()).click();
  await dialog().waitFor({ state: 'detached' });
}

/** Waits for a new task of /data/store, and returns its ID and the ID of the task that first used its volume. */
function nextLaunch(previous) {
  return until('a task on the volume', async () => {
    const task = (await app('/data/store')).tasks.find((it) => it.state === 'TASK_RUNNING' && it.id !== previous);
    const first = task && readFileSync(join(cluster.folder, task.id), 'utf8').trim();
    return first && { id: task.id, first };
  });
}

/** Sends one request through the load balancer, and returns its status. */
function request() {
  return new Promise((resolve, reject) => {
    const options = { host: '127.0.0.1', port: balancerPort, headers: { Host: 'shop.example.com' }, agent: false };
    get(options, (response) => resolve(response.resume().statusCode)).on('error', reject);
  });
}

async function deleteStore() {
  await visit('apps/data/store');
  await button('Delete').click();
  await text(/data #0 of \/data\/store on .*64 MB/, dialog()).waitFor();
  await text('you can restore it', dialog()).waitFor();
  await confirmByName('Delete', '/data/store');
  await visit('volumes');
  await volumeRow('released').waitFor();
  await idle();
}

test('a volume keeps its data through a resize, a deletion and a restore, until it is purged', async () => {
  const cmd = `[ -e data/first ] || echo $MESOS_TASK_ID > data/first; cp data/first ${cluster.folder}/$MESOS_TASK_ID; exec sleep 1000`;
  await define({ id: '/data/store', cmd, stateful: true, container: { type: 'MESOS', volumes: [{ containerPath: 'data', mode: 'RW', persistent: { size: 64 } }] } });
  const created = await nextLaunch();
  await idle();
  await visit('apps/data/store');
  await text('#0', page.getByRole('table', { name: 'Instances' })).waitFor();
  await text('in use', page.getByRole('table', { name: 'Persistent volumes' })).waitFor();
  await button('Edit').click();
  await label('Memory (MB)').fill('96');
  await button('Save changes').click();
  const resized = await nextLaunch(created.id);
  assert.equal(resized.first, created.id);
  await idle();
  assert.equal((await app('/data/store')).mem, 96);

  await deleteStore();
  await text(/^in \d+ h$/, volumeRow('released')).waitFor();
  await button('Restore', volumeRow('released')).click();
  await text('/data/store is created again', dialog()).waitFor();
  assert.deepEqual(await violations(page), []);
  await button('Restore', dialog()).click();
  assert.equal((await nextLaunch(resized.id)).first, created.id);
  await leaveTable();
  await volumeRow('in use').waitFor();
  await idle();

  await deleteStore();
  const own = await open(browser, cluster.services[0]);
  await own.goto(`http://${cluster.services[0]}/ui/volumes`);
  await button('Restore', volumeRow('released', own)).waitFor();
  assert.equal(await button('Purge', own).count(), 0);
  await own.context().close();
  await button('Purge', volumeRow('released')).click();
  await confirmByName('Purge', '/data/store');
  await leaveTable();
  await text('No persistent volumes').waitFor();
  assert.deepEqual((await cluster.ask('tepui/v1/volumes')).volumes, []);
});

test('a release runs its preDeploy command, and waits for the promotion of its canary', async () => {
  const gate = join(cluster.folder, 'migrated');
  const kept = {
    routes: [{ host: 'shop.example.com' }],
    files: [{ path: 'index.html', content: 'hello', template: false }],
    preDeploy: { cmd: `[ $RELEASE = 1 ] || until [ -e ${gate} ]; do sleep 0.1; done` },
  };
  await define({
    id: '/shop/web',
    cmd: 'exec python3 -m http.server --bind 127.0.0.1 $PORT0',
    env: { RELEASE: '1' },
    healthChecks: [{ protocol: 'MESOS_HTTP', intervalSeconds: 1, delaySeconds: 0, maxConsecutiveFailures: 0 }],
    upgradeStrategy: { minimumHealthCapacity: 1, maximumOverCapacity: 1, canary: { instances: 1, weight: 50 } },
    ...kept,
  });
  await idle();
  const stable = await app('/shop/web');
  await visit('edit/shop/web');
  await label('Variable value').fill('2');
  await button('Save changes').click();
  await text('shop.example.com', page.getByRole('region', { name: 'URLs' })).waitFor();
  assert.match(await release().getByRole('link', { name: 'View task' }).getAttribute('href'), /\/ui\/tasks\/.*\/shop_web_preDeploy\.instance-/);
  writeFileSync(gate, '');
  await text('1 of 1 canaries are up', release()).waitFor();
  await until('requests on both sides', async () => {
    await request();
    return (await release().getByText(/^[1-9][\d,]* requests?, \d+ failed/).count()) === 2;
  });
  const changed = await app('/shop/web');
  for (const field of [...Object.keys(kept), 'upgradeStrategy']) assert.deepEqual(changed[field], stable[field], field);
  assert.deepEqual(await violations(page), []);

  await until('a point of each version', async () => (await cluster.ask('tepui/v1/traffic?service=/shop/web')).versions.filter((it) => it.points.length > 0).length === 2);
  await page.getByRole('figure').filter({ hasText: /^Requests.*\(canary\)/ }).waitFor();
  await button('Edit').click();
  await button('JSON or YAML').click();
  assert.equal(JSON.parse(await label('JSON or YAML definition').inputValue()).release, undefined);
  await visit('');
  await text(/1 of 1 instance running:\s*1 healthy/).waitFor();
  await visit('deployments');
  await text('/shop/web waits for promotion').waitFor();
  await visit('apps/shop/web');
  await button('Promote', release()).click();
  await button('Promote', dialog()).click();
  await release().waitFor({ state: 'detached' });
  await idle();
  const { tasks } = await app('/shop/web');
  assert.deepEqual(tasks.filter((it) => it.state === 'TASK_RUNNING').map((it) => it.version), [changed.version]);
});

test('a canary is rolled back, and the old instance stays', async () => {
  const serving = (await app('/shop/web')).tasks.map((it) => it.id);
  await cluster.serviceAsk('v2/apps/shop/web', 'PUT', { env: { RELEASE: '3' } });
  await text('1 of 1 canaries are up', release()).waitFor();
  await button('Roll back', release()).click();
  await button('Roll back', dialog()).click();
  await until('the old definition', async () => (await app('/shop/web')).env.RELEASE === '2');
  await idle();
  await until('only the old instance', async () => (await app('/shop/web')).tasks.map((it) => it.id).join() === serving.join());
});

test('charts show requests, errors and latency by version, also on the scheduler’s port', async () => {
  const own = await open(browser, cluster.services[0]);
  await own.goto(`http://${cluster.services[0]}/ui/apps/shop/web`);
  for (const it of [page, own]) {
    for (const title of ['Requests', 'Errors', 'Latency']) {
      await it.getByRole('figure').filter({ hasText: new RegExp(`^${title}.*\\d:\\d\\d:\\d\\d .*\\d:\\d\\d:\\d\\d `) }).waitFor();
    }
  }
  const sinceOf = async () => Number(new URL((await page.waitForRequest('**/tepui/v1/traffic?*')).url()).searchParams.get('since'));
  const hour = await sinceOf();
  await button('24h').click();
  await page.waitForURL(/range=24h/);
  await until('a request for a day', async () => (await sinceOf()) < hour - 22 * 3600);

  // A master of an earlier release has neither endpoint.
  await own.route(/\/tepui\/v1\/(traffic|volumes)/, (it) => it.fulfill({ status: 502, body: 'Not Found' }));
  const refused = own.waitForResponse('**/tepui/v1/traffic?*');
  await own.reload();
  await refused;
  await own.getByRole('table', { name: 'Instances' }).waitFor();
  assert.equal(await own.getByRole('alert').count(), 0);
  await own.goto(`http://${cluster.services[0]}/ui/volumes`);
  await text('The list of volumes is not available', own).waitFor();
  assert.deepEqual(own.wrong, []);
  await own.context().close();
});

test('the overview reports no issues only once it has the services', async () => {
  let answer;
  const held = new Promise((resolve) => (answer = resolve));
  await page.route('**/service/marathon/tepui/v1/services', (it) => held.then(() => it.continue()));
  await page.goto(`http://${cluster.masters[0]}/ui/`);
  await text('Loading services and jobs').waitFor();
  assert.equal(await page.getByText('No issues').count(), 0);
  answer();
  await page.getByRole('group', { name: 'Services' }).waitFor();
  await text('Loading services and jobs').waitFor({ state: 'detached' });
  await page.unrouteAll({ behavior: 'ignoreErrors' });
});

test('YAML keeps text as typed, and its errors name the line', async () => {
  await paste('create', 'id: /typed\ncmd: a\ncmd: b', 'Create service');
  await text(/Invalid YAML: .*line 3/, page.getByRole('alert')).waitFor();
  await paste('create', 'id: /typed\ncmd: true\ninstances: 0\nmem: 1.5G\nenv: {VERSION: 1.10, MODE: 0755, mem: 1G}', 'Create service');
  await heading('/typed').waitFor();
  const { cmd, mem, env } = await app('/typed');
  assert.deepEqual({ cmd, mem, env }, { cmd: 'true', mem: 1536, env: { VERSION: '1.10', MODE: '0755', mem: '1G' } });
});

test('a variable keeps its line breaks when it is edited and shown', async () => {
  await define({ id: '/lines', cmd: 'true', instances: 0, env: { EDITED: 'a\nb', KEPT: 'c\r\nd\n' } });
  await visit('edit/lines');
  await label('Variable value').first().press('Control+End');
  await page.keyboard.type('!');
  await button('Save changes').click();
  await heading('/lines').waitFor();
  assert.deepEqual((await app('/lines')).env, { EDITED: 'a\nb!', KEPT: 'c\r\nd\n' });
  await visit('apps/lines?tab=configuration');
  assert.equal(await text('EDITED=').innerText(), 'EDITED=a\nb!');
});

test('a failing service is down in Routes until it is scaled to zero, which changes only its instances', async () => {
  await define({ id: '/failing', cmd: 'exit 3', backoffSeconds: 300, healthChecks: [{ protocol: 'MESOS_HTTP' }] });
  await until('a failure', async () => (await app('/failing')).lastTaskFailure);
  await page.goto(`http://${cluster.masters[0]}/ui/routes`);
  const route = page.getByRole('row').filter({ hasText: '/failing' }).filter({ hasText: '0 of 0 ready' });
  await text('down', route).waitFor();
  await cluster.serviceAsk('v2/apps/failing?force=true', 'PUT', { instances: 0 });
  await text('idle', route).waitFor();
  await visit('apps/failing?tab=versions');
  await page.getByRole('cell', { name: 'instances', exact: true }).waitFor();
});

// The last, because its task cannot start: the agent runs no containers.
test('a database with an absolute mount path, a size in GB and no role is accepted as written', async () => {
  const secret = await fetch(`http://${cluster.services[0]}/v2/secrets/shop/db-password`, { method: 'PUT', headers: { 'Content-Type': 'application/octet-stream' }, body: 'hunter2' });
  assert.ok(secret.ok);
  await paste('create', POSTGRES, 'Create service');
  await heading('/shop/db').waitFor();
  await text('shop-postgres:1').waitFor();
  await text('/var/lib/postgresql/data (persistent, 1 GB)').waitFor();
  const { role, container } = await app('/shop/db');
  assert.deepEqual([role, container.volumes[0].persistent.size], ['shop', 1024]);
  await button('Edit').click();
  assert.equal(await label('Network mode').inputValue(), 'container');
});
