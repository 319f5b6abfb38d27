//! The form of an app: what most of them need. All other fields stay as they are, and are named at the end.

import { read, write, type Json, type Place } from '../kit/definition';
import { Amount, Choice, Entries, Labelled, NamedValues, Part, plainText, put, Text, type Draft } from '../kit/fields';
import { Environment } from './secrets';
import { FetchedFiles, Volumes } from './volumes';

const IMAGE: Place = ['container', 'docker', 'image'];

/** An app needs no container but for an image; what else is in it stays. */
function takeImage(draft: Draft, image: string): void {
  if (image) {
    const type: [Place, Json][] = read(draft.value, ['container', 'type']) ? [] : [[['container', 'type'], 'DOCKER']];
    return put(draft, ...type, [IMAGE, image]);
  }
  const { docker, type, ...rest } = (read(draft.value, ['container']) ?? {}) as { [name: string]: Json };
  const isBare = Object.values(rest).every((it) => Array.isArray(it) && it.length === 0);
  put(draft, [['container'], isBare ? undefined : { type: 'MESOS', ...rest }]);
}

function Image({ draft }: { draft: Draft }) {
  const value = read(draft.value, IMAGE);
  return (
    <Labelled draft={draft} at={IMAGE} label="Docker image" hint="Leave empty to run as a process on the agent.">
      {(marks) => <input {...plainText} {...marks} value={typeof value === 'string' ? value : ''} onInput={(event) => takeImage(draft, event.currentTarget.value.trim())} />}
    </Labelled>
  );
}

const PROTOCOLS: [string, string][] = [
  ['tcp', 'TCP'],
  ['udp', 'UDP'],
  ['udp,tcp', 'TCP and UDP'],
];

const NETWORKS: [string, string][] = [
  ['host', 'Host'],
  ['container/bridge', 'Bridge'],
  ['container', 'Container'],
];

/** Ports move with the network: on the host's they are its own, on others they are mapped. */
function takeNetwork(draft: Draft, mode: string): void {
  const definitions = (read(draft.value, ['portDefinitions']) ?? []) as { [name: string]: Json }[];
  const mappings = (read(draft.value, ['container', 'portMappings']) ?? []) as { [name: string]: Json }[];
  const networks: [Place, Json] = [['networks'], [{ mode }]];
  if (mode === 'host') {
    const moved = mappings.map(({ containerPort, hostPort, servicePort, networkNames, ...it }) => ({ port: servicePort ?? 0, ...it }));
    const container = write(read(draft.value, ['container']), ['portMappings'], undefined) as { [name: string]: Json };
    const isBare = Object.keys(container).every((it) => it === 'type');
    put(draft, networks, [['container'], isBare ? undefined : container], [['portDefinitions'], moved.length > 0 ? moved : undefined]);
    return;
  }
  const moved = definitions.map(({ port, ...it }) => ({ containerPort: 0, hostPort: 0, servicePort: port ?? 0, ...it }));
  const type: [Place, Json][] = read(draft.value, ['container', 'type']) ? [] : [[['container', 'type'], 'MESOS']];
  const kept = mappings.length > 0 ? mappings : moved;
  put(draft, networks, ...type, [['container', 'portMappings'], kept], [['portDefinitions'], undefined], [['requirePorts'], undefined]);
}

function Ports({ draft }: { draft: Draft }) {
  // A network without a mode is a container network.
  const network = read(draft.value, ['networks', 0]);
  const mode = String(network ? (read(network, ['mode']) ?? 'container') : 'host');
  const name = (at: Place) => <Text draft={draft} at={[...at, 'name']} label="Port name" />;
  const protocol = (at: Place) => <Choice draft={draft} at={[...at, 'protocol']} label="Protocol" of={PROTOCOLS} />;
  return (
    <Part title="Network and ports" hint="Ports are passed to instances as $PORT0, $PORT1 and so on. Set a service port to 0 to assign it automatically.">
      <Choice draft={draft} at={['networks', 0, 'mode']} label="Network mode" of={NETWORKS} fallback={mode} onChange={(it) => takeNetwork(draft, it)} />
      {mode === 'host' ? (
        <Entries
          draft={draft}
          at={['portDefinitions']}
          what="port"
          fresh={() => ({ port: 0, protocol: 'tcp' })}
          show={(at) => (
            <>
              {name(at)}
              <Amount draft={draft} at={[...at, 'port']} label="Service port" whole />
              {protocol(at)}
            </>
          )}
        />
      ) : (
        <Entries
          draft={draft}
          at={['container', 'portMappings']}
          what="port"
          fresh={() => ({ containerPort: 0, hostPort: 0, servicePort: 0, protocol: 'tcp' })}
          show={(at) => (
            <>
              {name(at)}
              <Amount draft={draft} at={[...at, 'containerPort']} label="Container port" whole />
              <Amount draft={draft} at={[...at, 'hostPort']} label="Host port" whole />
              <Amount draft={draft} at={[...at, 'servicePort']} label="Service port" whole />
              {protocol(at)}
            </>
          )}
        />
      )}
    </Part>
  );
}

function Routes({ draft }: { draft: Draft }) {
  return (
    <Part title="Routes" hint="Load balancers send the HTTP requests for these addresses to the first port, unless a route's port field names another.">
      <Entries
        draft={draft}
        at={['routes']}
        what="route"
        fresh={() => ({ host: '' })}
        show={(at) => (
          <>
            <Text draft={draft} at={[...at, 'host']} label="Host name" isKept />
            <Text draft={draft} at={[...at, 'path']} label="Path prefix" />
          </>
        )}
      />
    </Part>
  );
}

const CHECKS: [string, string][] = [
  ['MESOS_HTTP', 'HTTP'],
  ['MESOS_HTTPS', 'HTTPS'],
  ['MESOS_TCP', 'TCP connection'],
  ['COMMAND', 'Command'],
];

/** Each protocol has fields of its own. */
function takeProtocol(draft: Draft, at: Place, protocol: string): void {
  const { path, command, port, portIndex, ...rest } = read(draft.value, at) as { [name: string]: Json };
  const asked: { [name: string]: Json } =
    protocol === 'COMMAND' ? { command: command ?? { value: '' } } : { portIndex: portIndex ?? 0, ...(protocol.includes('HTTP') && { path: path ?? '/' }) };
  put(draft, [at, { ...rest, protocol, ...asked }]);
}

function HealthChecks({ draft }: { draft: Draft }) {
  const seconds = (at: Place, name: string, label: string) => <Amount draft={draft} at={[...at, name]} label={label} whole />;
  return (
    <Part title="Health checks" hint="An instance is replaced when its consecutive failures reach the failure threshold. Failures during the grace period are ignored.">
      <Entries
        draft={draft}
        at={['healthChecks']}
        what="health check"
        fresh={() => ({ protocol: 'MESOS_HTTP', path: '/', portIndex: 0, gracePeriodSeconds: 60, intervalSeconds: 10, timeoutSeconds: 5, maxConsecutiveFailures: 3 })}
        show={(at, it) => {
          const protocol = String(read(it, ['protocol']) ?? '');
          return (
            <>
              <Choice draft={draft} at={[...at, 'protocol']} label="Check type" of={CHECKS} onChange={(now) => takeProtocol(draft, at, now)} />
              {protocol.includes('HTTP') && <Text draft={draft} at={[...at, 'path']} label="Path" />}
              {protocol === 'COMMAND' ? <Text draft={draft} at={[...at, 'command', 'value']} label="Check command" lines={1} /> : seconds(at, 'portIndex', 'Port index')}
              {seconds(at, 'gracePeriodSeconds', 'Grace period (seconds)')}
              {seconds(at, 'intervalSeconds', 'Interval (seconds)')}
              {seconds(at, 'timeoutSeconds', 'Timeout (seconds)')}
              {seconds(at, 'maxConsecutiveFailures', 'Failure threshold')}
            </>
          );
        }}
      />
    </Part>
  );
}

const OPERATORS: [string, string][] = [
  ['UNIQUE', 'unique'],
  ['CLUSTER', 'cluster (same value)'],
  ['GROUP_BY', 'group by (spread)'],
  ['MAX_PER', 'max per value'],
  ['IS', 'is'],
  ['LIKE', 'matches'],
  ['UNLIKE', 'does not match'],
];

function Constraints({ draft }: { draft: Draft }) {
  return (
    <Part title="Placement constraints" hint="Match on hostname, @zone, @region or an agent attribute.">
      <Entries
        draft={draft}
        at={['constraints']}
        what="constraint"
        fresh={() => ['hostname', 'UNIQUE']}
        show={(at) => (
          <>
            <Text draft={draft} at={[...at, 0]} label="Attribute" isKept />
            <Choice draft={draft} at={[...at, 1]} label="Operator" of={OPERATORS} />
            <Text draft={draft} at={[...at, 2]} label="Constraint value" />
          </>
        )}
      />
    </Part>
  );
}

function Autoscale({ draft: whole }: { draft: Draft }) {
  const isEnabled = Boolean(whole.value.autoscale);
  const enable = (isChecked: boolean) => put(whole, [['autoscale'], isChecked ? { min: 1, max: Math.max(10, Number(whole.value.instances) || 0), cpuPercent: 70, stabilizationSeconds: 300 } : undefined]);
  const metric = ['autoscale', 'metric'];
  // The metric is removed with its last field.
  const draft: Draft = { ...whole, put: (value) => (Object.keys(read(value, metric) ?? {}).length > 0 ? whole.put(value) : put({ ...whole, value }, [metric, undefined])) };
  return (
    <Part title="Autoscaling" hint="Adds and removes instances to keep the load of each near the targets. Set at least one target.">
      <label class="check">
        <input type="checkbox" name="autoscale" checked={isEnabled} onChange={(event) => enable(event.currentTarget.checked)} />
        Scale automatically
      </label>
      {isEnabled && (
        <>
          <div class="amounts">
            <Amount draft={draft} at={['autoscale', 'min']} label="Minimum instances" whole />
            <Amount draft={draft} at={['autoscale', 'max']} label="Maximum instances" whole />
            <Amount draft={draft} at={['autoscale', 'stabilizationSeconds']} label="Stabilization (seconds)" whole />
          </div>
          <div class="amounts">
            <Amount draft={draft} at={['autoscale', 'cpuPercent']} label="CPU target (%)" />
            <Amount draft={draft} at={['autoscale', 'memPercent']} label="Memory target (%)" />
            <Amount draft={draft} at={['autoscale', 'requestsPerSecond']} label="Requests per second" />
          </div>
          <Text draft={draft} at={[...metric, 'url']} label="Metric URL" hint="Returns a number for the whole service, such as the length of a queue." />
          {read(whole.value, metric) && (
            <div class="amounts">
              <Text draft={draft} at={[...metric, 'jsonPointer']} label="JSON pointer" />
              <Amount draft={draft} at={[...metric, 'target']} label="Metric target" />
            </div>
          )}
        </>
      )}
    </Part>
  );
}

/** What the form shows. */
const SHOWN = [
  ...['id', 'cmd', 'container', 'instances', 'cpus', 'mem', 'disk', 'env', 'labels', 'networks', 'portDefinitions'],
  ...['healthChecks', 'constraints', 'upgradeStrategy', 'secrets', 'fetch', 'autoscale', 'priority', 'routes'],
];

export function Form({ draft, isNew }: { draft: Draft; isNew: boolean }) {
  const others = Object.keys(draft.value).filter((it) => !SHOWN.includes(it));
  return (
    <div class="form-parts">
      <Part title="General">
        {isNew && <Text draft={draft} at={['id']} label="ID" hint="Lowercase path, such as /group/name" />}
        <Text draft={draft} at={['cmd']} label="Command" lines={2} />
        <Image draft={draft} />
        <div class="amounts">
          <Amount draft={draft} at={['instances']} label="Instances" whole {...(draft.value.autoscale ? { hint: 'Adjusted by autoscaling.' } : {})} />
          <Amount draft={draft} at={['cpus']} label="CPUs" />
          <Amount draft={draft} at={['mem']} label="Memory (MB)" />
          <Amount draft={draft} at={['disk']} label="Disk (MB)" />
          <Amount draft={draft} at={['priority']} label="Priority" hint="Higher starts first." whole signed />
        </div>
      </Part>
      <Autoscale draft={draft} />
      <Ports draft={draft} />
      <Routes draft={draft} />
      <Environment draft={draft} />
      <Volumes draft={draft} />
      <FetchedFiles draft={draft} />
      <Part title="Labels">
        <NamedValues draft={draft} at={['labels']} what="label" />
      </Part>
      <HealthChecks draft={draft} />
      <Constraints draft={draft} />
      <Part title="Upgrade strategy" hint="Fractions of the instance count: 1 and 1 start a full second set; 0.5 and 0 replace half at a time.">
        <div class="amounts">
          <Amount draft={draft} at={['upgradeStrategy', 'minimumHealthCapacity']} label="Minimum healthy" />
          <Amount draft={draft} at={['upgradeStrategy', 'maximumOverCapacity']} label="Maximum surge" />
        </div>
      </Part>
      {others.length > 0 && (
        <p class="hint">
          Other fields, left unchanged: {others.join(', ')}. Switch to <em>JSON or YAML</em> to see all fields.
        </p>
      )}
    </div>
  );
}
