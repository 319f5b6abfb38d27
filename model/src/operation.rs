//! Offer operations and the resource conversions they perform.

use crate::{
    OperationId, Resource, Resources, Role,
    executor::ExecutorInfo,
    payload,
    resources::{self, Conversion, Scalar, Value, allocation_info},
    task::TaskInfo,
    wire,
};
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use wire::offer::operation as op;

/// Maximum encoded size of an operation other than LAUNCH. It is replicated in one log entry, and
/// Raft heartbeats queue behind that entry.
const MAX_OPERATION_BYTES: usize = 4 << 20;

/// The protobuf operation type.
pub type Type = op::Type;

/// One operation of an ACCEPT call.
///
/// Parsing never fails. Invalid input becomes [`OperationKind::Invalid`] or a task's `fault`, so
/// that the master can report it to the framework.
#[derive(Clone, PartialEq, Debug)]
pub struct OfferOperation {
    /// Set if the framework requests operation feedback.
    pub id: Option<OperationId>,
    /// The operation type and its arguments.
    pub kind: OperationKind,
}

/// The type and arguments of an offer operation.
#[derive(Clone, PartialEq, Debug)]
pub enum OperationKind {
    /// Launches independent tasks.
    Launch {
        /// The tasks to launch.
        tasks: Vec<Arc<TaskInfo>>,
    },
    /// Launches a task group atomically.
    LaunchGroup {
        /// The executor that runs the group.
        executor: Arc<ExecutorInfo>,
        /// The tasks in the group.
        tasks: Vec<Arc<TaskInfo>>,
    },
    /// Dynamically reserves resources for a role.
    Reserve {
        /// The resources before the operation. If empty, defaults to `resources` without the
        /// innermost reservation. Only operators may set it.
        source: Resources,
        /// The resources after the operation.
        resources: Resources,
    },
    /// Removes the innermost reservation.
    Unreserve {
        /// The reserved resources.
        resources: Resources,
    },
    /// Creates persistent volumes.
    Create {
        /// The volumes to create.
        volumes: Resources,
    },
    /// Destroys persistent volumes and their data.
    Destroy {
        /// The volumes to destroy.
        volumes: Resources,
    },
    /// Grows a persistent volume.
    GrowVolume {
        /// The volume to grow.
        volume: Resource,
        /// The disk resource to add.
        addition: Resource,
    },
    /// Shrinks a persistent volume.
    ShrinkVolume {
        /// The volume to shrink.
        volume: Resource,
        /// The amount to remove.
        subtract: Scalar,
    },
    /// Creates a disk from a resource provider's storage.
    CreateDisk {
        /// The RAW disk resource to convert.
        source: Resource,
        /// MOUNT or BLOCK.
        target_type: wire::resource::disk_info::source::Type,
        /// The resource provider's disk profile.
        target_profile: Option<String>,
    },
    /// Returns a disk to its resource provider.
    DestroyDisk {
        /// The disk to destroy.
        source: Resource,
    },
    /// An operation that cannot be parsed or is unknown to this version.
    Invalid {
        /// The operation type, if recognized.
        kind: Type,
        /// The error message, which names the field.
        message: String,
    },
}

/// Protobuf field numbers that lead from an operation to its tasks and executor.
mod field_number {
    pub(super) const LAUNCH: u32 = 2;
    pub(super) const LAUNCH_TASKS: u32 = 1;
    pub(super) const LAUNCH_GROUP: u32 = 7;
    pub(super) const GROUP_EXECUTOR: u32 = 1;
    pub(super) const GROUP: u32 = 2;
    pub(super) const GROUP_TASKS: u32 = 1;
}

impl OfferOperation {
    /// Converts from the protobuf message. `raw` is its original encoding, if it arrived as
    /// protobuf.
    pub fn from_wire(operation: wire::offer::Operation, raw: Option<&Bytes>) -> OfferOperation {
        let id = operation.id.as_ref().map(OperationId::from_wire);
        let kind = OperationKind::from_wire(operation, raw);
        OfferOperation { id, kind }
    }

    /// Converts to the protobuf message, with resources in the post-refinement format.
    pub fn to_wire(&self) -> wire::offer::Operation {
        let mut operation = wire::offer::Operation {
            r#type: Some(self.kind.kind().into()),
            id: self.id.as_ref().map(OperationId::to_wire),
            ..Default::default()
        };
        let infos = |tasks: &[Arc<TaskInfo>]| tasks.iter().map(|it| it.to_wire()).collect();
        match &self.kind {
            OperationKind::Launch { tasks } => {
                let task_infos = infos(tasks);
                operation.launch = Some(op::Launch { task_infos });
            }
            OperationKind::LaunchGroup { executor, tasks } => {
                operation.launch_group = Some(op::LaunchGroup {
                    executor: executor.to_wire(),
                    task_group: wire::TaskGroupInfo {
                        tasks: infos(tasks),
                    },
                });
            }
            OperationKind::Reserve { source, resources } => {
                operation.reserve = Some(op::Reserve {
                    source: source.to_wire(),
                    resources: resources.to_wire(),
                });
            }
            OperationKind::Unreserve { resources } => {
                let resources = resources.to_wire();
                operation.unreserve = Some(op::Unreserve { resources });
            }
            OperationKind::Create { volumes } => {
                let volumes = volumes.to_wire();
                operation.create = Some(op::Create { volumes });
            }
            OperationKind::Destroy { volumes } => {
                let volumes = volumes.to_wire();
                operation.destroy = Some(op::Destroy { volumes });
            }
            OperationKind::GrowVolume { volume, addition } => {
                operation.grow_volume = Some(op::GrowVolume {
                    volume: volume.to_wire(),
                    addition: addition.to_wire(),
                });
            }
            OperationKind::ShrinkVolume { volume, subtract } => {
                operation.shrink_volume = Some(op::ShrinkVolume {
                    volume: volume.to_wire(),
                    subtract: subtract.to_wire(),
                });
            }
            OperationKind::CreateDisk {
                source,
                target_type,
                target_profile,
            } => {
                operation.create_disk = Some(op::CreateDisk {
                    source: source.to_wire(),
                    target_type: (*target_type).into(),
                    target_profile: target_profile.clone(),
                });
            }
            OperationKind::DestroyDisk { source } => {
                let source = source.to_wire();
                operation.destroy_disk = Some(op::DestroyDisk { source });
            }
            OperationKind::Invalid { .. } => {}
        }
        operation
    }

    /// Returns the tasks of a launch, or an empty slice for other operations.
    pub fn tasks(&self) -> &[Arc<TaskInfo>] {
        match &self.kind {
            OperationKind::Launch { tasks } | OperationKind::LaunchGroup { tasks, .. } => tasks,
            _ => &[],
        }
    }

    /// Returns the operation's parse error, if any. Check this before any other validation.
    ///
    /// In a launch the error applies to every task, including valid ones, because Mesos validates
    /// an operation's resources as a whole.
    pub fn parse_error(&self) -> Option<String> {
        if let OperationKind::Invalid { message, .. } = &self.kind {
            return Some(message.clone());
        }
        if let OperationKind::LaunchGroup { executor, .. } = &self.kind
            && let Some(error) = &executor.fault
        {
            return Some(format!("invalid resources of the executor: {error}"));
        }
        self.tasks().iter().find_map(|it| {
            let id = &it.task_id;
            if let Some(error) = &it.fault {
                return Some(format!("invalid resources of task {id:?}: {error}"));
            }
            let error = it.executor.as_ref()?.fault.as_ref()?;
            Some(format!(
                "invalid resources of task {id:?}'s executor: {error}"
            ))
        })
    }

    /// Sets the allocation role on every resource that has none. Needed for frameworks without
    /// MULTI_ROLE and for those that omit `allocation_info`.
    pub fn inject_allocation(&mut self, role: &Role) {
        let inject_one = |it: &mut Resource| {
            it.allocation_role.get_or_insert_with(|| role.clone());
        };
        let lacks_allocation = |all: &Resources| all.iter().any(|it| it.allocation_role.is_none());
        let all = |all: &mut Resources| {
            if lacks_allocation(all) {
                *all = all.map(|mut it| {
                    inject_one(&mut it);
                    it
                });
            }
        };
        let tasks = |tasks: &mut [Arc<TaskInfo>]| {
            for task in tasks {
                let executor = task.executor.as_ref();
                if !lacks_allocation(&task.resources)
                    && !executor.is_some_and(|it| lacks_allocation(&it.resources))
                {
                    // Skip `Arc::make_mut`, which would clone the task if the call is still
                    // referenced elsewhere.
                    continue;
                }
                let task = Arc::make_mut(task);
                all(&mut task.resources);
                if let Some(executor) = &mut task.executor {
                    all(&mut executor.resources);
                }
            }
        };
        match &mut self.kind {
            OperationKind::Launch { tasks: it } => tasks(it),
            OperationKind::LaunchGroup {
                executor,
                tasks: it,
            } => {
                all(&mut Arc::make_mut(executor).resources);
                tasks(it);
            }
            OperationKind::Reserve { source, resources } => {
                all(source);
                all(resources);
            }
            OperationKind::Unreserve { resources: it }
            | OperationKind::Create { volumes: it }
            | OperationKind::Destroy { volumes: it } => all(it),
            OperationKind::GrowVolume { volume, addition } => {
                inject_one(volume);
                inject_one(addition);
            }
            OperationKind::ShrinkVolume { volume: it, .. }
            | OperationKind::CreateDisk { source: it, .. }
            | OperationKind::DestroyDisk { source: it } => inject_one(it),
            OperationKind::Invalid { .. } => {}
        }
    }

    /// Returns the resources that the operation consumes and the resources it produces.
    ///
    /// # Errors
    /// Fails if the operation is not speculative (launches, CREATE_DISK and DESTROY_DISK; use
    /// [`OfferOperation::consumed`] for those) or if its resources are invalid for its type.
    pub fn conversion(&self) -> Result<Conversion, Error> {
        match &self.kind {
            OperationKind::Reserve { source, resources } if source.is_empty() => Ok(Conversion {
                consumed: resources.pop_reservation()?,
                converted: resources.clone(),
            }),
            OperationKind::Reserve { source, resources } => Ok(Conversion {
                consumed: source.clone(),
                converted: resources.clone(),
            }),
            OperationKind::Unreserve { resources } => Ok(Conversion {
                consumed: resources.clone(),
                converted: resources.pop_reservation()?,
            }),
            OperationKind::Create { volumes } => Ok(Conversion {
                consumed: volumes.without_volumes(),
                converted: volumes.clone(),
            }),
            OperationKind::Destroy { volumes } => Ok(Conversion {
                consumed: volumes.clone(),
                converted: volumes.without_volumes(),
            }),
            OperationKind::GrowVolume { volume, addition } => {
                let (Some(size), Some(added)) = (volume.amount(), addition.amount()) else {
                    return Err(Error::NotAnAmount);
                };
                let mut consumed = Resources::from(volume.clone());
                consumed.push(addition.clone());
                Ok(Conversion {
                    consumed,
                    converted: with_amount(volume, size.saturating_add(added)).into(),
                })
            }
            OperationKind::ShrinkVolume { volume, subtract } => {
                let size = volume.amount().ok_or(Error::NotAnAmount)?;
                let remaining = size.checked_sub(*subtract).ok_or(Error::ShrinkTooFar {
                    size,
                    subtract: *subtract,
                })?;
                let mut freed = with_amount(volume, *subtract);
                freed.strip_volume();
                freed.shared = false;
                let mut converted = Resources::from(with_amount(volume, remaining));
                converted.push(freed);
                Ok(Conversion {
                    consumed: volume.clone().into(),
                    converted,
                })
            }
            OperationKind::Launch { .. }
            | OperationKind::LaunchGroup { .. }
            | OperationKind::CreateDisk { .. }
            | OperationKind::DestroyDisk { .. }
            | OperationKind::Invalid { .. } => Err(Error::NotSpeculative(self.kind.kind())),
        }
    }

    /// Returns the resources that the operation consumes.
    ///
    /// # Errors
    /// Fails if the resources are invalid for the operation type.
    pub fn consumed(&self) -> Result<Resources, Error> {
        match &self.kind {
            OperationKind::Launch { tasks } => {
                Ok(tasks.iter().fold(Resources::new(), |mut sum, it| {
                    sum.add(&it.resources);
                    sum
                }))
            }
            OperationKind::LaunchGroup { executor, tasks } => {
                Ok(tasks
                    .iter()
                    .fold(executor.resources.clone(), |mut sum, it| {
                        sum.add(&it.resources);
                        sum
                    }))
            }
            OperationKind::CreateDisk { source, .. } | OperationKind::DestroyDisk { source } => {
                Ok(source.clone().into())
            }
            _ => self.conversion().map(|it| it.consumed),
        }
    }

    /// Returns whether the operation is speculative: its result is known before the agent applies
    /// it, so the master can apply it immediately.
    pub fn is_speculative(&self) -> bool {
        matches!(
            self.kind,
            OperationKind::Reserve { .. }
                | OperationKind::Unreserve { .. }
                | OperationKind::Create { .. }
                | OperationKind::Destroy { .. }
                | OperationKind::GrowVolume { .. }
                | OperationKind::ShrinkVolume { .. }
        )
    }

    /// Returns whether the converted resources are available to later operations in the same call.
    /// The results of GROW_VOLUME and SHRINK_VOLUME only appear in a later offer.
    pub fn result_stays_in_pool(&self) -> bool {
        self.is_speculative()
            && !matches!(
                self.kind,
                OperationKind::GrowVolume { .. } | OperationKind::ShrinkVolume { .. }
            )
    }
}

fn with_amount(resource: &Resource, amount: Scalar) -> Resource {
    Resource {
        value: Value::Scalar(amount),
        ..resource.clone()
    }
}

/// The reason an operation's conversion cannot be computed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The resources are invalid for the operation type.
    #[error(transparent)]
    Resources(#[from] resources::Error),
    /// The volume is not a scalar resource.
    #[error("a volume must be a SCALAR resource")]
    NotAnAmount,
    /// Shrinking would make the volume's size negative.
    #[error("cannot subtract {subtract} from a volume of size {size}")]
    ShrinkTooFar {
        /// The current size of the volume.
        size: Scalar,
        /// The requested reduction.
        subtract: Scalar,
    },
    /// The operation's result is not known in advance.
    #[error("the result of {} is not known until the agent applies it", .0.as_str_name())]
    NotSpeculative(Type),
}

impl OperationKind {
    /// Returns the protobuf operation type.
    pub fn kind(&self) -> Type {
        match self {
            OperationKind::Launch { .. } => Type::Launch,
            OperationKind::LaunchGroup { .. } => Type::LaunchGroup,
            OperationKind::Reserve { .. } => Type::Reserve,
            OperationKind::Unreserve { .. } => Type::Unreserve,
            OperationKind::Create { .. } => Type::Create,
            OperationKind::Destroy { .. } => Type::Destroy,
            OperationKind::GrowVolume { .. } => Type::GrowVolume,
            OperationKind::ShrinkVolume { .. } => Type::ShrinkVolume,
            OperationKind::CreateDisk { .. } => Type::CreateDisk,
            OperationKind::DestroyDisk { .. } => Type::DestroyDisk,
            OperationKind::Invalid { kind, .. } => *kind,
        }
    }

    fn from_wire(operation: wire::offer::Operation, raw: Option<&Bytes>) -> OperationKind {
        let kind = operation.r#type();
        let bytes = operation.encoded_len();
        // LAUNCH is exempt because each of its tasks has its own size limit.
        if kind != Type::Launch && bytes > MAX_OPERATION_BYTES {
            let name = kind.as_str_name();
            let message =
                format!("{name} has {bytes} bytes; expected at most {MAX_OPERATION_BYTES}");
            return OperationKind::Invalid { kind, message };
        }
        OperationKind::parse_body(kind, operation, raw)
            .unwrap_or_else(|message| OperationKind::Invalid { kind, message })
    }

    fn parse_body(
        kind: Type,
        operation: wire::offer::Operation,
        raw: Option<&Bytes>,
    ) -> Result<OperationKind, String> {
        Ok(match kind {
            Type::Launch => {
                let launch = required(operation.launch, "launch")?;
                let raw = raw
                    .and_then(|it| payload::path(it, &[field_number::LAUNCH]))
                    .map(|it| payload::fields(&it, field_number::LAUNCH_TASKS));
                OperationKind::Launch {
                    tasks: parse_tasks(launch.task_infos, raw),
                }
            }
            Type::LaunchGroup => {
                let launch = required(operation.launch_group, "launch_group")?;
                let raw = raw.and_then(|it| payload::path(it, &[field_number::LAUNCH_GROUP]));
                let raw_executor = raw
                    .as_ref()
                    .and_then(|it| payload::path(it, &[field_number::GROUP_EXECUTOR]));
                let raw_tasks = raw
                    .and_then(|it| payload::path(&it, &[field_number::GROUP]))
                    .map(|it| payload::fields(&it, field_number::GROUP_TASKS));
                OperationKind::LaunchGroup {
                    executor: ExecutorInfo::from_wire(launch.executor, raw_executor).into(),
                    tasks: parse_tasks(launch.task_group.tasks, raw_tasks),
                }
            }
            Type::Reserve => {
                let reserve = required(operation.reserve, "reserve")?;
                OperationKind::Reserve {
                    source: parse_resources_field("reserve.source", &reserve.source)?,
                    resources: parse_resources_field("reserve.resources", &reserve.resources)?,
                }
            }
            Type::Unreserve => {
                let unreserve = required(operation.unreserve, "unreserve")?;
                OperationKind::Unreserve {
                    resources: parse_resources_field("unreserve.resources", &unreserve.resources)?,
                }
            }
            Type::Create => {
                let create = required(operation.create, "create")?;
                OperationKind::Create {
                    volumes: parse_resources_field("create.volumes", &create.volumes)?,
                }
            }
            Type::Destroy => {
                let destroy = required(operation.destroy, "destroy")?;
                OperationKind::Destroy {
                    volumes: parse_resources_field("destroy.volumes", &destroy.volumes)?,
                }
            }
            Type::GrowVolume => {
                let grow = required(operation.grow_volume, "grow_volume")?;
                OperationKind::GrowVolume {
                    volume: parse_resource_field("grow_volume.volume", &grow.volume)?,
                    addition: parse_resource_field("grow_volume.addition", &grow.addition)?,
                }
            }
            Type::ShrinkVolume => {
                let shrink = required(operation.shrink_volume, "shrink_volume")?;
                let subtract = Scalar::from_f64("disk", shrink.subtract.value);
                OperationKind::ShrinkVolume {
                    volume: parse_resource_field("shrink_volume.volume", &shrink.volume)?,
                    subtract: subtract.map_err(|it| format!("shrink_volume.subtract: {it}"))?,
                }
            }
            Type::CreateDisk => {
                let create = required(operation.create_disk, "create_disk")?;
                OperationKind::CreateDisk {
                    source: parse_resource_field("create_disk.source", &create.source)?,
                    target_type: create.target_type(),
                    target_profile: create.target_profile,
                }
            }
            Type::DestroyDisk => {
                let destroy = required(operation.destroy_disk, "destroy_disk")?;
                OperationKind::DestroyDisk {
                    source: parse_resource_field("destroy_disk.source", &destroy.source)?,
                }
            }
            Type::Unknown => {
                return Err("the operation's type is missing or unknown".to_owned());
            }
        })
    }
}

fn required<T>(field: Option<T>, name: &str) -> Result<T, String> {
    field.ok_or_else(|| format!("expecting '{name}' to be present"))
}

fn parse_resources_field(field: &str, resources: &[wire::Resource]) -> Result<Resources, String> {
    Resources::from_wire(resources).map_err(|it| format!("{field}: {it}"))
}

fn parse_resource_field(field: &str, resource: &wire::Resource) -> Result<Resource, String> {
    Resource::from_wire(resource).map_err(|it| format!("{field}: {it}"))
}

/// Pairs each task with its original encoding. `raw` is ignored if the counts differ.
fn parse_tasks(infos: Vec<wire::TaskInfo>, raw: Option<Vec<Bytes>>) -> Vec<Arc<TaskInfo>> {
    let raw = raw.filter(|it| it.len() == infos.len()).unwrap_or_default();
    let mut raw = raw.into_iter();
    infos
        .into_iter()
        .map(|it| TaskInfo::from_wire(it, raw.next()).into())
        .collect()
}

/// Sets `allocation_info` on every protobuf resource that has none.
pub fn inject_allocation(resources: &mut [wire::Resource], role: &Role) {
    for it in resources {
        it.allocation_info
            .get_or_insert_with(|| allocation_info(role));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::{DiskInfo, Persistence, Reservation};
    use prost::Message;

    fn parse_resources(text: &str) -> Resources {
        Resources::parse(text, "*").unwrap()
    }

    #[test]
    fn oversized_operation_is_rejected() {
        let reserve = |bytes: usize| wire::offer::Operation {
            r#type: Some(Type::Reserve as i32),
            id: Some(wire::OperationId {
                value: "x".repeat(bytes),
            }),
            reserve: Some(op::Reserve::default()),
            ..Default::default()
        };
        let parse = |bytes| OfferOperation::from_wire(reserve(bytes), None).kind;
        let OperationKind::Invalid { message, .. } = parse(MAX_OPERATION_BYTES) else {
            panic!("oversized operation was accepted");
        };
        assert!(message.contains("expected at most 4194304"), "{message}");
        assert!(matches!(parse(100), OperationKind::Reserve { .. }));
    }

    fn reservation() -> Reservation {
        Reservation::dynamic("a".into(), Some("p".into()))
    }

    fn disk(size: i64) -> Resource {
        Resource::scalar("disk", Scalar::from_units(size)).with_reservation(reservation())
    }

    fn volume(size: i64) -> Resource {
        disk(size).with_disk(DiskInfo {
            persistence: Some(Persistence {
                id: "v".into(),
                principal: None,
            }),
            volume: Some(wire::Volume {
                container_path: "data".into(),
                mode: wire::volume::Mode::Rw.into(),
                ..Default::default()
            }),
            source: None,
        })
    }

    fn operation(kind: OperationKind) -> OfferOperation {
        OfferOperation { id: None, kind }
    }

    /// Applies the operation, and checks that quantities are conserved and that it round-trips
    /// through protobuf.
    fn apply(pool: &Resources, kind: OperationKind) -> Resources {
        let operation = operation(kind);
        let mut result = pool.clone();
        result.apply(&operation.conversion().unwrap()).unwrap();
        assert_eq!(result.quantities(), pool.quantities());
        assert_eq!(result.ports(), pool.ports());
        let wire = operation.to_wire();
        let raw = Bytes::from(wire.encode_to_vec());
        assert_eq!(OfferOperation::from_wire(wire, Some(&raw)), operation);
        result
    }

    #[test]
    fn volume_lifecycle_conserves_resources() {
        let initial = parse_resources("cpus:4;disk:100;ports:[1-5]");
        let resources = Resources::from(disk(64));
        let reserved = apply(
            &initial,
            OperationKind::Reserve {
                source: Resources::new(),
                resources: resources.clone(),
            },
        );
        assert!(reserved.contains(&resources));
        assert_eq!(reserved.unreserved().disk(), Some(Scalar::from_units(36)));

        let volumes = Resources::from(volume(32));
        let created = apply(
            &reserved,
            OperationKind::Create {
                volumes: volumes.clone(),
            },
        );
        assert_eq!(created.persistent_volumes(), volumes);

        let grown = apply(
            &created,
            OperationKind::GrowVolume {
                volume: volume(32),
                addition: disk(8),
            },
        );
        assert!(grown.contains_resource(&volume(40)) && !grown.contains_resource(&volume(32)));

        let shrunk = apply(
            &grown,
            OperationKind::ShrinkVolume {
                volume: volume(40),
                subtract: Scalar::from_units(10),
            },
        );
        assert!(shrunk.contains_resource(&volume(30)) && shrunk.contains_resource(&disk(34)));

        let volumes = Resources::from(volume(30));
        let destroyed = apply(&shrunk, OperationKind::Destroy { volumes });
        assert!(destroyed.is_equivalent(&reserved));

        let unreserved = apply(&destroyed, OperationKind::Unreserve { resources });
        assert!(unreserved.is_equivalent(&initial));
    }

    #[test]
    fn conversion_fails_without_the_consumed_resources() {
        let mut pool = parse_resources("disk:10");
        let before = pool.clone();
        let reserve = operation(OperationKind::Reserve {
            source: Resources::new(),
            resources: disk(11).into(),
        });
        let error = pool.apply(&reserve.conversion().unwrap()).unwrap_err();
        assert!(error.to_string().contains("not contained"), "{error}");
        assert_eq!(pool, before);
        let shrink = operation(OperationKind::ShrinkVolume {
            volume: volume(5),
            subtract: Scalar::from_units(6),
        });
        assert!(shrink.conversion().is_err());
        let unreserve = operation(OperationKind::Unreserve {
            resources: parse_resources("cpus:1"),
        });
        assert!(unreserve.conversion().is_err());
    }

    #[test]
    fn a_shared_volume_is_consumed_as_plain_disk() {
        let mut shared = volume(5);
        shared.shared = true;
        let result = apply(
            &Resources::from(disk(5)),
            OperationKind::Create {
                volumes: shared.clone().into(),
            },
        );
        assert_eq!(result, shared.into());
    }

    #[test]
    fn unparsable_operation_keeps_its_id_and_error() {
        let unknown = OfferOperation::from_wire(wire::offer::Operation::default(), None);
        assert!(unknown.parse_error().is_some());
        let missing = wire::offer::Operation {
            r#type: Some(Type::Reserve.into()),
            id: Some(OperationId::from("o").to_wire()),
            ..Default::default()
        };
        let missing = OfferOperation::from_wire(missing, None);
        assert_eq!(missing.id, Some("o".into()));
        assert_eq!(missing.kind.kind(), Type::Reserve);
        assert!(missing.parse_error().unwrap().contains("'reserve'"));
    }

    #[test]
    fn one_invalid_task_fails_the_whole_launch() {
        let task = |id: &str, cpus: f64| {
            let mut resource = Resource::scalar("cpus", Scalar::from_units(1)).to_wire();
            resource.scalar = Some(wire::value::Scalar { value: cpus });
            wire::TaskInfo {
                task_id: crate::TaskId::from(id).to_wire(),
                resources: vec![resource],
                ..Default::default()
            }
        };
        let launch = |tasks| {
            let operation = wire::offer::Operation {
                r#type: Some(Type::Launch.into()),
                launch: Some(op::Launch { task_infos: tasks }),
                ..Default::default()
            };
            let raw = Bytes::from(operation.encode_to_vec());
            OfferOperation::from_wire(operation, Some(&raw))
        };
        assert_eq!(launch(vec![task("a", 1.0)]).parse_error(), None);
        let bad = launch(vec![task("a", 1.0), task("b", -1.0)]);
        let message = bad.parse_error().unwrap();
        assert!(
            message.contains("\"b\"") && message.contains("cpus"),
            "{message}"
        );
        assert_eq!(bad.tasks().len(), 2);
    }

    #[test]
    fn inject_allocation_keeps_existing_roles() {
        let mut unreserve = operation(OperationKind::Unreserve {
            resources: Resources::from(disk(5)),
        });
        unreserve.inject_allocation(&"a".into());
        let mut reinjected = unreserve.clone();
        reinjected.inject_allocation(&"b".into());
        assert_eq!(unreserve, reinjected);
        assert_eq!(unreserve.consumed().unwrap().allocations().len(), 1);
    }
}
