//! What holds on every page of services: it can be used by everybody, loads little, asks for an account where there are
//! some, and outlives the process that leads.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { browse, Cluster, open, until, violations, widthOf } from './cluster.mjs';

let cluster;
let browser;
let task;

before(async () => {
  cluster = await Cluster.start({ services: 2, account: 'ops:hidden words' });
  browser = await browse();
  const define = (body) => cluster.serviceAsk('v2/apps', 'POST', { cpus: 0.1, mem: 16, cmd: 'echo up; sleep 1000', ...body });
  await define({ id: '/shop/web', instances: 2, labels: { team: 'shop' }, env: { LEVEL: 'info' }, healthChecks: [{ protocol: 'COMMAND', command: { value: 'true' } }], constraints: [['hostname', 'LIKE', '.*']] });
  await define({ id: '/huge', cpus: 64 });
  await define({ id: '/broken', cmd: 'exit 3' });
  await until('the second version', async () => (await cluster.serviceAsk('v2/apps/shop/web', 'PUT', { env: {} })).version);
  [task] = await until('an instance', async () => (await cluster.serviceAsk('v2/tasks?status=running')).tasks.filter((it) => it.appId === '/shop/web'));
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

/** Whoever comes with a password in the address is let in as by the dialog. */
async function logIn(page, address) {
  await page.goto(`http://${address}/ui/`);
  const dialog = page.getByRole('dialog', { name: 'Log in' });
  await dialog.getByLabel('Username').fill('ops');
  await dialog.getByLabel('Password').fill('hidden words');
  await dialog.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('link', { name: '/huge' }).waitFor();
}

const pages = () => [
  ...['', 'groups/shop', 'deployments', 'volumes', 'create', 'create?as=json', 'edit/shop/web', 'apps/huge?tab=explain', 'apps/broken'],
  ...['overview', 'logs', 'endpoints', 'configuration', 'versions', 'explain', 'events'].map((it) => `apps/shop/web?tab=${it}`),
  `instances/${task.id}?agent=${task.slaveId}`,
  `instances/${task.id}?agent=${task.slaveId}&tab=files`,
];

// The console's tests check the same pages in both themes.
test('no page of services keeps anybody out', async () => {
  const [, address] = cluster.services;
  const page = await open(browser, address, { colorScheme: 'dark' });
  await logIn(page, address);
  const found = [];
  for (const path of pages()) {
    await page.goto(`http://${address}/ui/${path}`);
    await page.getByRole('main').getByRole('heading').first().waitFor();
    for (const it of await violations(page)) found.push(`${path}: ${it}`);
  }
  await page.goto(`http://${address}/ui/apps/huge`);
  for (const verb of ['Scale', 'Delete']) {
    await page.getByRole('button', { name: verb, exact: true }).click();
    await page.getByRole('dialog').waitFor();
    for (const it of await violations(page)) found.push(`${verb}: ${it}`);
    await page.keyboard.press('Escape');
  }
  assert.deepEqual(found, []);
  assert.deepEqual(page.wrong, []);
  await page.context().close();
});

test('no page of services is wider than a small phone', async () => {
  const [address] = cluster.services;
  const page = await open(browser, address, { viewport: { width: 320, height: 700 } });
  await logIn(page, address);
  for (const path of pages()) {
    await page.goto(`http://${address}/ui/${path}`);
    const width = await widthOf(page);
    assert.ok(width <= 320, `${path} is ${width} wide`);
  }
  await page.context().close();
});

test('the first screen of services has at most 80 KB', () => {
  const dist = new URL('../dist/services/', import.meta.url);
  const html = readFileSync(new URL('index.html', dist), 'utf8');
  const files = [...html.matchAll(/(?:src|href)="\.\/(assets\/[^"]+)"/g)].map((it) => it[1]);
  assert.ok(files.length >= 2);
  const sizes = [html, ...files.map((it) => readFileSync(new URL(it, dist)))].map((it) => gzipSync(it).length);
  const sum = sizes.reduce((one, other) => one + other);
  assert.ok(sum <= 80_000, `${sum} bytes`);
});

// The last: a process is missing afterwards.
test('who has logged in reads on when the leader dies', async () => {
  const [leader, other] = cluster.services;
  const page = await open(browser, other);
  await logIn(page, other);
  await page.goto(`http://${other}/ui/instances/${task.id}?agent=${task.slaveId}`);
  await page.getByRole('log').getByText('up').waitFor();
  await page.getByRole('link', { name: 'Services', exact: true }).click();
  cluster.kill(leader);
  await until('another leader', async () => (await cluster.serviceAsk('v2/leader')).leader === other);
  await cluster.serviceAsk('v2/apps', 'POST', { id: '/later', cmd: 'sleep 1000', cpus: 0.1, mem: 16 });
  await page.getByRole('link', { name: '/later' }).waitFor();
  assert.deepEqual(page.wrong, []);
});
