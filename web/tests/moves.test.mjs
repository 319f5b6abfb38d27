//! Moves, a rebalance, an absent volume and a wipe in the console.

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { AGENT_FLAGS, browse, checkAppearance, Cluster, open, until } from './cluster.mjs';

let cluster;
let browser;

before(async () => {
  const agentFlags = (index) => [...AGENT_FLAGS, `--hostname=node${index}`];
  [cluster, browser] = await Promise.all([Cluster.start({ agents: 2, services: 1, agentFlags }), browse()]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

const volumes = async (state) => (await cluster.ask('tepui/v1/volumes')).volumes.filter((volume) => volume.state === state);
const hostsInUse = async () => (await volumes('in_use')).map((volume) => volume.host).sort().join();

/** The marks of the tasks that have run on a volume. */
function marksOf({ host, role, id }) {
  const port = cluster.agents[Number(host.at(-1))].split(':')[1];
  return readdirSync(join(cluster.folder, port, 'volumes/roles', role, id));
}

test('volumes are moved, spread again, and wiped when their host is away', async () => {
  // An instance takes until its grace period ends to stop, so that the progress can be seen.
  const definition = {
    id: '/shop/db',
    cpus: 0.1,
    mem: 32,
    instances: 2,
    stateful: true,
    taskKillGracePeriodSeconds: 3,
    cmd: "trap '' TERM; touch data/$MESOS_TASK_ID; while :; do sleep 1; done",
    container: { type: 'MESOS', volumes: [{ containerPath: 'data', mode: 'RW', persistent: { size: 8 } }] },
  };
  await until('the creation', () => cluster.serviceAsk('v2/apps?relaxed=true', 'POST', definition));
  await until('the deployment', async () => (await cluster.serviceAsk('v2/deployments')).length === 0);
  assert.equal(await hostsInUse(), 'node0,node1');

  const page = await open(browser, cluster.masters[0]);
  const button = (name, within = page) => within.getByRole('button', { name, exact: true });
  const dialog = page.getByRole('dialog');
  const row = (state, host) => page.getByRole('table', { name: 'Persistent volumes' }).getByRole('row').filter({ hasText: state }).filter({ hasText: host });
  const instances = page.getByRole('table', { name: 'Instances' }).getByRole('row');
  const moved = () => page.getByRole('status').getByText('Moved /shop/db.').waitFor();
  await page.goto(`http://${cluster.masters[0]}/ui/services/apps/shop/db`);

  await button('Move', row('in use', 'node0')).click();
  await dialog.getByLabel('Target').selectOption({ label: 'node1' });
  await button('Move', dialog).click();
  await page.getByText('Moving an instance from node0 to node1: stopping it').waitFor();
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/moving.png` });
  await moved();
  assert.equal(await hostsInUse(), 'node1,node1');
  await until('both marks', async () => (await volumes('in_use')).some((volume) => marksOf(volume).length === 2));

  await until('both instances on node1', async () => (await instances.filter({ hasText: 'node1' }).filter({ hasText: 'running' }).count()) === 2);
  await button('Rebalance').click();
  await until('the plan', async () => assert.match(await dialog.innerText(), /from node1 to node0/) ?? true);
  await button('Rebalance', dialog).click();
  await dialog.waitFor({ state: 'detached' });
  await moved();
  assert.equal(await hostsInUse(), 'node0,node1');

  const [lost] = (await volumes('in_use')).filter((volume) => volume.host === 'node0');
  cluster.processes.get(cluster.agents[0]).kill('SIGUSR1');
  await page.getByText(`data #${lost.index} of /shop/db is away: node0 has left the cluster.`).waitFor();
  await checkAppearance(page, 'absent-volume');
  await button('Wipe', row('away', 'node0').filter({ hasText: `#${lost.index}` })).click();
  assert.ok(await button('Wipe', dialog).isDisabled());
  await dialog.getByLabel('to confirm').fill('/shop/db');
  await button('Wipe', dialog).click();
  await until('an empty volume', async () => {
    const fresh = (await volumes('in_use')).find((volume) => volume.index === lost.index);
    return fresh?.host === 'node1' && marksOf(fresh).length === 1;
  });
  assert.deepEqual(page.wrong, []);
});
