//! What surrounds every page: where it can lead, who leads the cluster, and what is wrong with the connection.

import { signal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { root, to } from './address';
import { heard, isPast, now, server, silent, SILENCE, wantsLogin } from './connection';
import { Dialogs, Modal } from './dialog';
import { clock } from './format';
import { Icon, type IconName } from './icons';
import { Jump, type Jumps } from './jump';
import { listenToKeys } from './keys';
import { Login } from './login';
import { subject, SubTabs } from './parts';
import { letters, theme } from './settings';
import { learnWho, logOut, who } from './who';

export interface Tab {
  title: string;
  /** Below the folder of the pages; nothing for the first. */
  path: string;
  /** After `g`. */
  key: string;
  icon?: IconName;
  /** Further list pages, which share this entry of the navigation. */
  subtabs?: Tab[];
}

export interface ShellProps {
  /** `Tepui`, or what the interface is of. */
  name: string;
  tabs: Tab[];
  /** Beside the search: who leads. */
  status?: ComponentChildren;
  /** Where Ctrl-K leads. */
  jumps: Jumps;
  /** Keys of single pages, for the help. */
  help: [string, string][];
  children: ComponentChildren;
}

const isJumping = signal(false);
const isHelping = signal(false);

/** What is wrong with what is shown, if anything is. */
function Banner() {
  if (silent.value > SILENCE) {
    // Always the same while nobody answers, so that screen readers say it once.
    const since = now.peek() - (performance.now() - heard.value) / 1000;
    return (
      <p class="banner changing" role="status">
        Cannot connect to the {server.name}. Showing data from {clock(since)}. Reconnecting automatically.
      </p>
    );
  }
  if (isPast.value) {
    return (
      <p class="banner changing" role="status">
        No leading {server.name}. Showing the last known state; changes are disabled.
      </p>
    );
  }
  if (who.value.open) {
    return (
      <p class="banner failed">
        Authentication is disabled: anyone with network access to this cluster can run commands as root on every agent.
      </p>
    );
  }
  return null;
}

function Settings() {
  const { principal, accounts } = who.value;
  return (
    <details class="menu">
      <summary title={principal ?? undefined}>{principal?.replace(/^sso:([^|]*).*/, '$1') ?? 'Settings'}</summary>
      <div>
        <label>
          Theme
          <select value={theme.value} onChange={(event) => (theme.value = event.currentTarget.value)}>
            <option value="system">System</option>
            <option value="light">Light</option>
            <option value="dark">Dark</option>
          </select>
        </label>
        <label>
          <input type="checkbox" checked={letters.value === 'on'} onChange={(event) => (letters.value = event.currentTarget.checked ? 'on' : 'off')} />
          Single-key shortcuts
        </label>
        <button type="button" data-key="?" onClick={() => (isHelping.value = true)}>
          Keyboard shortcuts
        </button>
        {accounts && !principal && (
          <button type="button" onClick={() => (wantsLogin.value = true)}>
            Log in
          </button>
        )}
        {principal && (
          <button type="button" onClick={() => void logOut()}>
            Log out
          </button>
        )}
      </div>
    </details>
  );
}

function Help({ tabs, help }: { tabs: Tab[]; help: [string, string][] }) {
  const keys: [string, string][] = [
    ['Ctrl-K', 'search'],
    ['/', 'filter'],
    ['j k', 'next or previous row (or arrow keys)'],
    ['Enter', 'open the selected row'],
    ['r', 'apply pending row updates'],
    ...help,
    ...tabs.map((it): [string, string] => [`g ${it.key}`, it.title.toLowerCase()]),
  ];
  return (
    <Modal title="Keyboard shortcuts" onClose={() => (isHelping.value = false)}>
      <dl class="facts keys">
        {keys.map(([key, text]) => (
          <div key={key}>
            <dt>
              <kbd>{key}</kbd>
            </dt>
            <dd>{text}</dd>
          </div>
        ))}
      </dl>
      <div class="buttons">
        <button type="button" autofocus onClick={() => (isHelping.value = false)}>
          Close
        </button>
      </div>
    </Modal>
  );
}

/** Menus close when somebody presses beside them, or Escape. */
function closeMenus(event: Event): void {
  const isEscape = event instanceof KeyboardEvent && event.key === 'Escape';
  if (event instanceof KeyboardEvent && !isEscape) return;
  for (const menu of document.querySelectorAll<HTMLDetailsElement>('details.menu[open]')) {
    const isInside = menu.contains(event.target as Node);
    if (isInside && !isEscape) continue;
    menu.open = false;
    if (isInside) menu.querySelector('summary')!.focus();
  }
}

export function Shell({ name, tabs, status, jumps, help, children }: ShellProps) {
  const { path, route } = useLocation();
  const [round, setRound] = useState(0);
  const here = path.slice(root.length - 1).split('/')[1] ?? '';
  const withSubtabs = (it: Tab) => [it, ...(it.subtabs ?? [])];
  const tab = tabs.find((it) => withSubtabs(it).some((one) => one.path === here));
  const { cluster } = who.value;
  // On a phone they are one row that scrolls.
  useEffect(() => document.querySelector('.tabs [aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'center' }), [tab]);
  useEffect(() => void document.getElementById('main')!.scrollTo(0, 0), [path]);
  useEffect(() => {
    const places = tabs.flatMap(withSubtabs).map((it) => [it.key, to(it.path ? [it.path] : [])]);
    listenToKeys(Object.fromEntries(places), route, () => (isJumping.value = true));
    document.addEventListener('pointerdown', closeMenus);
    document.addEventListener('keydown', closeMenus);
    void learnWho();
  }, []);
  useEffect(() => {
    document.title = [subject.value || tab?.title, cluster, name].filter(Boolean).join(' · ');
  }, [tab, cluster, subject.value]);
  return (
    <>
      {/* No link: `#main` would be one of the folder that <base> names. */}
      <button type="button" class="skip" onClick={() => document.getElementById('main')!.focus()}>
        Skip to content
      </button>
      <header>
        <a class="brand" href={to([])}>
          <img src={`${root}icon.svg`} alt="" width="18" height="18" />
          {name}
          {cluster && <span class="muted">{cluster}</span>}
        </a>
        <button type="button" class="find" onClick={() => (isJumping.value = true)}>
          <Icon name="search" /> Search <kbd>Ctrl K</kbd>
        </button>
        <span class="space" />
        {status}
        <Settings />
      </header>
      <nav class="tabs" aria-label="Pages">
        {tabs.map((it) => (
          <a key={it.path} href={to(it.path ? [it.path] : [])} aria-current={it === tab ? 'page' : undefined}>
            {it.icon && <Icon name={it.icon} />}
            {it.title}
          </a>
        ))}
      </nav>
      <main id="main" key={round} tabIndex={-1}>
        <Banner />
        {tab?.subtabs && <SubTabs tabs={withSubtabs(tab)} />}
        {children}
      </main>
      {wantsLogin.value && (
        <Login
          onDone={() => {
            void learnWho();
            // What somebody writes stays; the rest is asked for again.
            if (!document.querySelector('.editor')) setRound(round + 1);
          }}
        />
      )}
      {isJumping.value && <Jump to={jumps} onClose={() => (isJumping.value = false)} />}
      {isHelping.value && <Help tabs={tabs.flatMap(withSubtabs)} help={help} />}
      <Dialogs />
    </>
  );
}
