//! The `embed` query parameter, which adds runtime information to app definitions.

use super::request::RequestContext;

/// The extra fields to include with each app.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EmbedOptions {
    pub(super) counts: bool,
    pub(super) deployments: bool,
    pub(super) images: bool,
    pub(super) last_task_failure: bool,
    pub(super) readiness: bool,
    pub(super) task_stats: bool,
    pub(super) tasks: bool,
}

impl EmbedOptions {
    /// Parses the `embed` values, with or without a prefix. Unknown values are ignored.
    pub(super) fn from_query(ctx: &RequestContext<'_>) -> EmbedOptions {
        EmbedOptions::parse(ctx.query_values("embed"))
    }

    /// Returns the options for a group request. Only `group.apps.*` values count; by default
    /// nothing is embedded.
    pub(super) fn for_group(ctx: &RequestContext<'_>) -> EmbedOptions {
        EmbedOptions::parse(
            ctx.query_values("embed")
                .filter(|it| it.starts_with("group.apps.")),
        )
    }

    fn parse<'a>(values: impl Iterator<Item = &'a str>) -> EmbedOptions {
        let mut embed = EmbedOptions::default();
        for value in values {
            let unprefixed = ["group.apps.", "apps.", "app."]
                .into_iter()
                .find_map(|it| value.strip_prefix(it));
            match unprefixed.unwrap_or(value) {
                "counts" => embed.counts = true,
                "deployments" => embed.deployments = true,
                "images" => embed.images = true,
                "lastTaskFailure" => embed.last_task_failure = true,
                "readiness" => embed.readiness = true,
                "taskStats" => embed.task_stats = true,
                "tasks" => (embed.tasks, embed.deployments) = (true, true),
                "failures" => {
                    (embed.tasks, embed.deployments) = (true, true);
                    embed.last_task_failure = true;
                }
                _ => {}
            }
        }
        embed
    }

    /// Returns the options for an app list, which always includes counts and deployments.
    pub(super) fn for_app_list(ctx: &RequestContext<'_>) -> EmbedOptions {
        EmbedOptions {
            counts: true,
            deployments: true,
            ..EmbedOptions::from_query(ctx)
        }
    }

    /// Returns the options for a single app or a group wildcard, which also include tasks and the
    /// last task failure.
    pub(super) fn for_single_app(ctx: &RequestContext<'_>) -> EmbedOptions {
        EmbedOptions {
            tasks: true,
            last_task_failure: true,
            ..EmbedOptions::for_app_list(ctx)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_values_with_any_known_prefix() {
        let tasks = EmbedOptions {
            tasks: true,
            deployments: true,
            ..EmbedOptions::default()
        };
        for value in ["apps.tasks", "app.tasks", "group.apps.tasks", "tasks"] {
            assert_eq!(EmbedOptions::parse([value].into_iter()), tasks, "{value}");
        }
        assert_eq!(
            EmbedOptions::parse(["apps.nothing"].into_iter()),
            EmbedOptions::default()
        );
    }
}
