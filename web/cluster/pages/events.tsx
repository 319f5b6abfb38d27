//! What happened in the cluster.

import { Head } from '../../kit/parts';
import { Events } from '../events';

export default function Page() {
  return (
    <div class="page full">
      <Head title="Events" />
      <Events />
    </div>
  );
}
