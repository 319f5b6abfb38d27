//! The health of instances, and a service's instances counted by version.

import { timeOf, wordOf, type Task, type Whole } from './rows';

export type Health = 'healthy' | 'unhealthy' | 'in grace period' | 'awaiting check' | 'no checks';

const FAILED_STATES = ['failed', 'error', 'lost', 'gone', 'gone_by_operator', 'dropped', 'unreachable'];
const DEFAULT_GRACE_SECONDS = 300;

/** Whether an instance counts toward the service. One that has ended has no version. */
const isActive = (task: Task): boolean => task.version !== undefined && task.state !== 'TASK_KILLING';

/**
 * The versions whose instances are still to be replaced. `outdated` is the scheduler's count of those instances: a rollback
 * makes the oldest instances current again, which their versions do not show.
 */
export function outdatedVersions(app: Whole, outdated: number): Set<string> {
  let earlier = app.tasks.filter(isActive).map((it) => it.version!).filter((it) => it < app.versionInfo.lastConfigChangeAt).sort();
  while (earlier.length > 0) {
    const rest = earlier.slice(earlier.lastIndexOf(earlier[0]!) + 1);
    if (rest.length < outdated) break;
    earlier = rest;
  }
  return new Set(earlier);
}

/** The verdict of a running instance's checks. `isChecked` tells whether its version has any. */
export function healthOf(task: Task, app: Whole, isChecked: boolean, now: number): Health {
  const results = task.healthCheckResults;
  if (results.length > 0 && results.every((it) => it.alive)) return 'healthy';
  // A check without a result is reported as not alive, but without failures.
  if (results.some((it) => !it.alive && it.consecutiveFailures > 0)) return 'unhealthy';
  if (results.length === 0 && !isChecked) return 'no checks';
  const periods = (app.healthChecks ?? []).map((it) => it.gracePeriodSeconds);
  const grace = periods.length > 0 ? Math.max(...periods) : DEFAULT_GRACE_SECONDS;
  return now - (timeOf(task.startedAt) ?? now) < grace ? 'in grace period' : 'awaiting check';
}

export interface VersionProgress {
  /** The version's timestamp. */
  key: string;
  isCurrent: boolean;
  starting: number;
  healthy: number;
  failing: Task[];
}

/** The current version first, then those that still have instances, newest first. */
export function progressOf(app: Whole, outdated: number, isChecked: boolean, now: number): VersionProgress[] {
  const empty = (key: string, isCurrent: boolean): VersionProgress => ({ key, isCurrent, starting: 0, healthy: 0, failing: [] });
  const current = empty(app.versionInfo.lastConfigChangeAt, true);
  const earlier = new Map([...outdatedVersions(app, outdated)].reverse().map((it) => [it, empty(it, false)]));
  for (const task of app.tasks) {
    // An instance that has failed is launched again with the current version.
    const version = earlier.get(task.version ?? '') ?? current;
    if (FAILED_STATES.includes(wordOf(task.state))) version.failing.push(task);
    else if (isActive(task)) {
      const health = task.state === 'TASK_RUNNING' && healthOf(task, app, isChecked && version.isCurrent, now);
      if (health === 'unhealthy') version.failing.push(task);
      else if (health === 'healthy' || health === 'no checks') version.healthy += 1;
      else version.starting += 1;
    }
  }
  return [current, ...earlier.values()];
}
