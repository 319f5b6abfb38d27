//! What a service or a job asks of a host beyond CPUs, memory and disk.

import { megabytes } from './format';

/** Returns the rows for a definition's list of facts. Those that it does not set are false. */
export function hardwareFacts({ cores, gpus, gpuModel, gpuMemory, customResources }: Record<string, unknown>): [string, string | false][] {
  const kind = [Number(gpus), gpuModel, typeof gpuMemory === 'number' && `at least ${megabytes(gpuMemory)}`];
  const others = Object.entries(customResources ?? {}).map(([name, amount]) => `${amount} ${name}`);
  return [
    ['Whole cores', typeof cores === 'number' && String(cores)],
    ['GPUs', Number(gpus) > 0 && kind.filter(Boolean).join(', ')],
    ['Other resources', others.length > 0 && others.join(', ')],
  ];
}
