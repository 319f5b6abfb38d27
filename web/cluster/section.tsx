//! Shows the pages of the services or jobs scheduler, or says why they are missing.

import type { AnyComponent, JSX } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import { Refused } from '../kit/api';
import { Pages } from '../kit/app';
import { page } from '../kit/load';
import { schedulerNames, type SectionKind } from '../kit/mount';
import { Loading, Notice, Problem } from '../kit/notice';
import { Head, SubTabs } from '../kit/parts';
import type { Section } from '../kit/section';
import { Command } from '../kit/small';
import { who } from '../kit/who';
import { masters } from './masters';
import { SECTIONS, useAvailability } from './schedulers';

const TEXTS = {
  services: { title: 'Services', program: 'tepui-marathon', purpose: 'It keeps long-running services alive and rolls out new versions.' },
  jobs: { title: 'Jobs', program: 'tepui-chronos', purpose: 'It runs jobs on a schedule or after other jobs.' },
};

const isMissing = (problem: Refused): boolean => problem.gateway === 'unknown' || problem.gateway === 'unavailable';

export function Unavailable({ kind, problem }: { kind: SectionKind; problem: Refused }): JSX.Element {
  if (problem.status === 404 && !problem.gateway) {
    return <Notice title="The leading master has no gateway">Upgrade it, or open the scheduler&apos;s own port.</Notice>;
  }
  if (!isMissing(problem)) return <Problem of={problem} />;
  const addresses = masters.value.map((it) => it.address).join() || location.host;
  return (
    <div class="panel">
      <Notice title={`The ${kind} scheduler is not running`}>
        <p>{TEXTS[kind].purpose} Start it on any host that reaches the masters:</p>
        <Command text={`${TEXTS[kind].program} --master=${addresses}`} />
        {problem.gateway === 'unavailable' && <p>{problem.message}</p>}
        <p class="muted">
          This page opens as soon as the scheduler has connected.
          {who.value.accounts && problem.gateway === 'unknown' && ' If it already runs, your account may lack permission to view its framework.'}
        </p>
      </Notice>
    </div>
  );
}

function Host({ kind, section }: { kind: SectionKind; section: Section }): JSX.Element {
  const availability = useAvailability(kind);
  const isAvailable = availability === 'available';
  const problem = availability instanceof Refused ? availability : undefined;
  // Once open, the pages stay through a failover, so that a half-filled form is not lost.
  const wasAvailable = useRef(false);
  wasAvailable.current ||= isAvailable;
  useEffect(() => (isAvailable ? section.feed.follow() : undefined), [isAvailable, schedulerNames[kind]]);
  if (!wasAvailable.current) {
    if (!problem) return <Loading />;
    return (
      <div class="page">
        <Head title={TEXTS[kind].title} />
        <Unavailable kind={kind} problem={problem} />
      </div>
    );
  }
  return (
    <>
      {problem?.gateway && (
        <p class="banner changing" role="status">
          {isMissing(problem) ? `The ${kind} scheduler is not connected. Showing its last known state until it returns.` : problem.message}
        </p>
      )}
      <SubTabs tabs={section.tabs} prefix={[kind]} />
      <Pages base="/" first={section.first} pages={section.pages} />
    </>
  );
}

/** Returns the component for all of a section's URLs. */
export function sectionPage(kind: SectionKind): AnyComponent {
  return page(async () => {
    const { default: section } = await SECTIONS[kind]();
    return { default: () => <Host kind={kind} section={section} /> };
  });
}
