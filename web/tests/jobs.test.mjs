//! Jobs, as people run them by the pages alone: found by what is written there. And what holds on every page of them.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, afterEach, before, beforeEach, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { browse, Cluster, open, until, violations, widthOf } from './cluster.mjs';

let cluster;
let browser;
let page;
let home;

before(async () => {
  cluster = await Cluster.start({ jobs: 1 });
  browser = await browse();
  home = `http://${cluster.jobs[0]}/`;
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

beforeEach(async () => {
  page = await open(browser, cluster.jobs[0]);
  await page.goto(home);
});

afterEach(async () => {
  assert.deepEqual(page.wrong, []);
  await page.context().close();
});

const link = (name, exact = false) => page.getByRole('link', { name, exact });
const button = (name) => page.getByRole('button', { name, exact: true });
const label = (name) => page.getByLabel(name, { exact: true });
const text = (words) => page.getByText(words).first();
const heading = (name) => page.getByRole('heading', { name, exact: true });
const dialog = () => page.getByRole('dialog');
const confirm = (verb) => dialog().getByRole('button', { name: verb, exact: true }).click();
const coming = () => page.getByRole('status', { name: 'Next runs' });
const job = (name) => cluster.jobAsk(`job/${name}`);

/** Far away, so that they run only when somebody wants them to. */
const define = ({ parents, ...body }) =>
  cluster.jobAsk(parents ? 'dependency' : 'iso8601', 'POST', { cpus: 0.1, mem: 16, retries: 0, ...(parents ? { parents } : { schedule: 'R/2099-01-01T00:00:00Z/P1D' }), ...body });

test('every weekday at 7:30 in Rome, then mail me when it fails', async () => {
  await button('Create job').click();
  await label('Name').fill('report');
  await label('Command').fill('echo no table called orders >&2; exit 3');
  await button('Weekdays').click();
  await label('Time').fill('07:30');
  await label('Time zone').fill('rome');
  await label('Notification email').fill('me@example.org');
  await label('Retries').fill('0');
  // What it comes to is said before anything is made.
  await coming().getByText(/^(Mon|Tue|Wed|Thu|Fri) .* 07:30$/).nth(3).waitFor();
  await coming().getByText('in Europe/Rome').waitFor();
  assert.deepEqual(await cluster.jobAsk('jobs'), []);
  await button('Create job').click();
  await heading('report').waitFor();
  await text('Weekdays at 07:30').waitFor();
  // The next run is in the schedule's zone, whatever the browser's is.
  await text(/^Next run in .*, \d+ \w+ \d{4} 07:30 CES?T$/).waitFor();
  const made = await job('report');
  assert.deepEqual([made.schedule, made.scheduleTimeZone, made.owner, made.retries], ['30 7 * * MON-FRI', 'Europe/Rome', 'me@example.org', 0]);

  await button('Run now').click();
  await confirm('Run now');
  await text('exited with status 3').waitFor();
  await page.getByRole('table', { name: 'Runs' }).getByText('no table called orders').waitFor();
  await link('View logs').click();
  await text('no table called orders').waitFor();
});

test('the same, but not on holidays', async () => {
  await link('report').click();
  await button('Edit').click();
  await text('End date, excluded days and missed runs').click();
  await button('Create calendar').click();
  await dialog().getByLabel('Name').fill('holidays');
  await dialog().getByLabel(/^Days/).fill('12-25\nsomeday');
  await confirm('Create calendar');
  await dialog().getByText("'someday' is not a valid day").waitFor();
  await dialog().getByLabel(/^Days/).fill('12-25\nMON');
  await confirm('Create calendar');
  // It is kept at once, and what else was written is still there.
  assert.equal(await label('holidays').isChecked(), true);
  await until('runs without Mondays', async () => (await coming().getByText(/^Tue /).count()) > 0 && (await coming().getByText(/^Mon /).count()) === 0);
  await button('Save changes').click();
  await heading('report').waitFor();
  assert.deepEqual((await job('report')).excludedCalendars, ['holidays']);

  await link('Calendars', true).click();
  const calendars = page.getByRole('table', { name: 'Calendars' });
  await calendars.getByRole('link', { name: 'report' }).waitFor();
  await button('Delete').click();
  await confirm('Delete');
  await dialog().getByText("calendar 'holidays' is in use; remove it from the excludedCalendars of job 'report' first").waitFor();
  await dialog().getByRole('button', { name: 'Cancel' }).click();
  await button('Edit').click();
  await dialog().getByLabel(/^Days/).fill('12-25');
  await confirm('Save changes');
  await calendars.getByText('12-25', { exact: true }).waitFor();
});

test('what is wrong in a form is said at its field', async () => {
  await button('Create job').click();
  await label('Name').fill('my report');
  await button('Create job').click();
  await page.getByRole('alert').waitFor();
  assert.equal(await page.locator('[name=name]').getAttribute('aria-invalid'), 'true');
  await label('Name').fill('report');
  await button('Create job').click();
  await text('a job with this name already exists').waitFor();
  await label('Schedule type').selectOption('Cron or ISO 8601 expression');
  await label('Expression').fill('0 0 30 2 *');
  await coming().getByText('never matches').waitFor();
});

test('when a job runs can be said in many ways', async () => {
  await button('Create job').click();
  const json = async () => {
    await button('JSON or YAML').click();
    const { schedule, parents } = JSON.parse(await label('JSON or YAML definition').inputValue());
    await button('Form').click();
    return schedule ?? parents;
  };
  const choose = (words) => label('Schedule type').selectOption(words);
  await label('Sat').check();
  assert.equal(await json(), '0 7 * * MON-SAT');
  await choose('Monthly');
  await label('Day').selectOption('Last day');
  assert.equal(await json(), '0 7 L * *');
  await choose('Fixed interval');
  await label('Every').fill('15');
  await label('Unit').selectOption('minutes');
  assert.equal(await json(), 'R//PT15M');
  await label('First run (default: now)').fill('2099-12-24T18:00');
  assert.equal(await json(), 'R/2099-12-24T18:00:00/PT15M');
  await coming().getByText('Thu 24 Dec 2099 18:15').waitFor();
  await choose('Once');
  await label('Date and time').fill('2099-12-24T18:00');
  assert.equal(await json(), 'R1/2099-12-24T18:00:00/P1D');
  await choose('Manual only');
  await coming().getByText('must be started manually').waitFor();
  await choose('After other jobs');
  await label('Parent job').fill('report');
  assert.deepEqual(await json(), ['report']);
});

test('a job is run with other arguments and variables, killed, disabled and enabled', async () => {
  await define({ name: 'greet', command: 'echo hello $WHO' });
  await define({ name: 'long', command: 'sleep 1000' });
  await link('greet').click();
  await button('Run now').click();
  await dialog().getByLabel(/Arguments/).fill('and others');
  await dialog().getByRole('button', { name: 'Add variable' }).click();
  await dialog().getByLabel('Variable name').fill('WHO');
  await dialog().getByLabel('Variable value').fill('somebody else');
  await dialog().getByText("tepui job run greet --env 'WHO=somebody else' -- and others").waitFor();
  await confirm('Run now');
  await page.getByRole('table', { name: 'Runs' }).getByRole('link', { name: 'Logs' }).click();
  await text('hello somebody else and others').waitFor();
  await text('WHO=somebody else').waitFor();

  await link('Jobs', true).click();
  await link('long').click();
  await button('Run now').click();
  await confirm('Run now');
  // That of the job; each of its runs has one, too.
  await button('Kill').first().click();
  await confirm('Kill');
  await page.getByRole('table', { name: 'Runs' }).getByText('killed').waitFor();
  await button('Disable').click();
  await confirm('Disable');
  await text('This job is disabled').waitFor();
  assert.equal((await job('long')).disabled, true);
  await button('Enable').click();
  await confirm('Enable');
  await until('the change', async () => !(await job('long')).disabled);
});

test('who runs after whom is drawn, and leads there', async () => {
  await define({ name: 'import', command: 'true' });
  await define({ name: 'clean', command: 'true', parents: ['import'] });
  await define({ name: 'bill', command: 'true', parents: ['import', 'clean'] });
  await link('Dependencies').click();
  const drawn = page.getByRole('figure', { name: /and 2 other jobs/ });
  await drawn.getByRole('link', { name: /bill/ }).waitFor();
  const places = await Promise.all(['import', 'clean', 'bill'].map(async (it) => (await drawn.getByRole('link', { name: new RegExp(it) }).boundingBox()).x));
  assert.ok(places[0] < places[1] && places[1] < places[2], places.join());
  await drawn.getByRole('link', { name: /import/ }).click();
  await heading('import').waitFor();
  await button('Run now').click();
  await confirm('Run now');
  await until('the last of them', async () => (await job('bill')).successCount === 1);

  await button('Delete').click();
  await dialog().getByText('bill, clean').waitFor();
  await confirm('Delete');
  await heading('Jobs').waitFor();
  await until('its heirs', async () => (await job('clean')).schedule);
});

test('what ran and what comes, on a timeline', async () => {
  await define({ name: 'hourly', command: 'true', schedule: 'R/2026-01-01T00:00:00Z/PT1H' });
  await until('its first run', async () => (await job('hourly')).successCount === 1);
  await link('Timeline').click();
  await label('Filter jobs').fill('hourly');
  await page.getByRole('region', { name: 'Timeline' }).getByText(/: 1 run, next/).waitFor({ state: 'attached' });
  const marks = async (kind) => page.locator(`.track ${kind}`).count();
  await until('twelve hours', async () => (await marks('.due')) >= 10);
  await until('the filter', async () => (await marks('.mark')) === 1);
  await page.locator('.track .mark').click();
  await heading('Run of hourly').waitFor();
});

test('why does it not start?', async () => {
  await define({ name: 'huge', command: 'true', cpus: 64 });
  await link('huge').click();
  await button('Run now').click();
  await confirm('Run now');
  await text('insufficient CPU on 1 agent').waitFor();
  await button('Edit').click();
  await label('CPUs').fill('0.1');
  await button('Save changes').click();
  await until('its end', async () => (await job('huge')).successCount === 1);
});

test('a form changes what it shows, and nothing else', async () => {
  await define({ name: 'kept', command: 'true', fetch: [{ uri: 'file:///etc/hostname' }], highPriority: true, retryBackoff: 2, environmentVariables: [{ name: 'LEVEL', value: 'info\ndebug' }] });
  await cluster.jobAsk('job/kept', 'PUT');
  await until('a success', async () => (await job('kept')).successCount === 1);
  const before = await job('kept');
  await link('kept').click();
  await button('Edit').click();
  assert.equal(await label('Variable value').inputValue(), 'info\ndebug');
  await label('Memory (MB)').fill('32');
  await button('Preview').click();
  await page.getByRole('region', { name: 'Diff' }).getByText('"mem": 32').waitFor();
  await button('Save changes').click();
  await heading('kept').waitFor();
  assert.deepEqual(await job('kept'), { ...before, mem: 32 });

  await button('Edit').click();
  await button('JSON or YAML').click();
  const json = label('JSON or YAML definition');
  const written = JSON.parse(await json.inputValue());
  await json.fill('{');
  await button('Save changes').click();
  await page.getByRole('alert').getByText('Invalid JSON').waitFor();
  await json.fill(JSON.stringify({ ...written, environmentVariables: [] }));
  await button('Save changes').click();
  await until('the change', async () => (await job('kept')).environmentVariables.length === 0);
  assert.equal((await job('kept')).successCount, 1);

  await page.getByRole('link', { name: 'Versions' }).click();
  const versions = page.getByRole('table', { name: 'Versions' });
  await versions.getByText('mem:').waitFor();
  await versions.getByRole('button', { name: 'Roll back' }).last().click();
  await confirm('Roll back');
  await until('the way back', async () => (await job('kept')).environmentVariables.length === 1);
});

/** Every page, by its address below `/ui/`. */
async function pages() {
  const [run] = await cluster.jobAsk('job/kept/runs');
  const at = run.id.split('@')[1];
  return [
    ...['', 'queue', 'timeline', 'graph', 'calendars', 'create', 'create?as=json', 'edit/kept', 'edit/bill', 'jobs/report', `runs/kept/${at}`, `runs/kept/${at}?tab=files`],
    ...['runs', 'coming', 'timeline', 'graph', 'definition'].map((it) => `jobs/bill?tab=${it}`),
    'jobs/kept?tab=versions',
  ];
}

// The console's tests check the same pages in both themes.
test('no page of jobs keeps anybody out', async () => {
  await page.emulateMedia({ colorScheme: 'dark' });
  const found = [];
  for (const path of await pages()) {
    await page.goto(`${home}ui/${path}`);
    await page.getByRole('main').getByRole('heading').first().waitFor();
    for (const it of await violations(page)) found.push(`${path}: ${it}`);
  }
  await page.goto(`${home}ui/jobs/clean`);
  for (const verb of ['Run now', 'Delete']) {
    await button(verb).click();
    await dialog().waitFor();
    for (const it of await violations(page)) found.push(`${verb}: ${it}`);
    await page.keyboard.press('Escape');
  }
  assert.deepEqual(found, []);
});

test('no page of jobs is wider than a small phone', async () => {
  await page.setViewportSize({ width: 320, height: 700 });
  for (const path of await pages()) {
    await page.goto(`${home}ui/${path}`);
    const width = await widthOf(page);
    assert.ok(width <= 320, `${path} is ${width} wide`);
  }
});

test('the scheduler links to the console', async () => {
  assert.equal(await link('Console').getAttribute('href'), `http://${cluster.masters[0]}/ui/jobs/`);
});

test('the first screen of jobs has at most 80 KB', () => {
  const dist = new URL('../dist/jobs/', import.meta.url);
  const html = readFileSync(new URL('index.html', dist), 'utf8');
  const files = [...html.matchAll(/(?:src|href)="\.\/(assets\/[^"]+)"/g)].map((it) => it[1]);
  assert.ok(files.length >= 2);
  const sizes = [html, ...files.map((it) => readFileSync(new URL(it, dist)))].map((it) => gzipSync(it).length);
  const sum = sizes.reduce((one, other) => one + other);
  assert.ok(sum <= 80_000, `${sum} bytes`);
});

test('the grid of an array leads to the logs of a failed index', async () => {
  const command = 'echo "frame $TEPUI_TASK_INDEX"; [ $TEPUI_TASK_INDEX != 12 ]';
  await define({ name: 'frames', command, array: { count: 15_000, parallelism: 1, maxFailures: 0 } });
  const { run } = await cluster.jobAsk('job/frames/runs', 'POST', {});
  await page.goto(`${home}ui/runs/frames/${run.split('@')[1]}`);
  await button('Indexes 0 to 99: some failed').click();
  await button('Index 0: succeeded').click();
  await text('frame 0').waitFor();
  await button('Index 12: failed').click();
  await text('frame 12').waitFor();
  await text(/B of 16 MB$/).waitFor();
  const download = page.waitForEvent('download');
  await page.getByRole('complementary', { name: 'Run details' }).getByRole('link', { name: 'Download' }).click();
  assert.match((await download).suggestedFilename(), /^frames-\d+-12\.tar$/);
  assert.match(readFileSync(await (await download).path(), 'latin1'), /^stdout[^]*frame 12\n/);
  assert.deepEqual(await violations(page), []);
  await button('Show all').click();
  await button('Indexes 14900 to 14999: some not started').waitFor();
});
