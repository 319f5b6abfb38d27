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

function Nowhere({ first }: { first: string }) {
  return (
    <Notice isPage title="Page not found">
      <a href={to([])}>{first}</a>
    </Notice>
  );
}

export function start({ first, pages, ...shell }: AppProps): void {
  const [home] = shell.tabs;
  render(
    <LocationProvider>
      <Shell {...shell}>
        <ErrorBoundary>
          <Router>
            <Route path={root} component={first} />
            {Object.entries(pages).map(([path, component]) => (
              <Route key={path} path={root + path} component={component as AnyComponent} />
            ))}
            <Route default component={() => <Nowhere first={home!.title} />} />
          </Router>
        </ErrorBoundary>
      </Shell>
    </LocationProvider>,
    document.body,
  );
}
