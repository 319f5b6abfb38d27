//! One search across the master's objects, the routes and both schedulers.

import { call, to } from '../kit/address';
import { ask } from '../kit/api';
import type { Found } from '../kit/jump';
import { quoted } from '../kit/known';
import type { SectionKind } from '../kit/mount';
import type { Section } from '../kit/section';
import { suffixOf, taskPage } from './links';
import type { Routes } from './rows';
import { refreshSection } from './schedulers';

export interface Result extends Found {
  address: string;
}

const MAX_PER_SOURCE = 6;
/** How long a scheduler's data is reused while the user types. */
const CACHE_MILLISECONDS = 5000;
/** How long a slow scheduler may hold back the other results. */
const WAIT_MILLISECONDS = 2000;

const cache = new Map<SectionKind, { at: number; section: Promise<Section | undefined> }>();

async function searchSection(kind: SectionKind, text: string, signal: AbortSignal): Promise<Result[]> {
  let entry = cache.get(kind);
  if (!entry || performance.now() - entry.at > CACHE_MILLISECONDS) {
    entry = { at: performance.now(), section: refreshSection(kind).catch(() => undefined) };
    cache.set(kind, entry);
  }
  const section = await Promise.race([entry.section, new Promise<undefined>((resolve) => setTimeout(resolve, WAIT_MILLISECONDS))]);
  if (!section) return [];
  const found = await section.jumps.find(text, signal);
  return found.slice(0, MAX_PER_SOURCE).map((it) => ({ ...it, address: section.jumps.address(it) }));
}

async function searchRoutes(text: string, signal: AbortSignal): Promise<Result[]> {
  const response = await ask<Routes>(call('tepui/v1/routes', { q: text, limit: MAX_PER_SOURCE }), signal).catch(() => undefined);
  return (response?.routes ?? []).map((it) => {
    const names = [...(it.urls ?? []), it.dns ?? it.name];
    const id = names.find((name) => name.toLowerCase().includes(text.toLowerCase())) ?? names[0]!;
    return { about: 'routes', key: it.key, id, detail: it.name, address: to(['routes'], { where: `name=${quoted(it.name)}` }) };
  });
}

async function searchMaster(text: string, signal: AbortSignal): Promise<Result[]> {
  const { found } = await ask<{ found: (Found & { service?: string; job?: string; host_name?: string })[] }>(call('tepui/v1/search', { q: text }), signal);
  return found.map((it) => {
    if (it.about === 'roles') return { ...it, address: to(['roles'], { where: `name=${quoted(it.id)}` }) };
    if (it.host_name) return { ...it, name: it.host_name, address: to([it.about, it.id]) };
    if (it.about !== 'tasks') return { ...it, address: to([it.about, it.id]) };
    // The IDs of frameworks, tasks and containers have no slashes.
    const [framework = '', id = '', run] = it.key.split('/');
    return { ...it, id: it.service || it.job ? suffixOf(it) : it.id, address: to(taskPage(framework, id), { run }) };
  });
}

/** Exact matches come first. Otherwise the order is services, jobs, routes, and the master's results. */
export async function search(input: string, signal: AbortSignal): Promise<Result[]> {
  const text = input.trim();
  const sources = [searchSection('services', text, signal), searchSection('jobs', text, signal), searchRoutes(text, signal), searchMaster(text, signal)];
  const results = (await Promise.all(sources)).flat();
  const normalize = (name = '') => name.replace(/^\//, '').toLowerCase();
  const isExact = (it: Result) => [it.id, it.about === 'tasks' ? undefined : it.name].some((name) => normalize(name) === normalize(text));
  return [...results.filter(isExact), ...results.filter((it) => !isExact(it))];
}
