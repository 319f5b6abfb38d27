//! The reader's teams with their quotas, and the members and tokens that the reader manages.

import { useEffect } from 'preact/hooks';
import { call, to } from '../../kit/address';
import { useAnswer } from '../../kit/ask';
import { Act, Modal } from '../../kit/dialog';
import { count, megabytes } from '../../kit/format';
import { quoted } from '../../kit/known';
import { Loading, Notice, Problem } from '../../kit/notice';
import { Head, Tabs } from '../../kit/parts';
import { Bar, Command, DateTime, Facts } from '../../kit/small';
import { Short } from '../../kit/table';
import { who, type Grants, type Level } from '../../kit/who';
import { Shares } from '../shares';
import { changes, CLUSTER, createTeam, createToken, editHosts, grant, newSecret, remarks, remove, revokeLevel, revokeToken, setPassword, type Directory } from '../teams';

type Amounts = Record<string, number | undefined>;

interface Roles {
  roles: { name: string; quota?: { consumed?: Amounts; limit?: Amounts } }[];
}

const levels = (grants: Grants): [string, Level][] => [...(grants.cluster ? [[CLUSTER, grants.cluster] as [string, Level]] : []), ...Object.entries(grants.teams ?? {})];

/** While teams are off, the masters list them only to those who may change them. */
const isOperator = (directory: Directory): boolean => !directory.enforced || who.value.grants?.cluster === 'operator';
const managedTeams = (directory: Directory): string[] => directory.teams.map((it) => it.name).filter((it) => isOperator(directory) || who.value.grants?.teams?.[it] === 'operator');

function Usage({ used = 0, limit, write }: { used: number | undefined; limit: number | undefined; write(value: number): string }) {
  return (
    <span class="amount">
      {limit !== undefined && <Bar used={used} total={limit} />}
      <span>
        {write(used)}
        {limit !== undefined && <span class={used >= limit ? 'full-up' : 'muted'}> of {write(limit)}</span>}
      </span>
    </span>
  );
}

function Teams({ directory }: { directory: Directory }) {
  const roles = useAnswer<Roles>(call('roles'), 5);
  useEffect(roles.again, [changes.value]);
  const quotas = new Map(roles.value.value?.roles.map((it) => [it.name, it.quota]));
  const rows = directory.teams.map((it) => ({ ...it, key: it.name, quota: quotas.get(it.name) }));
  if (rows.length === 0) return <Notice title="No teams">A team has its own quota, services, jobs and secrets.</Notice>;
  const usage = (kind: string, title: string, write: (value: number) => string) => ({
    name: kind,
    title,
    line: 2 as const,
    width: 200,
    show: (it: (typeof rows)[number]) => <Usage used={it.quota?.consumed?.[kind]} limit={it.quota?.limit?.[kind]} write={write} />,
  });
  return (
    <Short
      label="Teams"
      rows={rows}
      columns={[
        { name: 'name', title: 'Team', line: 1, width: 160, show: (it) => <a href={to(['roles'], { where: `name=${quoted(it.name)}` })}>{it.name}</a> },
        usage('cpus', 'CPUs', count),
        usage('mem', 'Memory', megabytes),
        { name: 'user', title: 'Runs as', line: 2, width: 200, show: (it) => `${it.user}${it.root ? ', or root' : ''}` },
        ...(rows.some((team) => team.directories) ? [{ name: 'directories', title: 'Directories', line: 2 as const, width: 200, show: (team: (typeof rows)[number]) => team.directories?.join(', ') }] : []),
        { name: 'hosts', title: 'Host names', line: 2, isWide: true, show: (it) => it.hosts.join(', ') },
        {
          name: 'act',
          title: 'Actions',
          line: 1,
          width: 170,
          show: (it) => (
            <>
              <Act needs="manage_masters" deed="change teams" question={() => editHosts(it)}>
                Hosts<span class="unseen"> of {it.name}</span>
              </Act>{' '}
              <Act needs="manage_masters" deed="remove teams" isDanger question={() => remove('team', it.name)}>
                Remove<span class="unseen"> {it.name}</span>
              </Act>
            </>
          ),
        },
      ]}
    />
  );
}

function Members({ directory }: { directory: Directory }) {
  const places = [...managedTeams(directory), ...(isOperator(directory) ? [CLUSTER] : [])];
  const rows = directory.users.map((it) => ({ ...it, key: it.name }));
  const { provider } = directory;
  return (
    <>
      <p class="buttons">
        {places.length > 0 && (
          <Act needs="grant_levels" question={() => grant(places)}>
            Grant access
          </Act>
        )}
        <Act needs="manage_masters" deed="create users" question={() => setPassword(directory.users)}>
          Create user
        </Act>
      </p>
      {rows.length === 0 ? (
        <Notice title="No members that you manage">An operator creates a user, and then grants it access to a team or the cluster.</Notice>
      ) : (
        <Short
          label="Members"
          rows={rows}
          columns={[
            { name: 'name', title: 'User or group', line: 1, width: 260, show: (it) => it.name },
            { name: 'unix_account', title: 'Unix account', width: 140, show: (user) => user.unix_account },
            {
              name: 'grants',
              title: 'Access',
              line: 2,
              isWide: true,
              show: (it) => (
                <>
                  {levels(it.grants).map(([place, level]) => (
                    <div key={place}>
                      {level} in {place}{' '}
                      {places.includes(place) && (
                        <Act needs="grant_levels" isDanger question={() => revokeLevel(it.name, place, level)}>
                          Revoke
                          <span class="unseen">
                            {' '}
                            {place} from {it.name}
                          </span>
                        </Act>
                      )}
                    </div>
                  ))}
                  {it.grants.components?.join(', ')}
                </>
              ),
            },
            {
              name: 'act',
              title: 'Actions',
              line: 1,
              width: 220,
              show: (it) =>
                it.password && (
                  <>
                    <Act needs={it.name === who.value.principal ? 'set_own_password' : 'manage_masters'} deed="set passwords" question={() => setPassword(directory.users, it.name)}>
                      New password<span class="unseen"> for {it.name}</span>
                    </Act>{' '}
                    <Act needs="manage_masters" deed="remove users" isDanger question={() => remove('user', it.name)}>
                      Remove<span class="unseen"> {it.name}</span>
                    </Act>
                  </>
                ),
            },
          ]}
        />
      )}
      {provider && (
        <Facts
          of={[
            ['Single sign-on', provider.issuer],
            ['Audience of access tokens', provider.audience],
            ['Groups claim', provider.groups_claim],
          ]}
        />
      )}
    </>
  );
}

function Tokens({ directory }: { directory: Directory }) {
  const owners = new Map<string, Grants>(managedTeams(directory).map((it) => [it, { teams: { [it]: 'operator' } }]));
  const self = directory.users.find((it) => it.name === who.value.principal);
  if (self) owners.set(self.name, self.grants);
  const rows = directory.tokens.map((it) => ({ ...it, key: it.name }));
  const describe = (grants: Grants) => [...levels(grants).map(([place, level]) => `${level} in ${place}`), ...(grants.components ?? [])].join(', ');
  return (
    <>
      {owners.size > 0 && (
        <p class="buttons">
          <Act needs="manage_tokens" question={() => createToken(owners)}>
            Create token
          </Act>
        </p>
      )}
      {rows.length === 0 ? (
        <Notice title="No tokens that you manage">A token lets a script act for a team or a user.{owners.size === 0 && isOperator(directory) && ' Create a team first.'}</Notice>
      ) : (
        <Short
          label="Tokens"
          rows={rows}
          columns={[
            { name: 'name', title: 'Token', line: 1, width: 220, show: (it) => it.name },
            { name: 'grants', title: 'Access', line: 2, isWide: true, show: (it) => describe(it.grants) },
            { name: 'expires', title: 'Expires', line: 2, width: 190, show: (it) => <DateTime at={it.expires} /> },
            { name: 'by', title: 'Created by', line: 2, width: 160, show: (it) => it.created_by },
            {
              name: 'act',
              title: 'Actions',
              line: 1,
              width: 90,
              show: (it) => (
                <Act needs="manage_tokens" isDanger question={() => revokeToken(it.name)}>
                  Revoke<span class="unseen"> {it.name}</span>
                </Act>
              ),
            },
          ]}
        />
      )}
    </>
  );
}

function Remarks() {
  const close = () => (remarks.value = undefined);
  if (!remarks.value) return null;
  const { left = [], warnings = [] } = remarks.value;
  return (
    <Modal title={left.length > 0 ? 'Left behind' : 'Warning'} onClose={close}>
      {warnings.map((warning) => (
        <p key={warning}>Note that {warning}.</p>
      ))}
      {left.length > 0 && <p>These commands delete what remains.</p>}
      {left.map((object) => (
        <Command key={object.command} text={object.command} />
      ))}
      <div class="buttons">
        <button type="button" onClick={close}>
          Close
        </button>
      </div>
    </Modal>
  );
}

function NewSecret() {
  const secret = newSecret.value;
  const close = () => (newSecret.value = undefined);
  if (!secret) return null;
  return (
    <Modal title={secret.title} onClose={close}>
      <p>Copy it now. It cannot be shown again.</p>
      <Command text={secret.text} />
      <div class="buttons">
        <button type="button" onClick={close}>
          Close
        </button>
      </div>
    </Modal>
  );
}

export default function Page() {
  const answer = useAnswer<Directory>(call('tepui/v1/teams'), 10);
  useEffect(answer.again, [changes.value]);
  const directory = answer.value.value;
  return (
    <div class="page">
      <Head title="Teams">
        <Act needs="manage_masters" deed="create teams" question={createTeam}>
          Create team
        </Act>
      </Head>
      {!directory && (answer.problem.value ? <Problem of={answer.problem.value} again={answer.again} /> : <Loading />)}
      {directory?.enforced === false && (
        <p>
          Teams are off, so nothing on this page has any effect. <code>tepui auth enable</code> shows who would lose access, and turns them on.
        </p>
      )}
      {directory && (
        <Tabs
          page={['teams']}
          all={[
            ['teams', 'Quotas', () => <Teams directory={directory} />],
            ['shares', 'Shares', () => <Shares />],
            ['members', 'Members', () => <Members directory={directory} />],
            ['tokens', 'Tokens', () => <Tokens directory={directory} />],
          ]}
        />
      )}
      <NewSecret />
      <Remarks />
    </div>
  );
}
