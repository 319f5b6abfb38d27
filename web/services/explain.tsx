//! Why instances do not start: what each agent says to them.

import { call } from '../kit/address';
import { useAnswer } from '../kit/ask';
import { say } from '../kit/dialog';
import { count, counted, megabytes } from '../kit/format';
import { Loading } from '../kit/notice';
import { meaning } from '../kit/reasons';
import { Ago, Shape, State } from '../kit/small';
import { Short } from '../kit/table';
import { hindrance } from '../kit/who';
import { Withheld } from '../kit/withheld';
import { launchNow } from './actions';
import { framework, type App } from './live';
import { AgentLink } from './master';
import { timeOf, type Queued, type Whole } from './rows';

/** Agents, as masters list them. */
interface Agent {
  id: string;
  host: string;
  state: string;
  cpus_total: number;
  cpus_used: number;
  mem_total: number;
  mem_used: number;
}

/** What one agent says. */
interface Said {
  key: string;
  host: string;
  why: string;
  cpus: number | undefined;
  mem: number | undefined;
}

/** In one line, for the top of the page. */
export function reasonOf(queued: Queued): string {
  if (queued.obstacle) return queued.obstacle;
  if (queued.delay.timeLeftSeconds > 0) return `restart backoff (crash loop), next launch in ${queued.delay.timeLeftSeconds} s`;
  const reasons = queued.processedOffersSummary.rejectSummaryLastOffers.filter((it) => it.declined > 0);
  const [most] = reasons.sort((one, other) => other.declined - one.declined);
  if (!most) return 'no offers received yet';
  return `${meaning(most.reason)} on ${counted(most.declined, 'agent')}`;
}

function everybody(queued: Queued, agents: Agent[]): Said[] {
  const said = queued.lastUnusedOffers.map((it): Said => {
    const amount = (name: string) => it.offer.resources.filter((one) => one.name === name).reduce((sum, one) => sum + (one.scalar ?? 0), 0);
    return { key: it.offer.agentId, host: it.offer.hostname, why: it.reason.map(meaning).join(', '), cpus: amount('cpus'), mem: amount('mem') };
  });
  const heard = new Set(said.map((it) => it.key));
  const others = agents.filter((it) => !heard.has(it.id));
  return [
    ...said,
    ...others.map((it): Said => {
      const [cpus, mem] = [it.cpus_total - it.cpus_used, it.mem_total - it.mem_used];
      const isFull = cpus <= 0 || mem <= 0;
      const why = it.state !== 'active' ? `agent is ${it.state}` : isFull ? 'fully allocated' : 'resources currently offered to other frameworks';
      return { key: it.id, host: it.host, why, cpus, mem };
    }),
  ];
}

/** What one instance asks for. */
function Needs({ app }: { app: Whole }) {
  const amounts = [
    counted(app.cpus, 'CPU'),
    `${megabytes(app.mem)} of memory`,
    app.disk > 0 && `${megabytes(app.disk)} of disk`,
    app.gpus > 0 && counted(app.gpus, 'GPU'),
  ];
  const constraints = app.constraints ?? [];
  return (
    <p>
      Each instance requires {amounts.filter(Boolean).join(', ')} on one agent
      {constraints.length > 0 && (
        <>
          , with constraints <code>{constraints.map((it) => it.join(' ')).join(', ')}</code>
        </>
      )}
      .
    </p>
  );
}

/** Agents that are listed. */
const LISTED = 300;

function Agents({ queued }: { queued: Queued }) {
  const columns = 'id,host,state,cpus_total,cpus_used,mem_total,mem_used';
  const agents = useAnswer<{ rows: Agent[] }>(call('tepui/v1/list/agents', { limit: LISTED, columns, where: 'state!=gone' }), 3);
  const rows = everybody(queued, agents.value.value?.rows ?? []);
  if (rows.length === 0) return <p>No agents registered.</p>;
  return (
    <Short<Said>
      label="Agents"
      rows={rows.slice(0, LISTED)}
      columns={[
        { name: 'host', title: 'Agent', width: 180, line: 1, show: (it) => <AgentLink id={it.key} host={it.host} /> },
        { name: 'why', title: 'Reason', isWide: true, line: 2, show: (it) => it.why },
        { name: 'cpus', title: 'Free CPUs', isNumber: true, width: 90, line: 2, show: (it) => it.cpus !== undefined && count(it.cpus) },
        { name: 'mem', title: 'Free memory', isNumber: true, width: 110, line: 2, show: (it) => it.mem !== undefined && megabytes(it.mem) },
      ]}
    />
  );
}

function Waiting({ app, queued }: { app: Whole; queued: Queued }) {
  const left = queued.delay.timeLeftSeconds;
  const why = hindrance('change');
  const start = () =>
    launchNow(app.id).then(
      () => say('Backoff reset. Launching on the next offer.'),
      (problem: unknown) => say(problem instanceof Error ? problem.message : String(problem)),
    );
  return (
    <>
      <p class="calm">
        <Shape mark="changing" />
        <span>
          <strong>{count(queued.count)}</strong> {queued.count === 1 ? 'instance has' : 'instances have'} been waiting to launch for <Ago at={timeOf(queued.since)} />.
        </span>
      </p>
      {queued.unplaceable ? <p class="callout failed">This service {queued.unplaceable}.</p> : queued.obstacle && <p>{queued.obstacle}</p>}
      {left > 0 && (
        <p class="head">
          Restart backoff (crash loop): next launch in {left} s.
          <button type="button" disabled={why !== undefined} title={why} onClick={() => void start()}>
            Start now
          </button>
        </p>
      )}
      <Withheld framework={framework.value} role={queued.role} />
      <Needs app={app} />
      <Agents queued={queued} />
    </>
  );
}

/** `queued` is there while something waits. */
export function Explain({ app, row, queued }: { app: Whole; row: App | undefined; queued: Queued | undefined }) {
  if (!row) return <Loading />;
  return (
    <section class="block why" aria-labelledby="why">
      <h2 id="why">{queued ? 'Pending instances' : 'No pending instances'}</h2>
      {queued ? (
        <Waiting app={app} queued={queued} />
      ) : (
        <p class="calm">
          <State of={`${count(row.running)} of ${counted(row.instances, 'instance')} running`} mark={row.running >= row.instances ? 'running' : 'changing'} />
        </p>
      )}
    </section>
  );
}
