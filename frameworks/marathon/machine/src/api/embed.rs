//! What a list shows beside definitions: `embed` of the query.

use super::request::RequestContext;

/// What is added to each app.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EmbedOptions {
    pub(super) counts: bool,
    pub(super) deployments: bool,
    pub(super) last_task_failure: bool,
    pub(super) readiness: bool,
    pub(super) task_stats: bool,
    pub(super) tasks: bool,
}

impl EmbedOptions {
    /// What the query asks for, with whatever prefix or none. Unknown words mean nothing.
    pub(super) fn from_query(ctx: &RequestContext<'_>) -> EmbedOptions {
        EmbedOptions::parse(ctx.query_values("embed"))
    }

    /// What the query of a group asks for; without any word there are groups and apps alone.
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

    /// What a list of apps always shows.
    pub(super) fn for_app_list(ctx: &RequestContext<'_>) -> EmbedOptions {
        EmbedOptions {
            counts: true,
            deployments: true,
            ..EmbedOptions::from_query(ctx)
        }
    }

    /// What one app, or all apps below a group, always show.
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
