//! Variables of the environment: those of a job, and those of a single run.

import { Entries, Text, type Draft } from '../kit/fields';

export function Variables({ draft }: { draft: Draft }) {
  return (
    <Entries
      draft={draft}
      at={['environmentVariables']}
      what="variable"
      fresh={() => ({ name: '', value: '' })}
      show={(at) => (
        <>
          <Text draft={draft} at={[...at, 'name']} label="Variable name" isKept />
          <Text draft={draft} at={[...at, 'value']} label="Variable value" lines={1} isKept />
        </>
      )}
    />
  );
}
