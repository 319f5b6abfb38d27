//! The URLs of the jobs section. The console's first screen loads this file, so it imports almost nothing.

import { mount } from '../kit/mount';

export const { to, call, path } = mount('jobs');

/** The URL of a job's page. */
export const jobAddress = (name: string): string => to(['jobs', name]);
