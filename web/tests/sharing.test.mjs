//! A full cluster: the queue of jobs, the map of agents, priorities and the reasons for waiting. The tests run in order.

import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, test } from 'node:test';
import { AGENT_FLAGS, browse, Cluster, open, until, violations, widthOf } from './cluster.mjs';

let cluster;
let browser;
let page;

const submit = (name, fields) => cluster.jobAsk('iso8601', 'POST', { name, command: 'sleep 1000', schedule: 'R1//P1D', role: 'batch', mem: 64, retries: 0, ...fields });
const running = (count) => until(`${count} running tasks`, async () => (await cluster.ask('tepui/v1/list/tasks?where=state=running')).matched === count);

before(async () => {
  const agentFlags = (at) => [...AGENT_FLAGS, `--hostname=node-${at}`];
  [cluster, browser] = await Promise.all([Cluster.start({ agents: 2, services: 1, jobs: 1, agentFlags }), browse()]);
  await cluster.serviceAsk('v2/apps', 'POST', { id: '/web', cmd: 'sleep 1000', cpus: 1.5, mem: 512, instances: 2, constraints: [['hostname', 'LIKE', 'node-0']] });
  await running(2);
  await submit('first', { cpus: 2, maxCompletionTime: 1000 });
  await running(3);
  await submit('large', { cpus: 4, maxCompletionTime: 1000, priority: 5, owner: 'ada@example.org' });
  await submit('long', { cpus: 2, maxCompletionTime: 5000 });
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  page = await open(browser, cluster.masters[0]);
});

afterEach(async () => {
  assert.deepEqual(page.wrong, []);
  await page.context().close();
});

const visit = (path) => page.goto(`http://${cluster.masters[0]}/ui/${path}`);
const button = (name) => page.getByRole('button', { name, exact: true });
const text = (words, within = page) => within.getByText(words).first();
const row = (table, words) => page.getByRole('table', { name: table }).getByRole('row').filter({ hasText: words }).first();
const box = (host) => page.getByRole('listitem', { name: host, exact: true });
const fact = (name) => page.locator('.facts > div').filter({ hasText: name }).getByRole('definition');

/** Checks the page that is shown with axe in both themes, and that it fits a small phone. */
async function assertAccessible() {
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme });
    assert.deepEqual(await violations(page), []);
  }
  await page.setViewportSize({ width: 320, height: 700 });
  assert.ok((await widthOf(page)) <= 320);
  await page.setViewportSize({ width: 1440, height: 900 });
}

/** Waits until a segment takes this share of its agent's bar. */
const hasShare = (host, title, share) =>
  until(`${title} to take ${share} of ${host}`, async () => {
    const segment = box(host).getByTitle(title).first();
    return Math.abs((await segment.evaluate((it) => it.offsetWidth / it.parentElement.clientWidth)) - share) < 0.01;
  });

test('the queue lists runs in order, with their reasons and the held agent', async () => {
  await visit('jobs/');
  await page.getByRole('link', { name: 'Queue', exact: true }).click();
  await row('Queued runs', 'large').getByRole('link', { name: 'node-1' }).waitFor();
  assert.match(await row('Queued runs', 'large').innerText(), /batch\s+1 of 2\s+large\s+ada@example.org\s+5\s+4\s+64 MB/);
  await text('2 of 2', row('Queued runs', 'long')).waitFor();
  await text('room held for a larger task', row('Queued runs', 'long')).waitFor();
  await assertAccessible();
  await row('Queued runs', 'large').getByRole('link', { name: 'large' }).click();
  await text('1st of 2 in the queue of role batch; room is held for it on node-1').waitFor();
});

test("a job's page follows its place when other jobs change", async () => {
  await visit('jobs/jobs/long');
  await text('2nd of 2 in the queue of role batch').waitFor();
  await submit('urgent', { cpus: 4, priority: 9 });
  await text('3rd of 3 in the queue of role batch').waitFor();
  await assertAccessible();
  await cluster.jobAsk('job/urgent', 'DELETE');
});

test('the map draws tasks by their size, the fullest agent first', async () => {
  await visit('agents');
  await page.getByRole('link', { name: 'Map', exact: true }).click();
  await hasShare('node-0', '/web: 1.5 CPUs', 1.5 / 4);
  await hasShare('node-1', 'first: 2 CPUs, role batch', 2 / 4);
  assert.match(await page.getByRole('list', { name: 'Agents' }).innerText(), /^node-0\s+2 tasks, 1 CPU free of 4 CPUs[^]*node-1/);
  await text('4 CPUs held for large of chronos in role batch', box('node-1')).waitFor();
  await hasShare('node-1', 'Claimed: 2 CPUs', 2 / 4);
  const legend = page.getByRole('list', { name: 'Legend' });
  await text('batch', legend).waitFor();
  await button('By framework').click();
  await text('marathon', legend).waitFor();
  await button('Memory').click();
  await hasShare('node-0', '/web: 512 MB', 512 / 2048);
  await page.getByLabel('Filter agents').fill('host=node-1');
  await box('node-0').waitFor({ state: 'detached' });
  await box('node-1').getByTitle('first: ').click();
  await page.waitForURL(/\/ui\/tasks\//);
});

test('the map hatches claimed room, and works with a leader that reports none', async () => {
  const [task] = (await cluster.ask('tepui/v1/list/tasks?where=job=first')).rows;
  const claim = { agent_id: task.agent, framework_id: task.framework, role: 'batch', kind: 'hold', workload: '<b>big</b>', resources: { cpus: 3 }, expires_in_seconds: 41 };
  let answer = { json: { claims: [claim] } };
  await page.route('**/tepui/v1/claims', (route) => route.fulfill(answer));
  await page.route('**/tepui/v1/queue?*', (route) => route.fulfill({ status: 404 }));
  await visit('map');
  await text('3 CPUs held for <b>big</b> of chronos in role batch, up to 41 s', box('node-1')).waitFor();
  await hasShare('node-1', 'Claimed: 2 CPUs', 2 / 4);
  await assertAccessible();
  await button('With claims').click();
  await box('node-0').waitFor({ state: 'detached' });
  await box('node-1').waitFor();
  answer = { status: 404 };
  await text('No agents match').waitFor();
  await button('All').click();
  await text('2 CPUs free', box('node-1')).waitFor();
});

// A real network would change the links and the firewall of the machine that runs the tests.
test('the networks page says why an agent is not on a network', async () => {
  await visit('networks');
  await text('No virtual networks').waitFor();
  const network = { team: null, subnet: '10.64.0.0/16', hosts: 1, max_hosts: 256, ready: 0, pending: 0, failed: 1 };
  await page.route('**/tepui/v1/networks*', (route) => {
    const name = new URL(route.request().url()).searchParams.get('name');
    const agents = [{ id: 'a', address: '10.0.0.1', subnet: null, state: 'failed', problem: `<b>${name}</b> overlaps` }];
    return route.fulfill({ json: name ? { agents } : { networks: ['back', 'front'].map((it) => ({ ...network, name: it })) } });
  });
  await page.reload();
  await text('<b>back</b> overlaps').waitFor();
  await page.getByRole('link', { name: 'front' }).click();
  await text('<b>front</b> overlaps').waitFor();
  await assertAccessible();
});

test('the map asks for one page of a large cluster', async () => {
  await page.route('**/tepui/v1/list/agents?*', (route) => {
    const query = new URL(route.request().url()).searchParams;
    const ids = Array.from({ length: Number(query.get('limit')) }, (_, at) => `a${Number(query.get('offset')) + at}`);
    const rows = ids.map((id) => ({ key: id, id, host: id, state: 'active', tasks: 9, cpus_total: 8, cpus_used: 6 }));
    return route.fulfill({ contentType: 'text/event-stream', body: `event: page\ndata: ${JSON.stringify({ rows, matched: 5000, total: 5000, every: 1 })}\n\n` });
  });
  await visit('map');
  await text('1 to 36 of 5,000').waitFor();
  await button('Next').click();
  await hasShare('a71', 'Executors and other tasks: 6 CPUs', 6 / 8);
  assert.equal(await page.getByRole('list', { name: 'Agents' }).getByRole('listitem').count(), 36);
});

test('the roles page shows the preemption settings', async () => {
  const roles = [{ role: 'prod', priority: 100, preempts: true, preemptible: false, by_priority: true, lends: false, source: 'command' }];
  let answer = { json: { grace_seconds: 30, roles } };
  await page.route('**/tepui/v1/preemption', (route) => route.fulfill(answer));
  await visit('roles');
  await text('Victims get 30 s to stop. Change the settings with tepui preemption set.').waitFor();
  assert.match(await row('Preemption', 'prod').innerText(), /prod\s+100\s+preempts, preempts its own tasks by priority\s+command\s*$/);
  await assertAccessible();
  answer = { status: 404 };
  await Promise.all([page.waitForResponse('**/tepui/v1/preemption'), page.reload()]);
  await row('Roles', 'batch').waitFor();
  assert.equal(await page.getByRole('heading', { name: 'Preemption' }).count(), 0);
});

test('a priority is set in the forms, and shown for jobs, services and pods', async () => {
  await cluster.serviceAsk('v2/apps', 'POST', { id: '/idle', cmd: 'true', instances: 0 });
  for (const [form, name, details] of [
    ['jobs/edit/long', 'long', 'jobs/jobs/long?tab=definition'],
    ['services/edit/idle', '/idle', 'services/apps/idle?tab=configuration'],
  ]) {
    await visit(form);
    await page.getByLabel('Priority', { exact: true }).pressSequentially('-3');
    await button('Save changes').click();
    await page.getByRole('heading', { name, exact: true }).waitFor();
    await visit(details);
    assert.equal(await fact('Priority').innerText(), '-3');
  }
  const containers = [{ name: 'main', exec: { command: { shell: 'true' } }, resources: { cpus: 0.1, mem: 32 } }];
  await cluster.serviceAsk('v2/pods', 'POST', { id: '/pod', priority: 7, scaling: { kind: 'fixed', instances: 0 }, containers });
  await visit('services/apps/pod?tab=configuration');
  assert.equal(await fact('Priority').innerText(), '7');
});

test('the map shows the room that the master keeps for a crashed instance', async () => {
  await cluster.serviceAsk('v2/apps', 'POST', { id: '/crash', cmd: 'exit 1', cpus: 0.5, backoffSeconds: 300, constraints: [['hostname', 'LIKE', 'node-0']] });
  await visit('map');
  await text(/0.5 CPUs kept for .*marathon in role \*/, box('node-0')).waitFor();
  await hasShare('node-0', 'Claimed: 0.5 CPUs', 0.5 / 4);
  await cluster.serviceAsk('v2/apps/crash?force=true', 'DELETE');
});

test('a quota is named although its role gets no offers', async () => {
  assert.equal(await cluster.tepui('quota', 'set', 'capped', '--limit=cpus=0,mem=0', '--yes'), 0);
  await submit('capped', { cpus: 0.5, role: 'capped' });
  await cluster.serviceAsk('v2/apps', 'POST', { id: '/capped/web', cmd: 'sleep 1000', cpus: 0.5, role: 'capped' });
  for (const path of ['jobs/jobs/capped', 'jobs/queue', 'services/apps/capped/web?tab=explain']) {
    await visit(path);
    await text(/Withheld from role capped on .*: the quota limit of role capped/).waitFor();
  }
});

test('accounting plots the hours of each owner, service and job', async () => {
  const owner = '<b>grace</b>';
  await cluster.serviceAsk('v2/pods', 'POST', { id: '/lab/pod', labels: { 'tepui.owner': owner }, containers: [{ name: 'a', resources: { cpus: 0.1, mem: 32 }, exec: { command: { shell: 'sleep 1000' } } }] });
  await until('the usage of the pod', async () => (await cluster.ask('tepui/v1/accounting?by=owner&service=/lab/pod')).rows.some((it) => it.owner === owner));
  await visit('roles');
  await page.getByRole('link', { name: 'Accounting' }).click();
  for (const [grouping, name] of [['Role', 'batch'], ['Owner', owner], ['Service', '/web'], ['Job', 'first']]) {
    await button(grouping).click();
    await row('Allocated hours', name).waitFor();
    await page.getByRole('img').getByTitle(name).first().waitFor({ state: 'attached' });
  }
  await assertAccessible();
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: 'Download CSV' }).click()]);
  assert.match((await (await download.createReadStream()).toArray()).join(''), /^"first",0\.\d+,/m);
  await page.getByLabel('To', { exact: true }).fill('2020-01-01');
  await text('No resources were allocated').waitFor();
});
