//! Services, as people run them by the pages alone: found by what is written there.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, beforeEach, test } from 'node:test';
import { browse, Cluster, open, until, violations } from './cluster.mjs';

let cluster;
let browser;
let page;
let home;

before(async () => {
  cluster = await Cluster.start({ services: 1 });
  browser = await browse();
  home = `http://${cluster.services[0]}/`;
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  page = await open(browser, cluster.services[0]);
  await page.goto(home);
});

afterEach(async () => {
  assert.deepEqual(page.wrong, []);
  await page.context().close();
});

const link = (name, exact = false) => page.getByRole('link', { name, exact });
const button = (name) => page.getByRole('button', { name, exact: true });
const label = (name) => page.getByLabel(name, { exact: true });
const text = (words) => page.getByText(words).first();
const heading = (name) => page.getByRole('heading', { name, exact: true });
const region = (name) => page.getByRole('region', { name, exact: true });
const dialog = () => page.getByRole('dialog');
const confirm = (verb) => dialog().getByRole('button', { name: verb, exact: true }).click();
const app = async (id) => (await cluster.serviceAsk(`v2/apps${id}`)).app;
const define = (body) => cluster.serviceAsk('v2/apps', 'POST', { cpus: 0.1, mem: 16, ...body });
const settled = (id, running) =>
  until(`${running} of ${id}`, async () => {
    const it = await app(id);
    return it.tasksRunning === running && it.deployments.length === 0;
  });

test('a web server, from nothing to its page', async () => {
  await button('Create service').click();
  await label('ID').fill('/shop/web');
  await label('Command').fill('echo serving at $PORT0; exec python3 -m http.server $PORT0');
  await label('Instances').fill('2');
  await label('Memory (MB)').fill('32');
  await button('Add variable').click();
  await label('Variable name').fill('LEVEL');
  await label('Variable value').fill('info');
  await button('Preview').click();
  await page.getByRole('region', { name: 'Preview' }).getByText('Scale /shop/web').waitFor();
  assert.equal((await cluster.serviceAsk('v2/apps')).apps.length, 0);
  await button('Create service').click();
  await heading('/shop/web').waitFor();
  await text('2 of 2 instances running').waitFor();
  // Nothing in the definition says that the port serves HTTP, so it is no link.
  const address = (await region('URLs').getByText(/^tcp:/).first().innerText()).replace('tcp:', 'http:');
  await until('an answer', async () => (await fetch(address)).ok);
  assert.deepEqual((await app('/shop/web')).env, { LEVEL: 'info' });
  await page.getByRole('table', { name: 'Instances' }).getByRole('link', { name: 'Logs' }).first().click();
  await text(/serving at \d+/).waitFor();
  await link('Files').click();
  await link('stdout', true).waitFor();
});

test('the endpoints of an app are listed with their state', async () => {
  await link('/shop/web').click();
  assert.equal(await link('Console').getAttribute('href'), `http://${cluster.masters[0]}/ui/services/`);
  await link('Endpoints', true).click();
  const table = page.getByRole('table', { name: 'Endpoints' });
  for (const task of (await app('/shop/web')).tasks) {
    await table.getByRole('row').filter({ hasText: `:${task.ports[0]}` }).getByText('ready').waitFor();
  }
});

test('balancers and route errors are shown as text', async () => {
  const error = 'HAPROXY_0_VHOST: "<b>shop</b>" is not a host name';
  await page.route('**/tepui/v1/endpoints?*', async (route) => {
    const json = await (await route.fetch()).json();
    Object.assign(json.services[0], { balancers: ['edge-1', 'edge-2'], route_errors: [error] });
    await route.fulfill({ json });
  });
  await link('/shop/web').click();
  await text(`Route disabled: ${error}`).waitFor();
  await link('Endpoints', true).click();
  await text('edge-1, edge-2').waitFor();
  await page.unrouteAll({ behavior: 'wait' });
});

test('what is wrong in a form is said at its field', async () => {
  await button('Create service').click();
  await label('ID').fill('/Wrong Name');
  await label('Command').fill('true');
  await button('Create service').click();
  await page.getByRole('alert').waitFor();
  assert.equal(await page.locator('[name=id]').getAttribute('aria-invalid'), 'true');
});

test('more instances, none, and some again', async () => {
  await link('/shop/web').click();
  await button('Scale').click();
  await dialog().getByText('/shop/web').first().waitFor();
  await dialog().getByLabel('Instances').fill('3');
  await dialog().getByText('tepui service scale /shop/web 3').waitFor();
  await confirm('Scale');
  await text('3 of 3 instances running').waitFor();
  await button('Suspend').click();
  await dialog().getByText('3 instances will be stopped').waitFor();
  await confirm('Suspend');
  await text('suspended').waitFor();
  await button('Resume').click();
  await until('the former number', async () => (await dialog().getByLabel('Instances').inputValue()) === '3');
  await dialog().getByLabel('Instances').fill('1');
  await confirm('Resume');
  await text('1 of 1 instance running').waitFor();
  await settled('/shop/web', 1);
});

test('a restart replaces what runs, and a kill one of them', async () => {
  const [before] = (await app('/shop/web')).tasks;
  await link('/shop/web').click();
  await button('Restart').click();
  await confirm('Restart');
  await until('another instance', async () => (await app('/shop/web')).tasks.every((it) => it.id !== before.id));
  await settled('/shop/web', 1);
  const [now] = (await app('/shop/web')).tasks;
  await page.getByRole('row').filter({ has: page.getByTitle(now.id) }).getByRole('button', { name: 'Kill' }).click();
  await confirm('Kill');
  await until('the next one', async () => (await app('/shop/web')).tasks.some((it) => it.id !== now.id && it.state === 'TASK_RUNNING'));
});

test('a form changes what it shows, and nothing else', async () => {
  const all = { id: '/kept', cmd: 'sleep 1000', backoffFactor: 2, killSelection: 'OLDEST_FIRST', taskKillGracePeriodSeconds: 7, fetch: [{ uri: 'file:///etc/hostname', extract: false }], dependencies: [], labels: { a: '1' }, upgradeStrategy: { minimumHealthCapacity: 0.5, maximumOverCapacity: 0.5, inPlace: true }, portDefinitions: [{ port: 0, name: 'http', labels: { VIP_0: 'kept:80' } }] };
  await define(all);
  await settled('/kept', 1);
  const { version, versionInfo, tasks, ...before } = await app('/kept');
  await link('/kept').click();
  await button('Edit').click();
  await button('Add label').click();
  await label('Label name').last().fill('team');
  await label('Label value').last().fill('shop');
  await label('CPUs').fill('0.2');
  await button('Save changes').click();
  await heading('/kept').waitFor();
  await settled('/kept', 1);
  const { version: newer, versionInfo: info, tasks: now, ...found } = await app('/kept');
  assert.deepEqual(found, { ...before, cpus: 0.2, labels: { a: '1', team: 'shop' } });

  await button('Edit').click();
  await button('JSON or YAML').click();
  const json = label('JSON or YAML definition');
  const written = JSON.parse(await json.inputValue());
  delete written.labels.a;
  await json.fill(`${JSON.stringify(written)} x`);
  await button('Save changes').click();
  await page.getByRole('alert').getByText('Invalid JSON').waitFor();
  await json.fill(JSON.stringify(written));
  await button('Preview').click();
  await page.getByRole('region', { name: 'Diff' }).getByText('"a": "1"').waitFor();
  await button('Save changes').click();
  await until('the change', async () => (await app('/kept')).labels.a === undefined);
  assert.equal((await app('/kept')).backoffFactor, 2);
});

test('a version that was better', async () => {
  await link('/kept').click();
  await link('Versions').click();
  await page.getByRole('region', { name: 'Diff' }).waitFor();
  const row = page.getByRole('row').filter({ hasText: 'created' });
  await row.getByRole('button', { name: 'Compare' }).click();
  await page.getByRole('region', { name: 'Diff' }).getByText('"team": "shop"').waitFor();
  await row.getByRole('button', { name: 'Roll back' }).click();
  await dialog().getByText('"cpus": 0.1').waitFor();
  await confirm('Roll back');
  await until('the first definition', async () => (await app('/kept')).cpus === 0.1);
  assert.deepEqual((await app('/kept')).labels, { a: '1' });
});

test('why does nothing start?', async () => {
  await define({ id: '/huge', cmd: 'sleep 1000', cpus: 64 });
  await page.getByRole('row', { name: /huge/ }).getByText('fits on no agent').waitFor();
  await link('/huge').click();
  await text(/This service fits on no agent: /).waitFor();
  await link('View details').click();
  await text('Each instance requires 64 CPUs').waitFor();
  await page.getByRole('table', { name: 'Agents' }).getByRole('row', { name: /127.0.0.1 insufficient CPU/ }).waitFor();
  // Its first deployment cannot end, and is no hindrance.
  await button('Edit').click();
  await label('CPUs').fill('0.1');
  await button('Save changes').click();
  await text('1 of 1 instance running').waitFor();
});

test('what did it say before it failed?', async () => {
  await define({ id: '/broken', cmd: 'echo no table called orders >&2; exit 3', backoffSeconds: 60 });
  await link('/broken').click();
  await text('exited with status 3').waitFor();
  await link('View logs').click();
  await text('no table called orders').waitFor();
  await page.goBack();
  await link('Events').click();
  await page.getByRole('list', { name: 'Events' }).getByText(/failed: .*status 3/).first().waitFor();
  await link('Explain').click();
  await button('Start now').click();
  await until('another try', async () => /_app\.2$/.test((await app('/broken')).lastTaskFailure.taskId));
});

test('the logs of all instances are followed together', async () => {
  // An instance writes a line in two parts, and exits once a file with its task ID exists.
  const cmd = `printf '<b>first</b> '; sleep 0.2; echo half; until [ -e ${cluster.folder}/$MESOS_TASK_ID ]; do sleep 0.1; done; printf 'last words' >&2; exit 4`;
  await define({ id: '/chatty', cmd, instances: 2 });
  await settled('/chatty', 2);
  const [one, other] = (await app('/chatty')).tasks.map((it) => it.id);
  const tag = (id) => id.replace('._app', '').slice(-8);
  const log = page.getByRole('log');
  await page.goto(`${home}ui/apps/chatty?tab=logs`);
  for (const id of [one, other]) await log.getByText(`${tag(id)} <b>first</b> half`).waitFor();
  writeFileSync(join(cluster.folder, one), '');
  await log.getByText(`${tag(one)} last words`).waitFor();
  await until('the replacement', async () => (await log.getByText('<b>first</b> half').count()) === 3);
  await label('Filter log lines').fill('LAST WORDS');
  await until('one line', async () => (await log.getByRole('link').count()) === 1);
  // The failed instance is also there for a user who comes later.
  await page.reload();
  await log.getByText(`${tag(one)} last words`).waitFor();
  await label('Instance').selectOption(other);
  await text('No lines match this filter').waitFor();
});

test('a failing release shows why, and is rolled back from its page', async () => {
  const serving = (await app('/chatty')).tasks.map((it) => it.id);
  await cluster.serviceAsk('v2/apps/chatty', 'PUT', { cmd: 'echo no module named flask >&2; exit 1', backoffSeconds: 60 });
  await link('/chatty').click();
  const deployment = region('Deployment');
  await deployment.getByText('This release is failing').waitFor();
  await deployment.getByText('exited with status 1').waitFor();
  await deployment.getByRole('log').getByText('no module named flask').waitFor();
  await deployment.getByRole('row', { name: /current 0 0 [12]$/ }).waitFor();
  await deployment.getByRole('row', { name: /outdated 0 2 0$/ }).waitFor();
  await deployment.getByRole('button', { name: 'Roll back' }).click();
  await confirm('Roll back');
  await deployment.getByRole('row', { name: /current 0 2 0$/ }).waitFor();
  await deployment.getByText('This release is failing').waitFor({ state: 'detached' });
  await settled('/chatty', 2);
  assert.deepEqual((await app('/chatty')).tasks.map((it) => it.id), serving);

  // After two bad releases, the way back skips the first.
  const { cmd } = await app('/chatty');
  for (const status of [5, 6]) await cluster.serviceAsk('v2/apps/chatty?force=true', 'PUT', { cmd: `exit ${status}`, backoffSeconds: 60 });
  await deployment.getByText('exited with status 6').waitFor();
  await deployment.getByRole('button', { name: 'Roll back' }).click();
  await confirm('Roll back');
  await until('the good version', async () => (await app('/chatty')).cmd === cmd);
  await settled('/chatty', 2);

  await cluster.serviceAsk('v2/apps/chatty', 'PUT', { cmd: 'exit 2', upgradeStrategy: { minimumHealthCapacity: 1, maximumOverCapacity: 1, maxFailures: 0 } });
  await deployment.getByText('The last release was rolled back').waitFor();
  await deployment.getByText('exited with status 2').waitFor();
});

test('an instance in its grace period says so', async () => {
  await define({ id: '/slow', cmd: 'sleep 1000', healthChecks: [{ protocol: 'HTTP', path: '/', gracePeriodSeconds: 600 }] });
  await page.getByRole('row', { name: /slow/ }).getByText('in grace period').waitFor();
  await link('/slow').click();
  await page.getByRole('table', { name: 'Instances' }).getByText('in grace period').waitFor();
  await region('Deployment').getByRole('row', { name: /current 1 0 0$/ }).waitFor();
});

test('the form sets volumes, secrets and fetched files', async () => {
  const group = (name) => page.getByRole('group', { name, exact: true });
  const field = (name, within) => group(within).getByLabel(name, { exact: true });
  const createSecret = async (name) => {
    await dialog().getByLabel('Name').fill(name);
    await confirm('Create secret');
  };
  await button('Create service').click();
  await label('ID').fill('/data/store');
  await label('Command').fill('true');
  await label('Instances').fill('0');
  await button('Create secret').click();
  await dialog().getByLabel('Value').fill('hunter2');
  await createSecret('../apps/kept');
  await dialog().getByText('Invalid name').waitFor();
  await createSecret('shop/db');
  await button('Add variable').click();
  await label('Variable name').fill('DB');
  await label('Variable value').fill('orders');
  await button('Add secret variable').click();
  // On its way, the name equals that of the plain variable.
  await field('Variable', 'Secret variable 1').pressSequentially('DB_PASSWORD');
  await field('Secret', 'Secret variable 1').selectOption('shop/db');
  await button('Add secret file').click();
  await field('File path', 'Secret file 1').fill('password');
  await field('Secret', 'Secret file 1').selectOption('shop/db');
  for (const [number, path] of ['config', 'remote'].entries()) {
    await button('Add volume').click();
    await field('Container path', `Volume ${number + 1}`).fill(path);
  }
  await field('Host path', 'Volume 1').fill('/etc/shop');
  await field('Access', 'Volume 1').selectOption('RO');
  await field('Volume type', 'Volume 2').selectOption('external');
  await field('Volume name', 'Volume 2').fill('orders');
  await field('Driver', 'Volume 2').fill('rclone');
  await button('JSON or YAML').click();
  const { container } = JSON.parse(await label('JSON or YAML definition').inputValue());
  assert.deepEqual(container.volumes[2].external, { name: 'orders', provider: 'dvdi', options: { 'dvdi/driver': 'rclone' } });
  await button('Form').click();
  await field('Volume type', 'Volume 2').selectOption('persistent');
  await field('Size (MB)', 'Volume 2').fill('64');
  await label('Role').fill('data');
  await button('Add file').click();
  await label('URI').fill('file:///etc/hostname');
  await label('Extract archive').uncheck();
  assert.deepEqual(await violations(page), []);
  await button('Create service').click();
  await heading('/data/store').waitFor();
  const created = await app('/data/store');
  assert.deepEqual(created.env, { DB: 'orders', DB_PASSWORD: { secret: 'secret0' } });
  assert.deepEqual(created.secrets, { secret0: { source: 'shop/db' } });
  const [file, host, persistent] = created.container.volumes;
  assert.deepEqual(file, { containerPath: 'password', secret: 'secret0' });
  assert.deepEqual(host, { containerPath: 'config', hostPath: '/etc/shop', mode: 'RO' });
  assert.equal(persistent.persistent.size, 64);
  assert.deepEqual(created.fetch.map((it) => [it.uri, it.extract]), [['file:///etc/hostname', false]]);

  await settled('/data/store', 0);
  await button('Edit').click();
  await button('Remove secret variable 1').click();
  await button('Remove secret file 1').click();
  await button('Save changes').click();
  await heading('/data/store').waitFor();
  const changed = await app('/data/store');
  assert.deepEqual([changed.env, changed.secrets, changed.container.volumes], [{ DB: 'orders' }, undefined, [host, persistent]]);
});

test('a deployment that hangs is taken back', async () => {
  await cluster.serviceAsk('v2/apps/kept', 'PUT', { cpus: 32 });
  await link('Deployments').click();
  const one = page.getByRole('article', { name: 'Deployment of /kept' });
  await one.getByText('Restart /kept').waitFor();
  await one.getByText('1 waiting').waitFor();
  await one.getByRole('button', { name: 'Roll back' }).click();
  await confirm('Roll back');
  await until('what was before', async () => (await app('/kept')).cpus === 0.1);
  await one.waitFor({ state: 'detached' });
  await heading('Recent deployments').waitFor();

  await cluster.serviceAsk('v2/apps/kept', 'PUT', { cpus: 32 });
  await one.getByRole('button', { name: 'Cancel' }).click();
  await confirm('Cancel deployment');
  await until('its end', async () => (await cluster.serviceAsk('v2/deployments')).every((it) => !it.affectedApps.includes('/kept')));
  assert.equal((await app('/kept')).cpus, 32);
});

test('a group as a whole', async () => {
  await button('Create group').click();
  await dialog().getByLabel(/Name/).fill('team');
  await confirm('Create group');
  await link('/team').click();
  await text('No services in this group').waitFor();
  await define({ id: '/team/one', cmd: 'sleep 1000' });
  await define({ id: '/team/two', cmd: 'sleep 1000', instances: 2 });
  // Without a reload.
  await text('3 of 3 instances running').waitFor();
  await button('Scale').click();
  await dialog().getByText('2 → 4').waitFor();
  await confirm('Scale');
  await text('6 of 6 instances running').waitFor();
  await button('Delete').click();
  await dialog().getByText('6 instances will be stopped').waitFor();
  await confirm('Delete');
  await heading('Services').waitFor();
  await until('none of it is shown', async () => (await page.getByRole('link', { name: '/team' }).count()) === 0);
  assert.ok((await cluster.serviceAsk('v2/apps')).apps.every((it) => !it.id.startsWith('/team')));
});

test('what is destroyed is named before', async () => {
  await link('/broken').click();
  await button('Delete').click();
  await dialog().getByRole('heading', { name: 'Delete /broken?' }).waitFor();
  await dialog().getByRole('button', { name: 'Cancel' }).click();
  await button('Delete').click();
  await confirm('Delete');
  await heading('Services').waitFor();
  await link('/broken').waitFor({ state: 'detached' });
});

test('somebody looks for an app, and reads on while others change', async () => {
  const filter = page.getByLabel('Filter services');
  const names = async () => (await page.getByRole('table', { name: 'Services' }).locator('tbody .name').allInnerTexts()).join();
  for (const [where, expected] of [
    ['HUGE', '/huge'],
    ['labels.a=1', '/kept'],
    ['cpus>=1', '/kept'],
    ['id=/shop/web', '/shop/web'],
  ]) {
    await filter.fill(where);
    await until(where, async () => (await names()) === expected);
  }
  await page.getByRole('table', { name: 'Services' }).hover();
  await cluster.serviceAsk('v2/apps/shop/web', 'PUT', { instances: 2 });
  await text('2 of 2').waitFor();
  await page.keyboard.press('Control+k');
  await page.getByRole('combobox').fill('kept');
  await page.getByRole('option', { name: /kept/ }).waitFor();
  await page.keyboard.press('Enter');
  await heading('/kept').waitFor();
});
