//! What an app is defined as: what people ask for first, and then all of it.

import { read, written, type Definition, type Json } from '../kit/definition';
import { count, megabytes } from '../kit/format';
import { hardwareFacts } from '../kit/hardware';
import { Facts, Pairs } from '../kit/small';
import { plain } from './definition';

const texts = (it: Json | undefined) => (Array.isArray(it) ? it : []) as { [name: string]: Json }[];

/** Variables, of which some are secrets. */
function environment(it: Json | undefined): Record<string, string> | undefined {
  if (!it || Object.keys(it).length === 0) return undefined;
  return Object.fromEntries(Object.entries(it).map(([name, value]) => [name, typeof value === 'string' ? value : '(secret)']));
}

function ports(it: Definition): string {
  const mapped = texts(read(it, ['container', 'portMappings']));
  const all = mapped.length > 0 ? mapped.map((one) => [one.name, one.containerPort]) : texts(it.portDefinitions).map((one) => [one.name, one.port]);
  return all.map(([name, port]) => (name && port !== undefined ? `${port} (${name})` : (port ?? name))).join(', ');
}

const isFull = (of: Record<string, string> | undefined) => of !== undefined && Object.keys(of).length > 0;

export function Configuration({ app }: { app: object }) {
  // A pod in the form of an app has its totals and shared settings in the same fields.
  const it = app as Definition;
  const [env, labels] = [environment(it.env), it.labels as Record<string, string> | undefined];
  const checks = texts(it.healthChecks).map((one) => `${String(one.protocol).replace('MESOS_', '')} ${one.path ?? read(one, ['command', 'value']) ?? ''}`.trim());
  return (
    <section class="block configuration" aria-label="Configuration">
      <div class="panel">
        <Facts
          of={[
            ['Command', it.cmd && <code>{String(it.cmd)}</code>],
            ['Arguments', texts(it.args).length > 0 && <code>{texts(it.args).join(' ')}</code>],
            ['Image', read(it, ['container', 'docker', 'image']) as string],
            ['CPUs', count(Number(it.cpus))],
            ['Memory', megabytes(Number(it.mem))],
            ['Disk', Number(it.disk) > 0 && megabytes(Number(it.disk))],
            ...hardwareFacts(it),
            ['Ports', ports(it)],
            ['Volumes', texts(read(it, ['container', 'volumes'])).map((one) => one.containerPath).join(', ')],
            ['Fetched files', texts(it.fetch).map((one) => one.uri).join(', ')],
            ['Health checks', checks.join(', ')],
            ['Constraints', texts(it.constraints).map((one) => Object.values(one).join(' ')).join(', ')],
            ['Depends on', texts(it.dependencies).join(', ')],
            ['Role', it.role !== '*' && (it.role as string)],
            ['Priority', it.priority as number],
            ['User', it.user as string],
            ['Environment', isFull(env) && <Pairs of={env} />],
            ['Labels', isFull(labels) && <Pairs of={labels} />],
          ]}
        />
      </div>
      <h2>JSON</h2>
      <pre class="log definition" tabIndex={0} aria-label="JSON definition" role="region">
        {written(plain(app))}
      </pre>
    </section>
  );
}
