//! Starts an interface: its pages within their shell.

import { render, type AnyComponent } from 'preact';
import { ErrorBoundary, LocationProvider, Route, Router } from 'preact-iso';
import './tokens.css';
import './kit.css';
import { root, to } from './address';
import { Notice } from './notice';
import { Shell, type ShellProps } from './shell';

export interface AppProps extends Omit<ShellProps, 'children'> {
  /** The page that is there first. */
  first: AnyComponent;
  /** All others by their paths: `tasks/:id`. With `page` (load.ts) each is loaded when it is opened. */
  pages: Record<string, unknown>;
}

function NotFound() {
  return (
    <Notice isPage title="Page not found">
      <a href={to([])}>Go to the start page</a>
    </Notice>
  );
}

/** Shows the page that the URL names. Within a route that ends with `/*`, `base` is `/`. */
export function Pages({ base, first, pages }: Pick<AppProps, 'first' | 'pages'> & { base: string }) {
  return (
    <Router>
      <Route path={base} component={first} />
      {Object.entries(pages).map(([path, component]) => (
        <Route key={path} path={base + path} component={component as AnyComponent} />
      ))}
      <Route default component={NotFound} />
    </Router>
  );
}

export function start({ first, pages, ...shell }: AppProps): void {
  render(
    <LocationProvider>
      <Shell {...shell}>
        <ErrorBoundary>
          <Pages base={root} first={first} pages={pages} />
        </ErrorBoundary>
      </Shell>
    </LocationProvider>,
    document.body,
  );
}
