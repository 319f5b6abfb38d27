//! The URLs of the services section. The console's first screen loads this file, so it imports almost nothing.

import { mount } from '../kit/mount';

export const { to, call, path } = mount('services');

/** The URL of a service's page. */
export const serviceAddress = (id: string): string => to(['apps', ...id.split('/').filter(Boolean)]);

/**
 * The short name of an instance's task: the end of the instance's UUID, the container if it is a pod's, and the launch
 * number, as in `89c896.1`. Any other ID is returned unchanged.
 */
export const shortOf = (task: string): string =>
  task.replace(/^.*?\.(?:instance|marathon)-[0-9a-f-]{30}(?=[0-9a-f]{6}(?:\.|$))/, '').replace('._app', '');
