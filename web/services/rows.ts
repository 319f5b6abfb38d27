//! Answers of Marathon's API, as far as pages use them.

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
    endpoints?: { name: string; hostPort?: number }[];
    resources: { cpus: number; mem: number };
  }[];
}

export interface Failure {
  host: string;
  message: string;
  state: string;
  taskId: string;
  timestamp: string;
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
  container?: { portMappings?: { name?: string }[] };
  constraints?: string[][];
  cpus: number;
  mem: number;
  disk: number;
  gpus: number;
  pod?: Pod;
}

interface Reasons {
  reason: string;
  declined: number;
  processed: number;
}

/** Of `/v2/queue`. */
export interface Queued {
  count: number;
  since: string;
  delay: { timeLeftSeconds: number; overdue: boolean };
  obstacle?: string;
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

/** What tells instances of an app apart: `01a2a0d5-...-89c896.1`, the last number counting its tasks. */
export const shortOf = (task: string) => task.replace(/^.*?\.(instance|marathon)-(?=[0-9a-f]{8}-)/, '').replace('._app', '');

/** The app of a task: `shop_web.instance-...` is of `/shop/web`. */
export const appOf = (task: string) => `/${task.replace(/\.(instance|marathon)-.*$/, '').replaceAll('_', '/')}`;

/** The parts of the task ID of a pod's container; nothing for an app's task, whose container is `_app`. */
export function podTaskOf(task: string): { instance: string; container: string; executor: string } | undefined {
  const [, pod, uuid, container, launch] = /^(.*)\.instance-([0-9a-f-]{36})\.([^._]+)\.(\d+)$/.exec(task) ?? [];
  if (!container) return undefined;
  return { instance: `${pod}.instance-${uuid}`, container, executor: `instance-${pod}.${uuid}${launch === '1' ? '' : `.${launch}`}` };
}

export const instancePage = (task: string) => ['instances', task];
