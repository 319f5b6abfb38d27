//! The terminal of a task, and pods, whose containers have one each.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { browse, Cluster, open, until, violations } from './cluster.mjs';

let cluster;
let browser;
let master;

before(async () => {
  cluster = await Cluster.start({ services: 1 });
  browser = await browse();
  [master] = cluster.masters;
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

const button = (page, name) => page.getByRole('button', { name, exact: true });
const link = (page, name) => page.getByRole('link', { name, exact: true });
const shows = (page, text) => page.locator('.xterm-rows').getByText(text).first().waitFor();
const status = (page, text) => page.getByRole('status').getByText(text).waitFor();
const running = (where) => until(`a task with ${where}`, async () => (await cluster.ask(`tepui/v1/list/tasks?where=state=running ${where}`)).rows[0]);

/** Follows a link that opens a tab, and returns the address of that tab. */
async function terminalAddress(page) {
  const [tab] = await Promise.all([page.context().waitForEvent('page'), link(page, 'Terminal').first().click()]);
  await status(tab, 'connected');
  const address = tab.url();
  await tab.close();
  return address;
}

test('a shell in a task: vi, Ctrl-C, resize, paste, exit status and reconnect', async () => {
  // With its own home directory, the shell does not run this machine's .bashrc.
  void cluster.tepui('run', '--name=sleeper', `--env=HOME=${cluster.folder}`, '--', 'sleep', '1000');
  const task = await running('name=sleeper');
  const page = await open(browser, master);
  const scripts = [];
  page.on('request', (it) => scripts.push(it.url()));
  await page.goto(`http://${master}/ui/tasks/${task.framework}/${task.id}`);
  const address = await terminalAddress(page);
  assert.ok(!scripts.some((it) => it.includes('xterm')));
  await page.goto(address);
  await status(page, 'connected');
  const type = (text) => page.keyboard.type(text);

  const file = join(cluster.folder, 'note');
  await type(`vi ${file}; echo left $?\n`);
  await shows(page, /^~\s*$/);
  await type('ihello from vi');
  await page.keyboard.press('Escape');
  await type(':wq\n');
  await shows(page, 'left 0');
  assert.equal(readFileSync(file, 'utf8'), 'hello from vi\n');

  await type("sh -c 'echo waits $((1+1)); exec sleep 1000'\n");
  await shows(page, 'waits 2');
  await page.keyboard.press('Control+c');
  await type('echo interrupted $?\n');
  await shows(page, 'interrupted 130');

  const rows = () => page.locator('.xterm-rows > div').count();
  const tall = await rows();
  await page.setViewportSize({ width: 1000, height: 500 });
  await until('fewer rows', async () => (await rows()) < tall);
  await type(`until stty size | grep -q '^${await rows()} '; do sleep 0.1; done; echo resized $?\n`);
  await shows(page, 'resized 0');

  const paste = (text) =>
    page.locator('.xterm textarea').evaluate((element, data) => {
      const clipboardData = new DataTransfer();
      clipboardData.setData('text/plain', data);
      element.dispatchEvent(new ClipboardEvent('paste', { clipboardData, bubbles: true, cancelable: true }));
    }, text);
  await paste('A=refused\nB=refused');
  const refused = await page.getByRole('dialog').elementHandle();
  await button(page, 'Cancel').click();
  await paste('A=${A}one\nB=${B}two');
  // The browser may report the closing of the first dialog this late.
  await refused.evaluate((it) => it.dispatchEvent(new Event('close')));
  await page.getByRole('dialog', { name: 'Paste 2 lines?' }).getByRole('button', { name: 'Paste' }).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await type('\necho got $A $B\n');
  await shows(page, 'got one two');

  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme });
    const color = (selector) => page.locator(selector).evaluate((it) => getComputedStyle(it).color);
    await until(`the ${colorScheme} theme`, async () => (await color('.xterm-rows')) === (await color('body')));
    assert.deepEqual(await violations(page), []);
  }

  await type('exit 3\n');
  await status(page, 'The shell exited with status 3');
  await page.keyboard.press('Shift+Tab');
  await page.keyboard.press('Shift+Tab');
  await page.keyboard.press('Enter');
  await status(page, 'connected');
  await type('echo again $((2+2)); exit\n');
  await shows(page, 'again 4');
  await status(page, 'The shell exited with status 0');

  await page.goto(`http://${master}/ui/shell/${task.framework}/nothing`);
  await status(page, 'Task not found');
  assert.deepEqual(page.wrong, []);
});

test('a pod, from its creation to its deletion', async () => {
  const container = (name) => ({ name, exec: { command: { shell: `echo this is ${name} | tee ${name}.txt; exec sleep 1000` } }, resources: { cpus: 0.1, mem: 16 } });
  const pod = { id: '/shop/duo', environment: { HOME: cluster.folder }, containers: [{ ...container('web'), endpoints: [{ name: 'http', hostPort: 0 }] }, container('sidecar')] };
  const page = await open(browser, cluster.services[0]);
  const text = (words) => page.getByText(words).first().waitFor();
  const confirm = (verb) => page.getByRole('dialog').getByRole('button', { name: verb, exact: true }).click();
  const view = async () => (await cluster.serviceAsk('tepui/v1/pods/shop/duo')).app;
  const settled = (what, isDone) => until(what, async () => isDone(await view()) && (await view()).deployments.length === 0);
  await page.goto(`http://${cluster.services[0]}/ui/`);
  await button(page, 'Create pod').click();
  await page.getByLabel('JSON or YAML definition').fill(JSON.stringify(pod));
  await button(page, 'Preview').click();
  await page.getByRole('region', { name: 'Preview' }).getByText('Scale /shop/duo').waitFor();
  assert.deepEqual(await cluster.serviceAsk('v2/pods'), []);
  await button(page, 'Create pod').click();
  await text('1 of 1 instance running');
  await text('sidecar running');
  assert.deepEqual(await violations(page), []);

  await link(page, 'sidecar').click();
  await text('this is sidecar');
  assert.match(await terminalAddress(page), /\.sidecar\.1$/);
  await link(page, 'Files').click();
  await link(page, 'sidecar.txt').waitFor();

  // The masters show the same tasks as a group.
  const task = await running('name=web');
  const other = await open(browser, master);
  await other.goto(`http://${master}/ui/tasks/${task.framework}/${task.id}`);
  await other.getByText('this is web').waitFor();
  await other.getByRole('region', { name: 'Other tasks of the group' }).getByRole('link', { name: 'sidecar' }).click();
  await other.getByText('this is sidecar').waitFor();
  await link(other, 'Files').click();
  await link(other, 'sidecar.txt').waitFor();

  await link(page, '/shop/duo').click();
  await link(page, 'Containers').click();
  await page.getByRole('table', { name: 'Containers' }).getByText('http').waitFor();
  await link(page, 'Overview').click();
  await button(page, 'Kill').click();
  await confirm('Kill');
  await settled('a new task', (it) => it.tasksRunning === 1 && it.tasks[0].id !== task.id);
  await button(page, 'Scale').click();
  await page.getByRole('dialog').getByLabel('Instances').fill('2');
  await confirm('Scale');
  await text('2 of 2 instances running');

  await button(page, 'Edit').click();
  await page.getByLabel('JSON or YAML definition').and(page.locator('textarea')).fill(JSON.stringify({ ...pod, labels: { tier: 'front' } }));
  await button(page, 'Save changes').click();
  await settled('the label', (it) => it.labels.tier === 'front');
  await link(page, 'Versions').click();
  await page.getByRole('row').filter({ hasText: 'created' }).getByRole('button', { name: 'Roll back' }).click();
  await confirm('Roll back');
  await settled('the rollback', (it) => !it.labels.tier);
  await button(page, 'Delete').click();
  await confirm('Delete');
  await until('the deletion', async () => (await cluster.serviceAsk('v2/pods')).length === 0);
  assert.deepEqual([...page.wrong, ...other.wrong], []);
});
