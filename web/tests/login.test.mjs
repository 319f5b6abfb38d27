//! Accounts: a page asks for one, and keeps no secret.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { browse, Cluster, open } from './cluster.mjs';

let cluster;
let browser;

before(async () => {
  cluster = await Cluster.start({ agents: 0, account: 'ops:hidden words' });
  browser = await browse();
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

test('an account lets somebody in until he logs out', async () => {
  const [address] = cluster.masters;
  const page = await open(browser, address);
  await page.goto(`http://${address}/ui/agents`);
  const dialog = page.getByRole('dialog', { name: 'Log in' });
  await dialog.getByLabel('Username').fill('ops');
  assert.equal(await page.getByText('Request failed').count(), 0);
  await dialog.getByLabel('Password').fill('something else');
  await dialog.getByRole('button', { name: 'Log in' }).click();
  await dialog.getByRole('alert').waitFor();
  await dialog.getByLabel('Password').fill('hidden words');
  await dialog.getByRole('button', { name: 'Log in' }).click();
  await page.getByText('No agents registered').waitFor();

  await page.reload();
  await page.getByText('No agents registered').waitFor();
  const kept = await page.evaluate(() => JSON.stringify({ ...localStorage, ...sessionStorage }) + document.cookie + location.href);
  assert.ok(!kept.includes('hidden'), kept);

  await page.getByText('ops', { exact: true }).click();
  await page.getByRole('button', { name: 'Log out' }).click();
  await dialog.waitFor();
  assert.deepEqual(page.wrong, []);
});

test('the terminal asks for an account, and its WebSocket uses the session', async () => {
  const [address] = cluster.masters;
  const page = await open(browser, address);
  await page.goto(`http://${address}/ui/shell/framework/task`);
  const dialog = page.getByRole('dialog', { name: 'Log in' });
  await dialog.getByLabel('Username').fill('ops');
  await dialog.getByLabel('Password').fill('hidden words');
  await dialog.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('status').getByText('Task not found').waitFor();
  assert.deepEqual(page.wrong, []);
});
