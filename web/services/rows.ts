//! Answers of Marathon's API, as far as pages use them.

import type { Source } from '../kit/output';

export interface Task {
  id: string;
  appId: string;
  host: string;
  slaveId: string;
  ports: number[];
  state: string;
  stagedAt?: string;
  startedAt?: string;
  version?: string;
  /** In a stateful service. */
  index?: number;
  healthCheckResults: { alive: boolean; consecutiveFailures: number; lastFailureCause?: string }[];
  ipAddresses: { ipAddress: string }[];
  localVolumes: { containerPath: string; persistenceId: string }[];
  /** Of a pod's instance, whose `id` is that of one of them. */
  containers?: { name: string; id: string; state: string; healthy: boolean | null; message: string | null; ports: Record<string, number> }[];
}

/** The definition of a pod. */
export interface Pod {
  containers: {
    name: string;
    image?: { id: string };
    exec?: { command: { shell?: string; argv?: string[] } };
    endpoints?: { name: string; containerPort?: number; hostPort?: number }[];
    resources: { cpus: number; mem: number };
  }[];
}

export interface Failure {
  host: string;
  message: string;
  state: string;
  taskId: string;
  timestamp: string;
  version: string;
  slaveId?: string;
}

/** Of `/v2/apps/ID` or `/tepui/v1/pods/ID`. */
export interface Whole {
  id: string;
  instances: number;
  version: string;
  versionInfo: { lastConfigChangeAt: string };
  tasks: Task[];
  deployments: { id: string }[];
  lastTaskFailure?: Failure;
  portDefinitions?: { name?: string; labels?: Record<string, string> }[];
  container?: { portMappings?: { name?: string; containerPort?: number; hostPort?: number }[] };
  healthChecks?: { protocol: string; portIndex?: number; gracePeriodSeconds: number }[];
  constraints?: string[][];
  labels?: Record<string, string>;
  routes?: { port?: string | number }[];
  cpus: number;
  mem: number;
  disk: number;
  gpus: number;
  pod?: Pod;
  /** With `embed=app.images`. */
  images?: { image: string; digest: string; tasks: string[] }[];
  imageWarning?: string;
}

interface Reasons {
  reason: string;
  declined: number;
  processed: number;
}

/** Of `/v2/queue`. */
export interface Queued {
  role: string;
  count: number;
  since: string;
  delay: { timeLeftSeconds: number; overdue: boolean };
  obstacle?: string;
  unplaceable?: string;
  processedOffersSummary: { processedOffersCount: number; rejectSummaryLastOffers: Reasons[] };
  lastUnusedOffers: {
    offer: { hostname: string; agentId: string; resources: { role: string; name: string; scalar?: number }[] };
    reason: string[];
    timestamp: string;
  }[];
}

/** Seconds since the epoch. */
export const timeOf = (text: string | undefined) => (text ? Date.parse(text) / 1000 : undefined);

/** `TASK_RUNNING` as `running`. */
export const wordOf = (state: string) => state.replace('TASK_', '').toLowerCase();

/** The app of a task: `shop_web.instance-...` and `shop_web_preDeploy.instance-...` are of `/shop/web`. */
export const appOf = (task: string) => `/${task.replace(/(_preDeploy)?\.(instance|marathon)-.*$/, '').replaceAll('_', '/')}`;

/** The parts of the task ID of a pod's container; nothing for an app's task, whose container is `_app`. */
export function podTaskOf(task: string): { instance: string; container: string; executor: string } | undefined {
  const [, pod, uuid, container, launch] = /^(.*)\.instance-([0-9a-f-]{36})\.([^._]+)\.(\d+)$/.exec(task) ?? [];
  if (!container) return undefined;
  return { instance: `${pod}.instance-${uuid}`, container, executor: `instance-${pod}.${uuid}${launch === '1' ? '' : `.${launch}`}` };
}

export const instancePage = (task: string) => ['instances', task];

/** Where the output of an app's task or of a pod's container is. */
export function sourceOf(task: string, agent: string, framework: string): Source {
  const ofPod = podTaskOf(task);
  return { agent, framework, executor: ofPod?.executor ?? task, task: ofPod && task };
}

const portsOf = (app: Whole) => app.pod?.containers.flatMap((it) => it.endpoints ?? []) ?? app.container?.portMappings;

/** The container ports that have no host port, and are reached at an instance's own IP address. */
export const unmappedPorts = (app: Whole): number[] => (portsOf(app) ?? []).flatMap((it) => (it.hostPort === undefined && it.containerPort ? [it.containerPort] : []));

const USUAL_SCHEMES: Record<number, string> = { 80: 'http', 443: 'https', 8000: 'http', 8080: 'http', 8443: 'https' };

/** A port serves HTTP only if its checks, its name, its routes or its number in the container say so. */
function schemeOf(app: Whole, index: number): string {
  const ports = portsOf(app) ?? app.portDefinitions;
  const name = ports?.[index]?.name ?? '';
  const containerPort = portsOf(app)?.[index]?.containerPort ?? 0;
  const hasRoute = app.routes?.some(({ port }) => (port === undefined ? index === 0 : port === name || port === containerPort));
  const checks = (app.healthChecks ?? []).filter((it) => it.portIndex === index).map((it) => it.protocol);
  const hints = [name, ...checks].join(' ').toLowerCase();
  if (hints.includes('https')) return 'https';
  if (/http|\b(web|www|ui|api|admin|metrics)\b/.test(hints) || hasRoute || app.labels?.[`HAPROXY_${index}_VHOST`]) return 'http';
  return USUAL_SCHEMES[containerPort] ?? 'tcp';
}

/** The URL of an instance's port number `index`. */
export function directUrl(app: Whole, index: number, host: string, port: number, protocol = 'tcp'): string {
  const scheme = protocol === 'tcp' ? schemeOf(app, index) : protocol;
  return `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`;
}
