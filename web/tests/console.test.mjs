//! The console, used from a master's address alone. The tests share one cluster and one login, and run in order.

import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import { AGENT_FLAGS, browse, Cluster, freePort, open, until, violations, widthOf } from './cluster.mjs';
import { allPages, logIn } from './pages.mjs';

const ACCOUNT = 'ops:correct horse';
const SERVE = 'exec python3 -m http.server --bind 127.0.0.1 $PORT0';

let cluster;
let browser;
let page;
let origin;
let balancerPort;

before(async () => {
  const agentFlags = () => [...AGENT_FLAGS, '--usage_interval=1secs'];
  [cluster, browser] = await Promise.all([Cluster.start({ services: 1, account: ACCOUNT, agentFlags }), browse()]);
  balancerPort = await cluster.startBalancer();
  origin = `http://${cluster.masters[0]}`;
  page = await open(browser, cluster.masters[0]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

afterEach(async () => {
  // `wrong` has script errors, and every request to another origin.
  assert.deepEqual(page.wrong.splice(0), []);
  assert.equal(await page.getByRole('dialog', { name: 'Log in' }).count(), 0);
  assert.equal(await page.getByText('Cannot connect').count(), 0);
});

const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const label = (name) => page.getByLabel(name, { exact: true });
const text = (words, within = page) => within.getByText(words).first();
const heading = (name) => page.getByRole('heading', { name, exact: true, level: 1 });
const navigation = () => page.getByRole('navigation', { name: 'Pages' });
const go = (name) => navigation().getByRole('link', { name }).click();
const row = (table, words) => page.getByRole('table', { name: table }).getByRole('row').filter({ hasText: words }).first();
const newTab = async (link) => (await Promise.all([page.context().waitForEvent('page'), link.click()]))[0];
const app = async () => (await cluster.gatewayAsk('marathon/v2/apps/shop/web')).app;
const deployed = () => until('the end of the deployment', async () => (await app()).deployments.length === 0);

async function search(words) {
  await page.keyboard.press('Control+k');
  await page.getByRole('combobox', { name: /Service, job, route/ }).fill(words);
  const options = page.getByRole('dialog', { name: 'Search' }).getByRole('option');
  await options.first().waitFor();
  return options;
}

test('one login opens every section', async () => {
  await page.goto(origin);
  await logIn(page, ACCOUNT);
  const entries = ['Overview', 'Services', 'Jobs', 'Routes', 'Secrets', 'Tasks', 'Agents', 'Hosts', 'Frameworks', 'Roles', 'Events', 'Masters'];
  assert.deepEqual(await navigation().getByRole('link').allInnerTexts(), entries);
  await page.getByRole('group', { name: 'Services' }).waitFor();
  assert.equal(await page.getByRole('group', { name: 'Jobs' }).count(), 0);
  for (const name of entries) {
    await go(name);
    await heading(name).waitFor();
  }
});

test('a section says how to start its scheduler, and opens when it runs', async () => {
  await go('Jobs');
  await text('The jobs scheduler is not running').waitFor();
  await text(`tepui-chronos --master=${cluster.masters[0]}`).waitFor();
  cluster.jobs.push(`127.0.0.1:${await freePort()}`);
  cluster.schedule(cluster.jobs[0]);
  await button('Create job').first().waitFor();
});

test('schedule a job and run it', async () => {
  await button('Create job').first().click();
  await label('Name').fill('report');
  await label('Command').fill('echo 12 orders');
  await button('Weekdays').click();
  await label('Time').fill('07:30');
  await label('Time zone').fill('Europe/Rome');
  await button('Create job').click();
  await heading('report').waitFor();
  await text(/\d+ \w+ \d{4} 07:30 CES?T/).waitFor();
  await button('Run now').click();
  await button('Run now', page.getByRole('dialog')).click();
  await row('Runs', 'succeeded').waitFor();
});

test('deploy a service and open its URL', async () => {
  await go('Services');
  await button('Create service').first().click();
  await label('ID').fill('/shop/web');
  await label('Command').fill(`echo hello from v1 > index.html; ${SERVE}`);
  await label('CPUs').fill('0.1');
  for (const [name, value] of Object.entries({ HAPROXY_GROUP: 'external', HAPROXY_0_VHOST: '127.0.0.1' })) {
    await button('Add label').click();
    await label('Label name').last().fill(name);
    await label('Label value').last().fill(value);
  }
  await button('Add health check').click();
  await label('Interval (seconds)').fill('1');
  await button('Create service').click();
  await heading('/shop/web').waitFor();
  await deployed();
  const url = `http://127.0.0.1:${balancerPort}`;
  await until('the balancer to route', async () => (await fetch(url)).ok);
  const site = await newTab(page.getByRole('region', { name: 'URLs' }).getByRole('link', { name: url }));
  await text('hello from v1', site).waitFor();
  await site.close();
});

test('a bad release fails, says why, and is rolled back', async () => {
  await button('Edit').click();
  await label('Command').fill('echo cannot read config.yml >&2; exit 3');
  await button('Save changes').click();
  const deployment = page.getByRole('region', { name: 'Deployment' });
  await text('This release is failing', deployment).waitFor();
  await text('exited with status 3', deployment).waitFor();
  await text('cannot read config.yml', deployment.getByRole('log')).waitFor();
  await button('Roll back', deployment).click();
  await button('Roll back', page.getByRole('dialog')).click();
  await until('the old command', async () => (await app()).cmd.includes('v1'));
  await deployed();
  await text('This release is failing').waitFor({ state: 'detached' });
});

test('open a shell in an instance', async () => {
  const requests = [];
  const record = (request) => requests.push(request.url());
  page.context().on('request', record);
  const shell = await newTab(page.getByRole('link', { name: 'Terminal' }).first());
  await text('connected', shell.getByRole('status')).waitFor();
  await shell.locator('.xterm').click();
  await shell.keyboard.type('cat index.html\n');
  await text('hello from v1', shell.locator('.xterm-rows')).waitFor();
  await shell.close();
  page.context().off('request', record);
  assert.deepEqual(new Set(requests.map((it) => new URL(it).origin)), new Set([origin]));
});

test('events, tasks, usage and routes use the service’s name', async () => {
  await go('Events');
  await text('ops', row('Events', /\/shop\/web.*rolled back|rolled back.*\/shop\/web/i)).waitFor();
  await go('Routes');
  const route = row('Routes', `http://127.0.0.1:${balancerPort}`);
  for (const words of ['/shop/web', 'web.shop.marathon.mesos', '1 of 1 ready']) await text(words, route).waitFor();
  await text('edge-1', page.getByRole('region', { name: 'Load balancers' })).waitFor();
  await go('Tasks');
  await page.getByRole('link', { name: 'Usage' }).click();
  await text(/MB \(\d+%\)/, row('Tasks', '/shop/web')).waitFor();
  await go('Tasks');
  await row('Tasks', /running\s*\/shop\/web/).getByRole('link').first().click();
  await page.getByRole('figure').filter({ hasText: /Memory.*Actual [\d.]+ MB/ }).waitFor();
  const details = page.getByRole('complementary', { name: 'Task details' });
  await text(/^shop_web\.instance-/, details).waitFor();
  await details.getByRole('link', { name: '/shop/web', exact: true }).click();
  await page.waitForURL(`${origin}/ui/services/apps/shop/web`);
});

test('one search finds services first, and jobs, routes, tasks and agents', async () => {
  await go('Roles');
  const kinds = async (words) => {
    const found = await (await search(words)).locator('> :first-child').allInnerTexts();
    await page.keyboard.press('Escape');
    return [...new Set(found)];
  };
  assert.deepEqual(await kinds('shop/web'), ['service', 'route', 'task']);
  assert.deepEqual(await kinds('report'), ['job', 'task']);
  assert.ok((await kinds('127.0.0.1')).includes('agent'));
  await search('report');
  const isOpenAgain = await page.getByRole('dialog', { name: 'Search' }).evaluate(async (dialog) => {
    // As Escape and Ctrl-K do within one frame.
    dialog.requestClose();
    await Promise.resolve();
    document.dispatchEvent(new KeyboardEvent('keydown', { key: 'k', ctrlKey: true }));
    await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
    return document.querySelector('dialog[open]') !== null;
  });
  assert.ok(isOpenAgain);
  await search('shop/web');
  await page.keyboard.press('Enter');
  await page.waitForURL(`${origin}/ui/services/apps/shop/web`);
});

test('the overview adds up, and lists a service that fits on no agent', async () => {
  await cluster.gatewayAsk('marathon/v2/apps', 'POST', { id: '/huge', cmd: 'true', cpus: 64 });
  await cluster.tepui('run', '--', 'true');
  await go('Overview');
  await page.getByRole('region', { name: 'Needs attention' }).getByRole('link', { name: /\/huge.*fits on no agent/ }).waitFor();
  await text(/MB/, page.getByRole('group', { name: 'Memory' }).locator('div', { hasText: 'Actual' })).waitFor();
  for (const name of ['Services', 'Jobs', 'Tasks', 'Agents', 'Frameworks']) {
    const [total, ...parts] = (await page.getByRole('group', { name }).innerText()).match(/\d+/g).map(Number);
    assert.equal(parts.reduce((sum, it) => sum + it, 0), total, name);
  }
  await page.keyboard.type('gx');
  await text(/\/huge.*fits on no agent/, page.getByRole('region', { name: 'Waiting services' })).waitFor();
});

test('only HTTP URLs become links, and a refusal by the gateway is shown without a login dialog', async () => {
  const route = { key: 'k', name: '<b>x</b>', framework: 'f', urls: ['javascript:alert(1)'], ready: 1, starting: 0, draining: 0, unreachable: 0 };
  await page.route('**/tepui/v1/routes*', (it) => it.fulfill({ json: { routes: [route], matched: 1, balancers: [] } }));
  await go('Routes');
  assert.deepEqual(await row('Routes', 'javascript:').getByRole('link').filter({ visible: true }).first().innerText(), '<b>x</b>');
  assert.equal(await page.locator('a[href^=javascript]').count(), 0);
  await page.route('**/tepui/v1/gateway', (it) => it.fulfill({ json: { services: [] } }));
  for (const [status, section] of [[401, 'Jobs'], [403, 'Services']]) {
    await page.route('**/service/**', (it) => it.fulfill({ status, headers: { 'tepui-gateway': 'denied' }, body: `Refused with ${status}.` }));
    await go(section);
    await text(`Refused with ${status}.`).waitFor();
  }
  await page.unrouteAll();
});

test('no axis of a chart repeats a label', async () => {
  const charts = await page.context().newPage();
  await charts.addInitScript(() => {
    // uPlot clears its canvas, and then draws the labels of both axes.
    const pen = CanvasRenderingContext2D.prototype;
    const { clearRect, fillText } = pen;
    pen.clearRect = function clear(...rest) {
      this.canvas.labels = [];
      clearRect.apply(this, rest);
    };
    pen.fillText = function write(words, ...rest) {
      this.canvas.labels.push(words);
      fillText.call(this, words, ...rest);
    };
  });
  for (const [length, step, value] of [[2, 60, 0.004], [24, 300, 1100], [290, 300, 0]]) {
    const values = Array(length).fill(value);
    const json = { from: 1_800_000_000, step, series: { cpus_used: values, mem_used: values, tasks_running: values } };
    await charts.route('**/tepui/v1/series?*', (it) => it.fulfill({ json }));
    for (const width of [390, 2560]) {
      await charts.setViewportSize({ width, height: 900 });
      await charts.goto(`${origin}/ui/`);
      const all = await until('three charts', async () => {
        const drawn = await charts.locator('canvas').evaluateAll((found) => found.map((it) => it.labels ?? []));
        return drawn.length === 3 && drawn.every((it) => it.length >= 4) && drawn;
      });
      for (const labels of all) assert.deepEqual(labels, [...new Set(labels)]);
    }
  }
  await charts.close();
});

test('every page has a title, passes axe in both themes, and fits a small phone', async () => {
  const found = [];
  for (const [name, path] of Object.entries(await allPages(cluster, '/shop/web', 'report'))) {
    await page.setViewportSize({ width: 320, height: 700 });
    await page.goto(`${origin}/ui/${path}`);
    const width = await widthOf(page);
    if (width > 320) found.push(`${name} is ${width} pixels wide`);
    if (/not found/i.test(await page.getByRole('heading', { level: 1 }).innerText())) found.push(`${name} does not exist`);
    await page.setViewportSize({ width: 1440, height: 900 });
    // Only colours differ between the themes.
    for (const [colorScheme, rules] of [['light'], ['dark', ['color-contrast', 'link-in-text-block']]]) {
      await page.emulateMedia({ colorScheme });
      for (const it of await violations(page, rules)) found.push(`${name}, ${colorScheme}: ${it}`);
    }
  }
  assert.deepEqual(found, []);
});
