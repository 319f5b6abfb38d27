//! What of an answer of Marathon's API is the definition of an app.

import { without, type Definition } from '../kit/definition';

/** What answers say beside a definition, and nobody can set. */
const TOLD = [
  ...['version', 'versionInfo', 'deployments', 'tasks', 'tasksStaged', 'tasksRunning', 'tasksHealthy', 'tasksUnhealthy'],
  ...['lastTaskFailure', 'readinessCheckResults', 'taskStats', 'tasksStats', 'release', 'images', 'imageWarning'],
];

/** The answer of `versions`: a list for a pod, an object for an app. */
export type Versions = string[] | { versions: string[] };

/** What people have defined. */
export const plain = (app: object): Definition => without((app as { pod?: object }).pod ?? app, TOLD);

/** The versions of an app or a pod, newest first. */
export const versionsOf = (answer: Versions): string[] => [...(Array.isArray(answer) ? answer : answer.versions)].sort().reverse();
