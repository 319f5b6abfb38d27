//! What people ask of a cluster, found as they would find it: by what is written on the page.

import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, test } from 'node:test';
import { browse, Cluster, open, until } from './cluster.mjs';

let cluster;
let browser;
let page;

before(async () => {
  cluster = await Cluster.start();
  browser = await browse();
  // Two that last, three that fail, and one that no agent has room for; one after the other, so that each finds an offer.
  const running = (count) => until(`${count} tasks to run`, async () => (await cluster.ask('tepui/v1/overview')).tasks.running === count);
  void cluster.tepui('run', '--name=web.1', '--cpus=1', '--mem=512', '--', 'sh', '-c', 'echo ready to serve; sleep .1; echo no cache >&2; sleep .1; echo serving without; sleep 1000');
  await running(1);
  void cluster.tepui('run', '--name=cache.1', '--mem=64', '--', 'sleep', '1000');
  await running(2);
  for (const at of [1, 2, 3]) await cluster.tepui('run', `--name=report.${at}`, '--', 'sh', '-c', 'echo no rows for today >&2; exit 3');
  void cluster.tepui('run', '--name=huge.1', '--cpus=64', '--patience=0', '--', 'true');
  await until('the one that waits', async () => (await cluster.ask('tepui/v1/list/frameworks?where=state=active')).matched === 3);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  page = await open(browser, cluster.masters[0]);
  await page.goto(`http://${cluster.masters[0]}/`, { waitUntil: 'load' });
});

afterEach(async () => {
  assert.deepEqual(page.wrong, []);
  await page.context().close();
});

const link = (name) => page.getByRole('link', { name });
const button = (name) => page.getByRole('button', { name, exact: true });
const text = (words) => page.getByText(words).first();
const tab = (name) => page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name });

test('why does my task not start?', async () => {
  await tab('Tasks').click();
  await link('Explain').click();
  const choice = page.getByLabel('Framework');
  const waiting = (await cluster.ask('tepui/v1/list/frameworks?where=state=active running=0')).rows[0];
  await choice.selectOption(waiting.id);
  await text('Framework is connected').waitFor();
  await text('Declining offers').waitFor();
});

test('unrelated failures are listed, and blamed on no agent', async () => {
  await text('No issues').waitFor();
  await tab('Tasks').click();
  await button('failed').click();
  await page.getByRole('table', { name: 'Tasks' }).getByRole('link', { name: 'web.1', exact: true }).waitFor({ state: 'detached' });
  await page.getByRole('table', { name: 'Tasks' }).getByRole('link', { name: 'report.1', exact: true }).waitFor();
});

test('what did this task print before it died?', async () => {
  await tab('Tasks').click();
  await page.getByRole('table', { name: 'Tasks' }).getByRole('link', { name: 'report.2', exact: true }).click();
  await text('exited with status 3').waitFor();
  await text('no rows for today').waitFor();
});

test('what did it say then, and before that?', async () => {
  await tab('Tasks').click();
  await page.getByRole('table', { name: 'Tasks' }).getByRole('link', { name: 'web.1', exact: true }).click();
  const log = page.getByRole('log');
  const lines = () => log.locator('.stdout, .stderr').allInnerTexts();
  const told = (text) => until(text, async () => (await lines()).map((it) => it.trim()).join() === text);
  await told('ready to serve,no cache,serving without');
  await page.getByRole('button', { name: 'stderr', exact: true }).click();
  await told('no cache');
  await page.getByRole('button', { name: 'combined' }).click();
  await page.getByRole('searchbox', { name: /Search logs/ }).fill('CACHE');
  await page.keyboard.press('Enter');
  await page.getByRole('button', { name: /no cache/ }).click();
  await log.locator('.marked').getByText('no cache').waitFor();
  await told('ready to serve,no cache,serving without');
});

test('what failed a moment ago?', async () => {
  await link(/report\.3 failed on/).click();
  await text('no rows for today').waitFor();
});

test('who uses all the memory?', async () => {
  await tab('Frameworks').click();
  await button('Memory').click();
  const first = page.getByRole('table', { name: 'Frameworks' }).getByRole('row').nth(1);
  await until('the largest to be first', async () => (await first.innerText()).includes('512 MB'));
});

test('what happened a while ago?', async () => {
  await tab('Events').click();
  await page.getByLabel('From').fill('20m');
  await page.getByLabel('From').press('Enter');
  await text(/report\.\d.*failed/).waitFor();
});

test('who leads?', async () => {
  await link(`Leader: ${cluster.masters[0]}`).click();
  await page.getByRole('heading', { name: 'Masters' }).waitFor();
  await text('1 of 1 voter reachable').waitFor();
});

test('where does it run?', async () => {
  const jump = page.getByRole('combobox', { name: /task, agent/ });
  // A page that has just been loaded does not listen to keys yet.
  await until('the page to take the key', async () => {
    if (await jump.isVisible()) return true;
    await page.keyboard.press('Control+k');
    return false;
  });
  await jump.fill('web.1');
  await page.getByRole('option', { name: /task web\.1/ }).waitFor();
  await page.keyboard.press('Enter');
  await text('ready to serve').waitFor();
  await page.getByRole('complementary', { name: 'Task details' }).getByText('Agent', { exact: true }).waitFor();
});

test('where does it run, without a mouse?', async () => {
  await tab('Tasks').click();
  await page.getByRole('table', { name: 'Tasks' }).getByRole('link', { name: 'web.1', exact: true }).waitFor();
  await page.keyboard.press('/');
  await page.keyboard.type('web.1');
  // The keys come before the rows that they mean.
  for (const key of ['Escape', 'j', 'Enter']) await page.keyboard.press(key);
  await text('ready to serve').waitFor();
});

test('what keeps failing?', async () => {
  await tab('Tasks').click();
  await button('Group by name and reason').click();
  await page.waitForURL(/where=state%3Dfailed/);
  await page.getByRole('table', { name: 'Tasks' }).getByText('exited with status 3').first().waitFor();
});

test('would 16 cpus and 64 GB fit anywhere?', async () => {
  await tab('Tasks').click();
  await link('Explain').click();
  await page.getByLabel('CPUs').fill('16');
  await page.getByLabel('Memory').fill('64G');
  await button('Check').click();
  await text('Fits on no agent').waitFor();
  await page.getByLabel('CPUs').fill('1');
  await page.getByLabel('Memory').fill('100');
  await button('Check').click();
  await text('Fits on 1 agent now').waitFor();
});

test('who hoards offers, whose quota is full?', async () => {
  await tab('Frameworks').click();
  await button('Offers').waitFor();
  await tab('Roles').click();
  await button('Edit *').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('CPUs limit').fill('1');
  await dialog.getByText('tepui quota set').waitFor();
  await dialog.getByRole('button', { name: 'Cancel' }).click();
});

test('who killed it?', async () => {
  await tab('Tasks').click();
  await page.getByRole('table', { name: 'Tasks' }).getByRole('link', { name: 'cache.1', exact: true }).click();
  await button('Kill').click();
  const dialog = page.getByRole('dialog');
  assert.equal(await dialog.getByRole('button', { name: 'Cancel' }).evaluate((it) => it === document.activeElement), true);
  await dialog.getByText('tepui kill cache.1').waitFor();
  await dialog.getByRole('button', { name: 'Kill' }).click();
  await text('exited').or(text('terminated')).waitFor();
  await tab('Events').click();
  await text(/cache\.1/).waitFor();
});

// The last: nothing runs afterwards.
test('can I switch this machine off?', async () => {
  await tab('Agents').click();
  await page.getByRole('table', { name: 'Agents' }).getByRole('row').nth(1).getByRole('link').first().click();
  await button('Drain').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByText(/tepui agent drain \S+ --migrate/).waitFor();
  await dialog.getByRole('listitem').filter({ hasText: /web\.1.*stopped at the deadline/ }).waitFor();
  await dialog.getByRole('button', { name: 'Drain' }).click();
  await text(/to move or finish\. Deadline/).waitFor();
  // The task of `tepui run` does not move, so an immediate drain takes over.
  await button('Drain').click();
  await dialog.getByLabel(/Immediately/).check();
  await dialog.getByText(/will be killed/).waitFor();
  await dialog.getByRole('button', { name: 'Drain' }).click();
  await text('safe to shut down').waitFor();
});
