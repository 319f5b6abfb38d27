//! What a list shows beside definitions: `embed` of the query.

use super::request::Call;

/// What is added to each app.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Embed {
    pub(super) counts: bool,
    pub(super) deployments: bool,
    pub(super) last_task_failure: bool,
    pub(super) readiness: bool,
    pub(super) task_stats: bool,
    pub(super) tasks: bool,
}

impl Embed {
    /// What the query asks for, with whatever prefix or none. Unknown words mean nothing.
    pub(super) fn of(call: &Call<'_>) -> Embed {
        Embed::read(call.values("embed"))
    }

    /// What the query of a group asks for; without any word there are groups and apps alone.
    pub(super) fn of_group(call: &Call<'_>) -> Embed {
        Embed::read(
            call.values("embed")
                .filter(|it| it.starts_with("group.apps.")),
        )
    }

    fn read<'a>(words: impl Iterator<Item = &'a str>) -> Embed {
        let mut embed = Embed::default();
        for word in words {
            let prefix = ["group.apps.", "apps.", "app."]
                .into_iter()
                .find_map(|it| word.strip_prefix(it));
            match prefix.unwrap_or(word) {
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
    pub(super) fn of_list(call: &Call<'_>) -> Embed {
        Embed {
            counts: true,
            deployments: true,
            ..Embed::of(call)
        }
    }

    /// What one app, or all apps below a group, always show.
    pub(super) fn of_one(call: &Call<'_>) -> Embed {
        Embed {
            tasks: true,
            last_task_failure: true,
            ..Embed::of_list(call)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_have_any_prefix() {
        let tasks = Embed {
            tasks: true,
            deployments: true,
            ..Embed::default()
        };
        for word in ["apps.tasks", "app.tasks", "group.apps.tasks", "tasks"] {
            assert_eq!(Embed::read([word].into_iter()), tasks, "{word}");
        }
        assert_eq!(Embed::read(["apps.nothing"].into_iter()), Embed::default());
    }
}
