//! URLs that frameworks and services supply.

import type { JSX } from 'preact';

/** Only HTTP and HTTPS URLs become links, so that no URL can run a script in this origin. */
export function ExternalLink({ url }: { url: string }): JSX.Element {
  if (!/^https?:\/\//i.test(url)) return <span>{url}</span>;
  return (
    <a href={url} target="_blank" rel="noreferrer">
      {url}
    </a>
  );
}
