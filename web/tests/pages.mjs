//! Every page of the console, for the accessibility test and the screenshots.

/** Returns the pages' paths below `/ui/` by name. The cluster must run the service, and the job must have a run. */
export async function allPages(cluster, service, job) {
  const first = async (list, where) => (await cluster.ask(`tepui/v1/list/${list}?where=${encodeURIComponent(where)}`)).rows[0];
  const task = await first('tasks', `service=${service} state=running`);
  const run = await first('tasks', `job=${job}`);
  const taskPath = `tasks/${task.framework}/${task.id}`;
  const tabs = (name, path, all) => Object.fromEntries([[name, path], ...all.map((tab) => [`${name}-${tab}`, `${path}?tab=${tab}`])]);
  return {
    overview: '',
    services: 'services/',
    ...tabs('service', `services/apps${service}`, ['logs', 'endpoints', 'configuration', 'versions', 'explain', 'events']),
    'service-instance': `services/instances/${task.id}?agent=${task.agent}`,
    'service-create': 'services/create',
    deployments: 'services/deployments',
    volumes: 'services/volumes',
    jobs: 'jobs/',
    job: `jobs/jobs/${job}`,
    'job-run': `jobs/runs/${job}/${run.id.split(':')[1]}`,
    'job-create': 'jobs/create',
    queue: 'jobs/queue',
    timeline: 'jobs/timeline',
    dependencies: 'jobs/graph',
    calendars: 'jobs/calendars',
    routes: 'routes',
    secrets: 'secrets',
    tasks: 'tasks',
    'tasks-grouped': 'tasks?group=name',
    'tasks-logs': 'tasks/output',
    ...tabs('task', taskPath, ['files']),
    usage: 'usage',
    explain: `explain?cpus=64&framework=${task.framework}`,
    agents: 'agents',
    agent: `agents/${task.agent}`,
    map: 'map',
    certificates: 'certificates',
    networks: 'networks',
    autoscaler: 'autoscaler',
    maintenance: 'maintenance',
    hosts: 'hosts',
    frameworks: 'frameworks',
    framework: `frameworks/${task.framework}`,
    roles: 'roles',
    ...tabs('teams', 'teams', ['shares', 'members', 'tokens']),
    accounting: 'accounting',
    events: 'events',
    masters: 'masters',
    archive: 'archive',
  };
}

/** Enters an account, given as `name:password`, into the login dialog. */
export async function logIn(page, account) {
  const [name, password] = account.split(':');
  const dialog = page.getByRole('dialog', { name: 'Log in' });
  await dialog.getByLabel('Username').fill(name);
  await dialog.getByLabel('Password').fill(password);
  await dialog.getByRole('button', { name: 'Log in' }).click();
  await dialog.waitFor({ state: 'detached' });
}
