//! Autoscaling in the console: the cluster autoscaler's page, the demand behind it, and an autoscaled service.

import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { after, afterEach, before, test } from 'node:test';
import { AGENT_FLAGS, browse, checkAppearance, Cluster, open, until } from './cluster.mjs';

let cluster;
let browser;
let page;
let origin;

before(async () => {
  const agentFlags = () => [...AGENT_FLAGS, '--usage_interval=1secs'];
  [cluster, browser] = await Promise.all([Cluster.start({ services: 1, agentFlags }), browse()]);
  origin = `http://${cluster.masters[0]}`;
  page = await open(browser, cluster.masters[0]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

afterEach(() => assert.deepEqual(page.wrong.splice(0), []));

const label = (name) => page.getByLabel(name, { exact: true });
const region = (name) => page.getByRole('region', { name });
const row = (table, words) => page.getByRole('table', { name: table }).getByRole('row').filter({ hasText: words });

/** Writes one of the autoscaler's variables. */
async function publish(name, value) {
  const body = JSON.stringify({ name: `tepui/autoscaler/${name}`, value: btoa(typeof value === 'string' ? value : JSON.stringify(value)) });
  const response = await fetch(`${origin}/tepui/v1/state/set`, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body });
  assert.ok(response.ok, await response.text());
}

test('the page says how to start the autoscaler, and then shows its status and events', async () => {
  await page.goto(`${origin}/ui/agents`);
  await page.getByRole('link', { name: 'Autoscaler' }).click();
  await page.getByText(`tepui autoscaler --master=${cluster.masters[0]}`).waitFor();

  await publish('events', { events: [{ event: 'provider_failed', subject: 'gpu', text: 'create of gpu-1 failed: <b>quota</b> exceeded' }] });
  await publish('leader', '10.0.0.5:4500');
  await page.getByText('has not published its status yet').waitFor();

  const agent = (await cluster.ask('tepui/v1/list/agents')).rows[0].id;
  const [now, resources] = [Date.now() / 1000, { cpus: 4, mem: 8192, disk: 0, gpus: 0 }];
  const nodes = [
    { name: 'workers-k3f9a27c1d0e', state: 'running', since: now - 900, agent, reason: 'idle', remove_at: now + 630 },
    { name: 'workers-p81c55e0b7aa', state: 'starting', since: now, reason: 'requested for 2 instances of /shop/web' },
  ];
  await publish('status', {
    pools: [
      { name: 'workers', min: 1, max: 10, resources, nodes },
      { name: 'gpu', min: 0, max: 2, resources: { ...resources, gpus: 1 }, backoff_until: now + 630, error: '<b>quota</b> exceeded', nodes: [] },
    ],
    demand: [
      { name: '/shop/web', resources, waiting: 2, unmet: 0 },
      { name: 'train', resources: { ...resources, cpus: 64 }, waiting: 0, unmet: 1, reason: 'fits on no pool' },
    ],
    waiting: 2,
    unmet: 1,
    warnings: [],
  });
  await page.getByRole('list', { name: 'Problems' }).getByText(/gpu creates nodes again in \d+ min: <b>quota<\/b> exceeded/).waitFor();
  assert.deepEqual(await row('Pools', 'workers').getByRole('cell').allInnerTexts(), ['scaling', 'workers', '2', '1', '10', '4 CPUs, 8 GB']);
  await row('Pools', 'backoff').waitFor();
  await region('Demand').getByText('1 unmet: fits on no pool').waitFor();
  assert.equal(await row('Nodes', /idle \(removal in \d+ min\)/).getByRole('link').getAttribute('href'), `/ui/agents/${agent}`);
  await page.reload();
  await region('Recent events').getByText('<b>quota</b> exceeded').waitFor();
  await checkAppearance(page, 'autoscaler');

  await page.getByRole('link', { name: 'All autoscaler events' }).click();
  await row('Events', 'create of gpu-1 failed').getByRole('link').click();
  await page.getByRole('heading', { name: 'Autoscaler', level: 1 }).waitFor();
});

test('the form enables autoscaling, and the page marks its decisions on the charts', async (context) => {
  let length = 10;
  const queue = createServer((_, response) => response.end(JSON.stringify({ length })));
  await new Promise((resolve) => queue.listen(0, '127.0.0.1', resolve));
  context.after(() => queue.close());
  const url = `http://127.0.0.1:${queue.address().port}/`;
  const app = async () => (await cluster.serviceAsk('v2/apps/worker')).app;
  const settled = (instances) => until(`${instances} instances`, async () => app().then((it) => it.tasksRunning === instances && it.deployments.length === 0));
  const save = async () => {
    await page.getByRole('button', { name: 'Save changes' }).click();
    await region('Autoscaling').waitFor();
  };
  await cluster.serviceAsk('v2/apps', 'POST', { id: '/worker', cmd: 'exec sleep 600', cpus: 0.1, mem: 32 });
  await settled(1);

  await page.goto(`${origin}/ui/services/apps/worker`);
  await page.getByRole('button', { name: 'Edit' }).click();
  await label('Scale automatically').check();
  await label('CPU target (%)').fill('');
  await label('Metric URL').fill(url);
  await label('JSON pointer').fill('/length');
  await label('Metric target').fill('10');
  await checkAppearance(page, 'form');
  await save();
  const autoscale = { min: 1, max: 10, metric: { url, jsonPointer: '/length', target: 10 }, stabilizationSeconds: 300 };
  assert.deepEqual((await app()).autoscale, autoscale);

  // A decision while the form is open is no conflict, and saving does not undo it.
  await page.getByRole('button', { name: 'Edit' }).click();
  await label('Maximum instances').fill('8');
  length = 30;
  await settled(3);
  await save();
  assert.deepEqual(await app().then((it) => [it.autoscale, it.instances]), [{ ...autoscale, max: 8 }, 3]);

  await region('Autoscaling').getByText('3 (minimum 1, maximum 8)').waitFor();
  await region('Autoscaling').getByRole('listitem').filter({ hasText: 'from 1 to 3' }).waitFor();
  await page.locator('.chart .marker', { hasText: '1→3' }).nth(1).waitFor();
  await checkAppearance(page, 'service');
});
