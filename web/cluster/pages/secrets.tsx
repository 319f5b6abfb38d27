//! The names of the secrets that the services scheduler stores.

import type { JSX } from 'preact';
import { Refused } from '../../kit/api';
import { useAnswer } from '../../kit/ask';
import { Browse, type Choice } from '../../kit/browse';
import { Act } from '../../kit/dialog';
import type { Row } from '../../kit/list';
import { Loading, Notice } from '../../kit/notice';
import { Head } from '../../kit/parts';
import { call } from '../../services/links';
import { createSecret, deleteSecret, replaceSecret } from '../../services/secret-store';
import { useAvailability } from '../schedulers';
import { Unavailable } from '../section';

interface Secret extends Row {
  name: string;
}

const REFRESH_SECONDS = 5;

function Actions({ name, onDeleted }: { name: string; onDeleted(): void }): JSX.Element {
  return (
    <span class="pairs">
      <Act needs="change" question={() => replaceSecret(name)}>
        Set value<span class="unseen"> of {name}</span>
      </Act>
      <Act isDanger needs="change" question={() => deleteSecret(name, onDeleted)}>
        Delete<span class="unseen"> {name}</span>
      </Act>
    </span>
  );
}

export default function Page(): JSX.Element {
  const availability = useAvailability('services');
  const isAvailable = availability === 'available';
  const answer = useAnswer<{ secrets: string[] }>(isAvailable ? call('v2/secrets') : undefined, REFRESH_SECONDS);
  const names = answer.value.value?.secrets;
  // With `choice`, a deleted secret's row goes at once, although it has the focus.
  const list = { rows: names?.map((name) => ({ key: name, name })), problem: answer.problem.value, choice: names?.join() ?? '' };
  const columns: Choice<Secret>[] = [
    { name: 'name', title: 'Name', sort: 'name', line: 1, isWide: true, show: (secret) => <span class="name">{secret.name}</span> },
    { name: 'actions', title: 'Actions', width: 190, line: 2, show: (secret) => <Actions name={secret.name} onDeleted={answer.again} /> },
  ];
  return (
    <div class="page full">
      <Head title="Secrets">
        {isAvailable && (
          <Act needs="change" question={() => createSecret(answer.again)}>
            Create secret
          </Act>
        )}
      </Head>
      {availability === undefined && <Loading />}
      {availability instanceof Refused && <Unavailable kind="services" problem={availability} />}
      {isAvailable && (
        <Browse<Secret>
          title="Secrets"
          list={list}
          example="shop/"
          columns={columns}
          always={[]}
          sort="name"
          nothing={
            <Notice title="No secrets">
              <p>A secret is a named value, such as a password, that services and jobs receive at launch. A team&apos;s secrets are named TEAM/NAME.</p>
            </Notice>
          }
        />
      )}
    </div>
  );
}
