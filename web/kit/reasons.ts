//! Why an offer was of no use, as schedulers name it, in words that follow "since".

const REASONS: Record<string, string> = {
  UnfulfilledRole: 'resources reserved for another role',
  UnfulfilledConstraint: 'constraint not satisfied',
  NoCorrespondingReservationFound: 'no matching reservation or volume',
  AgentMaintenance: 'maintenance scheduled or in progress, or Docker down',
  NoDockerEngine: 'Docker engine required, which the host lacks',
  InsufficientCores: 'insufficient whole cores',
  InsufficientCustomResources: 'insufficient custom resources',
  InsufficientCpus: 'insufficient CPU',
  InsufficientMemory: 'insufficient memory',
  InsufficientDisk: 'insufficient disk',
  InsufficientGpus: 'insufficient GPUs',
  InsufficientPorts: 'ports unavailable',
  QuotaLimit: 'quota of the role reached',
  InsufficientRoomForGang: 'room for only some members of its gang',
  HeldForOtherWork: 'room held for a larger task that comes first',
  DeclinedScarceResources: 'resources held for GPU workloads',
};

export const meaning = (reason: string) => REASONS[reason] ?? reason;
