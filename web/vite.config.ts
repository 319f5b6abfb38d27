//! Builds the pages of one server into dist/APP, which its binary embeds: `APP=services npm run build`. `npm run dev` serves
//! them from their sources, with the calls of a server that runs already: SERVER=127.0.0.1:5050.

import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vite';

const here = (path: string) => fileURLToPath(new URL(path, import.meta.url));

/** Where an app's server is when nothing is said, and what its pages ask there beside `/tepui/v1/`. */
const SERVERS: Record<string, [address: string, calls: string]> = {
  cluster: ['127.0.0.1:5050', 'api|service|allocator|tasks|maintenance|machine|flags|files|quota|weights'],
  services: ['127.0.0.1:8080', 'v2'],
  jobs: ['127.0.0.1:4400', 'v1|scheduler'],
};

const app = process.env.APP ?? 'cluster';
const known = SERVERS[app];
if (!known) throw new Error(`APP is ${app}: expected one of ${Object.keys(SERVERS).join(', ')}`);
const [address, calls] = known;

export default defineConfig({
  root: here(`./${app}`),
  // Pages lie below any prefix: whatever they load is found from where they are.
  base: './',
  publicDir: here('./public'),
  build: {
    outDir: here(`./dist/${app}`),
    emptyOutDir: true,
    target: 'es2022',
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    rollupOptions: {
      input: { index: here(`./${app}/index.html`), ...(app === 'cluster' && { shell: here('./cluster/shell.html') }) },
      output: {
        // Libraries change seldom: their files stay as they are when a page changes.
        manualChunks: (id) => {
          if (!id.includes('node_modules')) return undefined;
          return ['uplot', 'xterm', 'yaml'].find((it) => id.includes(it)) ?? 'preact';
        },
      },
    },
  },
  server: {
    port: 7100,
    strictPort: true,
    proxy: { [`^/(tepui|${calls})(/|$|\\?)`]: `http://${process.env.SERVER ?? address}` },
  },
});
