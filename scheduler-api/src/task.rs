//! Builders for the messages that most frameworks need.

use tepui_proto::mesos::v1;

/// Builds the info of a framework called `name` whose tasks run as `user` (the agent's own user if
/// empty).
pub fn framework(user: impl Into<String>, name: impl Into<String>) -> v1::FrameworkInfo {
    v1::FrameworkInfo {
        user: user.into(),
        name: name.into(),
        ..Default::default()
    }
}

/// Builds a scalar resource: `cpus` in cores, `mem` and `disk` in megabytes.
pub fn scalar(name: impl Into<String>, value: f64) -> v1::Resource {
    v1::Resource {
        name: name.into(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value }),
        ..Default::default()
    }
}

/// Builds a `ports` resource for the range `begin..=end`.
pub fn ports(begin: u64, end: u64) -> v1::Resource {
    v1::Resource {
        name: "ports".into(),
        r#type: v1::value::Type::Ranges as i32,
        ranges: Some(v1::value::Ranges {
            range: vec![v1::value::Range { begin, end }],
        }),
        ..Default::default()
    }
}

/// Builds a command that is run by `/bin/sh -c`.
pub fn shell(line: impl Into<String>) -> v1::CommandInfo {
    v1::CommandInfo {
        shell: Some(true),
        value: Some(line.into()),
        ..Default::default()
    }
}

/// Builds a command that is run without a shell, from the program and its arguments.
pub fn argv<S: Into<String>>(args: impl IntoIterator<Item = S>) -> v1::CommandInfo {
    let arguments: Vec<String> = args.into_iter().map(Into::into).collect();
    v1::CommandInfo {
        shell: Some(false),
        value: arguments.first().cloned(),
        arguments,
        ..Default::default()
    }
}

/// Builds a Docker container for `image` with host networking.
pub fn docker(image: impl Into<String>) -> v1::ContainerInfo {
    v1::ContainerInfo {
        r#type: v1::container_info::Type::Docker as i32,
        docker: Some(v1::container_info::DockerInfo {
            image: image.into(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Selects `amount` of a scalar resource from an offer: unreserved resources first, then reserved
/// ones, then revocable ones. Any shortfall is added as an unreserved resource, so the master
/// rejects the launch.
pub fn take(offered: &[v1::Resource], name: &str, amount: f64) -> Vec<v1::Resource> {
    let mut offered: Vec<_> = offered.iter().filter(|it| it.name == name).collect();
    offered.sort_by_key(|it| (it.revocable.is_some(), is_reserved(it)));
    let mut selected = Vec::new();
    let mut remaining = amount;
    for resource in offered {
        let available = resource.scalar.as_ref().map_or(0.0, |it| it.value);
        let value = remaining.min(available);
        if value <= 0.0 {
            continue;
        }
        // Mesos scalars have a precision of three decimal places.
        remaining = ((remaining - value) * 1000.0).round() / 1000.0;
        selected.push(if is_reserved(resource) || resource.revocable.is_some() {
            v1::Resource {
                scalar: Some(v1::value::Scalar { value }),
                ..resource.clone()
            }
        } else {
            scalar(name, value)
        });
    }
    if remaining > 0.0 {
        selected.push(scalar(name, remaining));
    }
    selected
}

/// Selects one port from an offer: `wanted` if given, otherwise the first that is not in `used`.
/// Returns `None` if the offer has no such port.
pub fn take_port(
    offered: &[v1::Resource],
    wanted: Option<u64>,
    used: &[u64],
) -> Option<(u64, v1::Resource)> {
    let mut offered: Vec<_> = offered.iter().filter(|it| it.name == "ports").collect();
    offered.sort_by_key(|it| (it.revocable.is_some(), is_reserved(it)));
    offered.into_iter().find_map(|resource| {
        let ranges = resource.ranges.iter().flat_map(|it| &it.range);
        let mut candidates = ranges.filter_map(|it| match wanted {
            Some(port) => (it.begin..=it.end).contains(&port).then_some(port),
            None => (it.begin..=it.end).find(|port| !used.contains(port)),
        });
        let port = candidates.next()?;
        let port_resource = ports(port, port);
        let port_resource = if is_reserved(resource) || resource.revocable.is_some() {
            v1::Resource {
                ranges: port_resource.ranges,
                ..resource.clone()
            }
        } else {
            port_resource
        };
        Some((port, port_resource))
    })
}

#[allow(deprecated)] // Frameworks without RESERVATION_REFINEMENT see reservations in `role`.
fn is_reserved(resource: &v1::Resource) -> bool {
    let role = resource.role.as_deref().unwrap_or("*");
    !resource.reservations.is_empty() || role != "*"
}

/// Builds a command task for the agent of `offer`, with `cpus` cores and `mem` megabytes.
pub fn task(
    id: impl Into<String>,
    offer: &v1::Offer,
    cpus: f64,
    mem: f64,
    command: v1::CommandInfo,
) -> v1::TaskInfo {
    let id = id.into();
    v1::TaskInfo {
        name: id.clone(),
        task_id: v1::TaskId { value: id },
        agent_id: offer.agent_id.clone(),
        resources: [("cpus", cpus), ("mem", mem)]
            .into_iter()
            .flat_map(|(name, amount)| take(&offer.resources, name, amount))
            .collect(),
        command: Some(command),
        ..Default::default()
    }
}

/// Returns the total of a scalar resource in `resources`, over all roles and reservations.
pub fn amount(resources: &[v1::Resource], name: &str) -> f64 {
    resources
        .iter()
        .filter(|resource| resource.name == name)
        .filter_map(|resource| resource.scalar.as_ref())
        .map(|scalar| scalar.value)
        .sum()
}

/// Returns whether `state` is terminal, so that no further status update will follow.
pub fn is_terminal(state: v1::TaskState) -> bool {
    use v1::TaskState::*;
    matches!(
        state,
        TaskFinished
            | TaskFailed
            | TaskKilled
            | TaskLost
            | TaskError
            | TaskDropped
            | TaskGone
            | TaskGoneByOperator
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_port_selects_an_offered_port() {
        let offered = [scalar("cpus", 1.0), ports(31000, 31001), ports(8080, 8080)];
        let take = |wanted, used: &[u64]| take_port(&offered, wanted, used).map(|it| it.0);
        assert_eq!(take(None, &[]), Some(31000));
        assert_eq!(take(None, &[31000, 31001]), Some(8080));
        assert_eq!(take(None, &[31000, 31001, 8080]), None);
        assert_eq!(take(Some(8080), &[]), Some(8080));
        assert_eq!(take(Some(80), &[]), None);
        let (_, resource) = take_port(&offered, Some(31001), &[]).unwrap();
        assert_eq!(resource, ports(31001, 31001));
    }

    #[test]
    fn take_prefers_unreserved_and_keeps_reservations() {
        let mut reserved = scalar("cpus", 2.0);
        reserved.reservations.push(v1::resource::ReservationInfo {
            role: Some("web".into()),
            ..Default::default()
        });
        #[allow(deprecated)] // Tests the legacy `role` field.
        let legacy_reserved = v1::Resource {
            role: Some("web".into()),
            ..scalar("cpus", 1.0)
        };
        let offered = [
            legacy_reserved,
            reserved,
            scalar("cpus", 0.3),
            scalar("mem", 64.0),
        ];
        for (amount, expected) in [
            (0.1, &[(0.1, false)][..]),
            (0.4, &[(0.3, false), (0.1, true)]),
            (2.5, &[(0.3, false), (1.0, true), (1.2, true)]),
            (9.0, &[(0.3, false), (1.0, true), (2.0, true), (5.7, false)]),
        ] {
            let selected = take(&offered, "cpus", amount);
            let actual = selected.iter().map(|it| {
                let value = it.scalar.as_ref().map(|it| it.value);
                (value.unwrap_or_default(), is_reserved(it))
            });
            assert_eq!(actual.collect::<Vec<_>>(), expected, "{amount}");
        }
    }
}
