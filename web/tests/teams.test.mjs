//! Teams and single sign-on, in the console, the command line and the APIs, with a real provider.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { binaries, browse, Cluster, freePort, open, until, violations } from './cluster.mjs';
import { allPages, logIn } from './pages.mjs';
import { AUDIENCE, CLIENT_SECRET, newKey, TestProvider } from './provider.mjs';

const ACCOUNT = 'ops:hidden words';
const OPS = { TEPUI_PRINCIPAL: 'ops', TEPUI_SECRET: 'hidden words' };
let cluster;
let browser;
let provider;
let master;
let loginPort;
let setProvider;

/** Starts `tepui`. The promise has its `child`, and gives its output and exit status. */
function tepui(env, ...words) {
  let child;
  const options = { env: { PATH: process.env.PATH, XDG_CONFIG_HOME: cluster.folder, ...env } };
  const result = new Promise((resolve) => {
    child = execFile(join(binaries, 'tepui'), [`--master=${master}`, ...words], options, (error, out, err) => resolve({ status: error?.code ?? 0, text: out + err }));
  });
  return Object.assign(result, { child });
}

async function succeeds(env, ...words) {
  const { status, text } = await tepui(env, ...words);
  assert.equal(status, 0, text);
  return text;
}

async function fails(env, words, reason) {
  const { status, text } = await tepui(env, ...words);
  assert.notEqual(status, 0, text);
  assert.match(text, reason);
}

/** Returns the status and the body of a request with a bearer token. */
async function get(token, path = 'mesos/roles', address = master) {
  const response = await fetch(`http://${address}/${path}`, { headers: { Authorization: `Bearer ${token}` } });
  return `${response.status} ${await response.text()}`;
}

const eventually = (token, pattern, ...rest) => until(pattern, async () => pattern.test(await get(token, ...rest)));
const button = (page, name) => page.getByRole('button', { name, exact: true });

async function signInAs(page, name) {
  await page.getByLabel('Name', { exact: true }).fill(name);
  await button(page, 'Sign in').click();
}

/** Opens a page of the console, and goes through the provider. */
async function openAs(name, path, address = master) {
  const page = await open(browser, address);
  await page.goto(`http://${address}/ui/${path}`);
  await button(page, 'Use single sign-on').click();
  await signInAs(page, name);
  return page;
}

/** Starts `tepui login`, and returns it with a page that shows the provider. */
async function startLogin() {
  const login = tepui({}, 'login', '--print', `--port=${loginPort}`);
  let printed = '';
  login.child.stderr.on('data', (it) => (printed += it));
  const page = await open(browser, master);
  await page.goto(await until('the address', () => printed.match(/^(http.*)\n/m)?.[1]));
  return { login, page };
}

before(async () => {
  cluster = await Cluster.start({ masters: 3, services: 1, jobs: 1, account: ACCOUNT, isClosed: true });
  browser = await browse();
  [master] = cluster.masters;
  loginPort = await freePort();
  provider = await TestProvider.start([...cluster.masters.map((it) => `http://${it}/ui/`), `http://127.0.0.1:${loginPort}/callback`]);
  const secret = join(cluster.folder, 'client-secret');
  writeFileSync(secret, `${CLIENT_SECRET}\n`);
  setProvider = ['sso', 'set', `--issuer=${provider.issuer}`, '--client_id=tepui', `--client_secret_file=${secret}`, `--audience=${AUDIENCE}`, '--clients=ci'];
  await until('teams', () => succeeds(OPS, 'auth', 'enable'));
  for (const line of ['team create shop --cpus 2', 'team create lab --cpus 1', 'auth grant group:shop/devs deployer --team shop', 'auth grant group:urn:example:lab deployer --team lab']) {
    await succeeds(OPS, ...line.split(' '));
  }
  await succeeds(OPS, ...setProvider);
});

after(async () => {
  await browser?.close();
  await provider?.stop();
  await cluster?.stop();
});

test('a deployer signs in, deploys, opens a shell, and sees the quota and nothing of the other team', async () => {
  const job = (name) => ({ name, command: 'echo done', schedule: 'manual', cpus: 0.1, mem: 32, disk: 1 });
  await cluster.gatewayAsk('marathon/v2/apps', 'POST', { id: '/lab/zebra', cmd: 'sleep 1000', cpus: 0.1, mem: 32 });
  for (const name of ['lab.zebra', 'shop.report']) {
    await cluster.gatewayAsk('chronos/v1/scheduler/iso8601', 'POST', job(name));
    await succeeds(OPS, 'job', 'run', name, '--wait');
  }

  const page = await openAs('dana', 'services/create');
  await page.waitForURL(/services\/create/);
  await page.getByLabel('ID', { exact: true }).fill('/shop/web');
  await page.getByLabel('Command', { exact: true }).fill('sleep 1000');
  await page.getByLabel('CPUs', { exact: true }).fill('0.5');
  await button(page, 'Create service').click();
  const task = await until('the task', async () => (await cluster.ask('tepui/v1/list/tasks?where=state=running service=/shop/web')).rows[0]);

  await page.goto(`http://${master}/ui/shell/${task.framework}/${task.id}`);
  await page.getByRole('status').getByText('connected').waitFor();
  await page.keyboard.type('echo user=$(id -u)\n');
  const { uid } = JSON.parse(await succeeds(OPS, '--json', 'team', 'show', 'shop'));
  await page.locator('.xterm-rows').getByText(`user=${uid}`).waitFor();

  await page.goto(`http://${master}/ui/teams`);
  await page.getByRole('row', { name: /shop.*0\.5 of 2/ }).waitFor();
  assert.ok(await button(page, /^Create team/).isDisabled());
  await page.goto(`http://${master}/ui/teams?tab=shares`);
  await page.getByRole('row', { name: /shop.*host ports.*1 of / }).waitFor();
  await page.getByRole('row', { name: /shop.*instances.*1 of / }).waitFor();

  // No response may name the other team, whether or not a page shows that part.
  const leaks = [];
  page.on('response', async (response) => {
    const text = response.url().includes('/ui/') ? '' : await response.text().catch(() => '');
    const leak = text.match(/.{0,80}(zebra|\blab\b).{0,40}/);
    if (leak) leaks.push(`${response.url()}: ${leak[0]}`);
  });
  for (const path of Object.values(await allPages(cluster, '/shop/web', 'shop.report'))) {
    await page.goto(`http://${master}/ui/${path}`);
    await page.getByRole('main').getByRole('heading').first().waitFor({ state: 'attached' });
    await page.getByText('Loading').first().waitFor({ state: 'detached' });
    assert.doesNotMatch(await page.getByRole('main').innerText(), /zebra|\blab\b/, path);
  }
  assert.deepEqual(leaks, []);
  assert.deepEqual(page.wrong.filter((it) => !it.includes(provider.issuer)), []);
  assert.match(readFileSync(join(cluster.folder, 'services.log'), 'utf8'), /who="sso:dana\|shop\/devs"/);
});

test('every master signs people in, and says why it refuses one', async () => {
  for (const address of cluster.masters) {
    const page = await openAs('lars', 'teams', address);
    await page.getByRole('row', { name: /^lab/ }).waitFor();
    await page.close();
  }
  const page = await openAs('nemo', '');
  await page.getByRole('alert').getByText(/none of the groups of 'sso:nemo' has a level: \["choir"\]/).waitFor();
});

test('an operator manages teams, users, grants and tokens', async () => {
  const page = await open(browser, master);
  await page.goto(`http://${master}/ui/teams`);
  await logIn(page, ACCOUNT);
  const dialog = page.getByRole('dialog');
  const submit = async (opener, fields, verb) => {
    await button(page, opener).click();
    for (const [label, value] of Object.entries(fields)) {
      const field = dialog.getByLabel(label).first();
      await ((await field.evaluate((it) => it.tagName)) === 'SELECT' ? field.selectOption(value) : field.fill(value));
    }
    await button(dialog, verb).click();
  };
  const takeSecret = async () => {
    await dialog.getByText('It cannot be shown again').waitFor();
    const text = await dialog.locator('code').innerText();
    await button(dialog, 'Close').click();
    return text;
  };
  await submit('Create team', { Name: 'ads', 'CPU limit': '3', 'Host names': '*.ads.example' }, 'Create');
  await page.getByRole('row', { name: /^ads 0 of 3.*\*\.ads\.example/ }).waitFor();
  assert.deepEqual(await violations(page), []);

  await page.getByRole('link', { name: 'Members' }).click();
  await submit('Create user', { Name: 'ada' }, 'Create');
  const ada = { TEPUI_PRINCIPAL: 'ada', TEPUI_SECRET: await takeSecret() };
  await submit('Grant access', { User: 'ada', Level: 'deployer', Team: 'ads' }, 'Grant');
  await button(page, 'Revoke ads from ada').waitFor();
  await until('the grant', async () => (await succeeds(ada, 'auth', 'whoami')).includes('ada (ads: deployer)'));
  assert.deepEqual(await violations(page), []);
  await submit('Revoke ads from ada', {}, 'Revoke');
  await until('the revocation', async () => (await succeeds(ada, 'auth', 'whoami')).includes('ada (nothing)'));

  await page.getByRole('link', { name: 'Tokens' }).click();
  await submit('Create token', { Owner: 'ads', Name: 'ci' }, 'Create');
  const token = await takeSecret();
  await eventually(token, /^200 .*"ads"/);
  await submit('Revoke ads/ci', {}, 'Revoke');
  await eventually(token, /^401/);
  assert.deepEqual(page.wrong, []);
});

test('tepui login keeps a session that works on every port, until the provider is set again', async () => {
  const { login, page } = await startLogin();
  assert.ok((await fetch(`http://127.0.0.1:${loginPort}/callback?state=other&code=1`)).ok);
  await signInAs(page, 'dana');
  assert.match((await login).text, /signed in as sso:dana\|shop\/devs \(shop: deployer\)[^]*belongs to another sign-in/);
  assert.match(await succeeds({}, 'run', '--', 'echo', 'hello'), /hello/);
  await fails({}, ['run', '--role=lab', '--', 'true'], /deployer in team 'lab'/);
  await fails({}, ['token', 'create', 'laptop'], /a team's token/);

  const folder = join(cluster.folder, 'tepui/sessions');
  const file = join(folder, readdirSync(folder)[0]);
  assert.equal(statSync(file).mode & 0o077, 0);
  const session = readFileSync(file, 'utf8');
  await eventually(session, /^200/, 'v2/apps', cluster.services[0]);
  await eventually(session, /^200/, 'state', cluster.agents[0]);
  const stream = await fetch(`http://${master}/tepui/v1/endpoints?watch=true`, { headers: { Authorization: `Bearer ${session}` } });
  assert.equal(stream.status, 200);
  const isBroken = assert.rejects(stream.text());
  await succeeds(OPS, ...setProvider);
  await isBroken;
  await eventually(session, /^401 .*tepui login/);
  await eventually(session, /^401/, 'state', cluster.agents[0]);
  assert.match(await succeeds({}, 'logout'), /signed out/);
  assert.deepEqual(readdirSync(folder), []);
});

test('tepui login takes the address from a browser on another host', async () => {
  const { login, page } = await startLogin();
  // The browser is not let through to the command's port.
  let address;
  await page.route(/\/interaction\/.*name=/, async (route) => {
    let next = route.request().url();
    while (next.startsWith(provider.issuer)) next = new URL((await page.request.get(next, { maxRedirects: 0 })).headers().location, next).href;
    await route.fulfill({ body: 'not found' });
    address = next;
  });
  await signInAs(page, 'lars');
  login.child.stdin.write(`${await until('the redirect', () => address)}\n`);
  assert.match((await login).text, /signed in as sso:lars\|urn:example:lab/);
  await succeeds({}, 'logout');
});

test('access tokens work on the APIs, unless their audience, expiry or signature is wrong', async () => {
  const token = await provider.accessToken();
  assert.match(await get(token), /^200 .*"lab"/);
  assert.doesNotMatch(await get(token), /"shop"/);
  await eventually(token, /^200/, 'v2/apps', cluster.services[0]);
  assert.match(await succeeds({ TEPUI_SECRET: token }, 'run', '--cpus=0.1', '--', 'echo', 'hello'), /hello/);
  assert.match(await get(await provider.accessToken('https://other.test/')), /^401 .*another audience/);

  const [header, payload, signature] = token.split('.');
  const edited = (part, change) => Buffer.from(JSON.stringify({ ...JSON.parse(Buffer.from(part, 'base64url')), ...change })).toString('base64url');
  assert.match(await get(`${header}.${edited(payload, { groups: ['shop/devs'] })}.${signature}`), /^401 .*signature is invalid/);
  for (const alg of ['none', 'HS256']) assert.match(await get(`${edited(header, { alg })}.${payload}.`), /^401 .*signature is invalid/);

  provider.lifetime = 1;
  await eventually(await provider.accessToken(), /^401 .*expired/);
  provider.lifetime = 600;
});

test('keys rotate, and an outage of the provider stops only new sign-ins', async () => {
  const old = await provider.accessToken();
  provider.useKeys([newKey('second', 'ec'), newKey('third')]);
  const token = await provider.accessToken();
  const page = await openAs('dana', 'teams');
  await page.getByRole('row', { name: /^shop/ }).waitFor();
  await eventually(token, /^200/);
  await eventually(token, /^200/, 'state', cluster.agents[0]);
  assert.match(await get(old), /^401 .*key is unknown/);

  await provider.stop();
  await until('the alert', async () => JSON.stringify((await cluster.ask('tepui/v1/overview')).attention).includes('sign-ins may fail'));
  assert.match(await get(token), /^200/);
  await page.reload();
  await page.getByRole('row', { name: /^shop/ }).waitFor();
  await fails({}, ['login', '--print', `--port=${loginPort}`], /the sign-in provider has failed: cannot reach/);
  await fails(OPS, setProvider, /cannot reach/);

  await provider.listen();
  await until('the end of the alert', async () => !JSON.stringify((await cluster.ask('tepui/v1/overview')).attention).includes('sign-ins may fail'));
  await succeeds(OPS, 'sso', 'remove');
  await eventually(token, /^401/);
});
