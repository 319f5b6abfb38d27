//! A cluster of the built binaries on loopback, with real tasks, and a browser that looks at it.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { chmodSync, mkdtempSync, openSync, readdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

const target = process.env.CARGO_TARGET_DIR ?? fileURLToPath(new URL('../../target', import.meta.url));
export const binaries = join(target, process.env.PROFILE ?? 'debug');
/** Milliseconds that something may take before it counts as broken. */
export const PATIENCE = 30_000;

export async function freePort() {
  const server = createServer();
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address();
  await new Promise((resolve) => server.close(resolve));
  return port;
}

/** Asks until `look` gives something. */
export async function until(what, look) {
  const end = Date.now() + PATIENCE;
  let last;
  while (Date.now() < end) {
    try {
      const found = await look();
      if (found) return found;
    } catch (problem) {
      last = problem;
    }
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  throw new Error(`${what} did not happen${last ? `: ${last}` : ''}`);
}

export const AGENT_FLAGS = ['--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]', '--attributes=rack:b'];

export class Cluster {
  folder = mkdtempSync(join(tmpdir(), 'tepui-web-'));
  processes = new Map();
  headers = {};

  /** `account` is `name:secret`, which masters then ask operators for; `services` and `jobs`, how many processes keep some.
   * With `isClosed`, agents and frameworks need the account too, as teams require. */
  static async start({ masters = 1, agents = 1, services = 0, jobs = 0, account = '', isClosed = false, name = 'blue', agentFlags = () => AGENT_FLAGS } = {}) {
    const cluster = new Cluster();
    cluster.account = account;
    const flags = [];
    if (account) {
      const [principal, secret] = account.split(':');
      const file = join(cluster.folder, 'credentials');
      writeFileSync(file, JSON.stringify({ credentials: [{ principal, secret }] }), { mode: 0o600 });
      flags.push(`--credentials=${file}`, ...(isClosed ? [`--operators=${principal}`] : ['--authenticate_http_readonly', '--authenticate_http_readwrite']));
      writeFileSync(join(cluster.folder, 'credential'), JSON.stringify({ principal, secret }), { mode: 0o600 });
      // The users of teams must reach their sandboxes.
      if (isClosed) chmodSync(cluster.folder, 0o755);
      cluster.headers = { Authorization: `Basic ${btoa(account)}` };
    }
    const ports = await Promise.all(Array.from({ length: masters * 2 + agents }, freePort));
    cluster.masters = ports.slice(0, masters).map((port) => `127.0.0.1:${port}`);
    const rafts = ports.slice(masters, masters * 2);
    const peers = masters > 1 ? [`--peers=${rafts.map((port) => `127.0.0.1:${port}`).join()}`] : [];
    cluster.masters.forEach((address, at) => {
      const own = [`--raft_port=${rafts[at]}`, `--cluster=${name}`, ...peers, ...flags];
      cluster.run('tepui-master', address, own);
    });
    cluster.agents = ports.slice(masters * 2).map((port) => `127.0.0.1:${port}`);
    cluster.agents.forEach((address, at) => {
      // However full the disk is, what has ended can be looked at.
      const own = ['--gc_disk_headroom=0', '--containerizers=process', ...agentFlags(at)];
      if (isClosed) own.push(`--credential=${join(cluster.folder, 'credential')}`);
      cluster.run('tepui-agent', address, [`--master=${cluster.masters.join()}`, ...own]);
    });
    await until('the start of the cluster', async () => ((await cluster.ask('tepui/v1/overview')).agents.active ?? 0) === agents);
    cluster.services = (await Promise.all(Array.from({ length: services }, freePort))).map((port) => `127.0.0.1:${port}`);
    for (const address of cluster.services) {
      cluster.serve(address, account);
      await until('services', async () => (await cluster.serviceAsk('v2/info')).elected);
    }
    cluster.jobs = (await Promise.all(Array.from({ length: jobs }, freePort))).map((port) => `127.0.0.1:${port}`);
    for (const address of cluster.jobs) {
      cluster.schedule(address);
      await until('jobs', async () => (await cluster.jobAsk('leader')).leader);
    }
    return cluster;
  }

  /** Starts a `tepui-chronos`. */
  schedule(address) {
    const log = openSync(join(this.folder, 'jobs.log'), 'a');
    const flags = [`--master=${this.masters.join()}`, '--http_address=127.0.0.1', `--http_port=${address.split(':')[1]}`];
    this.processes.set(address, spawn(join(binaries, 'tepui-chronos'), [...flags, ...this.accountFlags(this.account)], { stdio: ['ignore', log, log] }));
  }

  /** A scheduler's flags for a cluster with an account. */
  accountFlags(account) {
    if (!account) return [];
    const [principal, secret] = account.split(':');
    const file = join(this.folder, 'secret');
    writeFileSync(file, secret, { mode: 0o600 });
    return [`--credentials=${join(this.folder, 'credentials')}`, `--mesos_authentication_principal=${principal}`, `--mesos_authentication_secret_file=${file}`];
  }

  /** Starts `tepui lb`, and returns its HTTP port. */
  async startBalancer() {
    const [http, stats] = await Promise.all([freePort(), freePort()]);
    const ports = [`--http_port=${http}`, `--stats_port=${stats}`, '--https_port=0', '--appid_port=0'];
    const words = ['lb', '--name=edge-1', `--work_dir=${join(this.folder, 'lb')}`, '--bind=127.0.0.1', ...ports];
    const exited = this.tepui(...words);
    // After SIGKILL, HAProxy could stay behind.
    this.stopBalancer = () => this.processes.get(words.join(' ')).kill('SIGTERM') && exited;
    return http;
  }

  /** A request to a scheduler through the gateway. */
  async gatewayAsk(path, method = 'GET', body = undefined) {
    const request = { method, headers: { ...this.headers, 'Content-Type': 'application/json' }, body: JSON.stringify(body) };
    const answer = await fetch(`http://${this.masters[0]}/service/${path}`, request);
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${path}: ${text}`);
    return text && JSON.parse(text);
  }

  /** Of its jobs, in Chronos' words: what answers, or the reason of a refusal. */
  async jobAsk(path, method = 'GET', body = undefined) {
    const headers = { ...this.headers, ...(body && { 'Content-Type': 'application/json' }) };
    const address = this.jobs.find((it) => this.processes.has(it));
    const answer = await fetch(`http://${address}/v1/scheduler/${path}`, { method, headers, body: JSON.stringify(body) });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${path}: ${text}`);
    return text && JSON.parse(text);
  }

  /** Starts a `tepui-marathon`. */
  serve(address, account) {
    const log = openSync(join(this.folder, 'services.log'), 'a');
    const flags = ['--enable_features=secrets', ...this.accountFlags(account)];
    const own = [`--master=${this.masters.join()}`, '--http_address=127.0.0.1', `--http_port=${address.split(':')[1]}`];
    this.processes.set(address, spawn(join(binaries, 'tepui-marathon'), [...own, ...flags], { stdio: ['ignore', log, log] }));
  }

  /** Of its services: what answers, or the reason of a refusal. */
  async serviceAsk(path, method = 'GET', body = undefined) {
    const headers = { ...this.headers, 'Content-Type': 'application/json' };
    const address = this.services.find((it) => this.processes.has(it));
    const answer = await fetch(`http://${address}/${path}`, { method, headers, body: JSON.stringify(body) });
    if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`);
    return answer.json();
  }

  /** Of this cluster's first master that answers. */
  async ask(path) {
    for (const address of this.masters) {
      if (!this.processes.has(address)) continue;
      const answer = await fetch(`http://${address}/${path}`, { headers: this.headers });
      if (answer.ok) return answer.json();
    }
    throw new Error(`nobody answers ${path}`);
  }

  async empty() {
    const { rows } = await this.ask('tepui/v1/list/frameworks?where=state!=completed');
    for (const { id } of rows) await this.order('teardown', `frameworkId=${id}`);
    await until('the end of the tasks', async () => (await this.ask('tepui/v1/list/tasks?where=over=false')).matched === 0);
  }

  /** A form for whoever leads. */
  async order(path, body) {
    for (const address of this.masters) {
      if (!this.processes.has(address)) continue;
      const headers = { ...this.headers, 'Content-Type': 'application/x-www-form-urlencoded' };
      const answer = await fetch(`http://${address}/${path}`, { method: 'POST', headers, body });
      if (answer.ok) return;
    }
    throw new Error(`nobody takes ${path}`);
  }

  run(name, address, flags) {
    const port = address.split(':')[1];
    const log = openSync(join(this.folder, `${port}.log`), 'a');
    const own = [`--work_dir=${join(this.folder, port)}`, '--ip=127.0.0.1', `--port=${port}`];
    this.processes.set(address, spawn(join(binaries, name), [...own, ...flags], { stdio: ['ignore', log, log] }));
  }

  kill(address) {
    this.processes.get(address).kill('SIGKILL');
    this.processes.delete(address);
  }

  /** `tepui` with these arguments; goes on beside the test. */
  tepui(...words) {
    const log = openSync(join(this.folder, 'tepui.log'), 'a');
    const [principal, secret] = this.account.split(':');
    const env = { ...process.env, ...(secret && { TEPUI_PRINCIPAL: principal, TEPUI_SECRET: secret }) };
    const child = spawn(join(binaries, 'tepui'), [`--master=${this.masters.join()}`, ...words], { env, stdio: ['ignore', log, log] });
    this.processes.set(words.join(' '), child);
    return new Promise((resolve) => child.on('exit', resolve));
  }

  /** Ends its tasks first: they are no children of their agent, and would stay. */
  async stop() {
    await this.stopBalancer?.();
    // It would start them again.
    for (const address of [...(this.services ?? []), ...(this.jobs ?? [])]) if (this.processes.has(address)) this.kill(address);
    await this.empty().catch((problem) => console.error(`tasks may be left: ${problem}`));
    for (const child of this.processes.values()) child.kill('SIGKILL');
    // A teardown ends tasks at the master first, and those in their grace period would outlive the agents.
    for (const pid of readdirSync('/proc').filter(Number)) {
      try {
        if (readlinkSync(`/proc/${pid}/cwd`).startsWith(`${this.folder}/`)) process.kill(Number(pid), 'SIGKILL');
      } catch {
        // It has exited, or is another user's.
      }
    }
    // Who watches over a task still writes down how that ended.
    await until('the removal of its folder', () => {
      rmSync(this.folder, { recursive: true, force: true });
      return true;
    });
  }
}

/** Debian's Chromium; the sandbox needs rights that containers seldom have. */
export function browse() {
  return chromium.launch({ executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium', args: ['--no-sandbox'] });
}

/** A page that notes what should never happen: errors, what the policy refuses, requests to others. */
export async function open(browser, address, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(PATIENCE);
  page.wrong = [];
  page.on('pageerror', (error) => page.wrong.push(`error: ${error.message}`));
  page.on('console', (message) => /Content.Security.Policy/i.test(message.text()) && page.wrong.push(message.text()));
  page.on('request', (request) => {
    const { host, protocol } = new URL(request.url());
    if (protocol.startsWith('http') && host !== address) page.wrong.push(`foreign request: ${request.url()}`);
  });
  return page;
}

/** Pixels that the page needs once nothing has changed in it for a moment: what comes late can be too wide as well. */
export async function widthOf(page) {
  await page.getByRole('main').getByRole('heading').first().waitFor({ state: 'attached' });
  return page.evaluate(async () => {
    const main = document.querySelector('main');
    await new Promise((calm) => {
      let timer = setTimeout(calm, 300);
      new MutationObserver(() => {
        clearTimeout(timer);
        timer = setTimeout(calm, 300);
      }).observe(main, { childList: true, subtree: true });
      setTimeout(calm, 3000);
    });
    return Math.max(document.documentElement.scrollWidth, main.scrollWidth);
  });
}

const axe = readFileSync(new URL('../node_modules/axe-core/axe.min.js', import.meta.url), 'utf8');

/** What keeps somebody out of the page that is shown. */
export async function violations(page, rules = undefined) {
  // Evaluated by the browser itself: the page's own policy would refuse a script.
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.evaluate(axe);
  const { violations: found } = await page.evaluate((runOnly) => globalThis.axe.run(document, { resultTypes: ['violations'], runOnly }), rules);
  return found.map((it) => `${it.id}: ${it.nodes.map((node) => node.html).join(' ')}`);
}

/** Checks the page on a small phone and in both themes. With `SCREENSHOTS=DIRECTORY`, it saves each view. */
export async function checkAppearance(page, name) {
  const save = (view) => process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${view}.png` });
  await page.setViewportSize({ width: 320, height: 1600 });
  assert.equal(await widthOf(page), 320);
  await save('phone');
  await page.setViewportSize({ width: 1440, height: 1000 });
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme });
    assert.deepEqual(await violations(page), []);
    await save(colorScheme);
  }
}
