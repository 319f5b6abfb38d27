//! Rows of the master's lists, as far as pages use them. docs/reference/web-api.md says what each field means.

import type { Row } from '../kit/list';
import type { Guarded } from '../kit/who';

export interface Agent extends Row {
  id: string;
  host: string;
  /** The name under which its host has joined. */
  host_name?: string;
  state: string;
  since?: number;
  conditions?: string[];
  drain_deadline?: number;
  tasks: number;
  cpus_total: number;
  cpus_used: number;
  cpus_reserved: number;
  cpus_offered: number;
  cpus_measured?: number;
  mem_total: number;
  mem_used: number;
  mem_reserved: number;
  mem_offered: number;
  mem_measured?: number;
  disk_total: number;
  disk_used: number;
  disk_reserved: number;
  disk_offered: number;
  gpus_total?: number;
  gpus_measured?: number;
  gpu_mem_measured?: number;
  gpus_used?: number;
  attributes?: Record<string, string>;
  region?: string;
  zone?: string;
  address?: string;
  version?: string;
  registered?: number;
}

export interface Task extends Row, Guarded {
  id: string;
  name: string;
  service?: string;
  job?: string;
  state: string;
  since?: number;
  framework: string;
  framework_name?: string;
  agent: string;
  host?: string;
  cpus: number;
  mem: number;
  disk?: number;
  gpus?: number;
  gpus_measured?: number;
  gpu_mem_measured?: number;
  cpus_measured?: number;
  mem_measured?: number;
  ports?: string[];
  message?: string;
  reason?: string;
  healthy?: boolean;
  role?: string;
  user?: string;
  launched?: number;
  executor?: string;
  container?: string;
  over?: boolean;
  labels?: Record<string, string>;
}

/** Tasks that have the same name, state and reason. */
export interface Group extends Row {
  name?: string;
  state?: string;
  reason?: string;
  framework?: string;
  count: number;
  since?: number;
  newest: Task;
}

export interface Framework extends Row, Guarded {
  id: string;
  name: string;
  state: string;
  since?: number;
  ends_at?: number;
  running: number;
  starting: number;
  finished: number;
  failed: number;
  killed: number;
  unreachable: number;
  offers: number;
  cpus_used: number;
  cpus_offered: number;
  mem_used: number;
  mem_offered: number;
  disk_used: number;
  disk_offered: number;
  gpus_used?: number;
  cpus_measured?: number;
  mem_measured?: number;
  roles?: string[];
  user?: string;
  principal?: string;
  host?: string;
  url?: string;
  registered?: number;
}

export interface Role extends Row, Guarded {
  name: string;
  weight: number;
  frameworks: number;
  waiting: number;
  tasks: number;
  cpus_used: number;
  cpus_reserved: number;
  cpus_consumed: number;
  cpus_guarantee?: number;
  cpus_limit?: number;
  mem_used: number;
  mem_reserved: number;
  mem_consumed: number;
  mem_guarantee?: number;
  mem_limit?: number;
  disk_used: number;
  disk_consumed: number;
  disk_guarantee?: number;
  disk_limit?: number;
  gpus_used?: number;
  gpus_guarantee?: number;
  gpus_limit?: number;
}

export interface Event extends Row {
  at: number;
  event: string;
  level: string;
  text: string;
  framework?: string;
  framework_name?: string;
  task?: string;
  name?: string;
  service?: string;
  job?: string;
  agent?: string;
  host?: string;
  role?: string;
  pool?: string;
  principal?: string;
}

export interface Route extends Row {
  name: string;
  service?: string;
  framework: string;
  framework_name?: string;
  urls?: string[];
  dns?: string;
  balancers?: string[];
  errors?: string[];
  ready: number;
  starting: number;
  draining: number;
  unreachable: number;
}

export interface Routes {
  routes: Route[];
  matched: number;
  balancers: { name: string; address?: string; services: number; errors: number }[];
}

/** Whether a task has nothing more to do. */
export const ENDED = ['finished', 'failed', 'killed', 'lost', 'error', 'dropped', 'gone', 'gone_by_operator'];
export const FAILED = 'state=failed,lost,error,dropped,gone,gone_by_operator';
