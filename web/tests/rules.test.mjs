//! What holds on every page: it loads little, and outlives its master.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { browse, Cluster, open, until } from './cluster.mjs';

let cluster;
let browser;

before(async () => {
  cluster = await Cluster.start({ masters: 3 });
  browser = await browse();
  void cluster.tepui('run', '--name=web.1', '--', 'sh', '-c', 'echo hello; sleep 1000');
  await until('a task', async () => (await cluster.ask('tepui/v1/overview')).tasks.running === 1);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

test('the first screen has at most 80 KB', () => {
  const dist = new URL('../dist/cluster/', import.meta.url);
  const html = readFileSync(new URL('index.html', dist), 'utf8');
  const files = [...html.matchAll(/(?:src|href)="\.\/(assets\/[^"]+)"/g)].map((it) => it[1]);
  assert.ok(files.length >= 2 && readdirSync(dist).length > 0);
  const sizes = [html, ...files.map((it) => readFileSync(new URL(it, dist)))].map((it) => gzipSync(it).length);
  const sum = sizes.reduce((one, other) => one + other);
  assert.ok(sum <= 80_000, `${sum} bytes`);
});

// The last: a master is missing afterwards.
test('a page goes on when its master dies', async () => {
  const state = await cluster.ask('tepui/v1/masters');
  const leader = state.masters.find((it) => it.role === 'leader').address;
  const page = await open(browser, leader);
  await page.goto(`http://${leader}/ui/tasks?where=web`);
  const task = page.getByRole('table', { name: 'Tasks' }).getByRole('link', { name: 'web.1', exact: true });
  await task.waitFor();
  await page.getByRole('link', { name: /Leader: / }).waitFor();
  cluster.kill(leader);
  await page.getByText(/Cannot connect to the master/).waitFor();
  await page.waitForURL((url) => url.host !== leader && url.search === '?where=web');
  await task.waitFor();
  await page.getByRole('link', { name: /Leader: / }).waitFor();
});
