//! `secrets`, which are stored in the cluster, and `configs`, which are sent along.

use crate::{
    LocalFile, Result, local_files,
    service::{Context, Service},
    tree::Item,
};
use serde_json::json;
use std::collections::BTreeMap;

/// A service's use of a secret or a config.
struct Use<'a> {
    name: &'a str,
    definition: &'a Item,
}

pub(crate) fn read(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    for (target, Use { name, definition }) in
        uses(service.item, "secrets", "/run/secrets", context)?
    {
        let source = if is_external(definition)? {
            external_source(name, definition, context)?
        } else {
            let (source, value) = (
                format!("{}/{name}", &context.id[1..]),
                content(definition, context)?,
            );
            context.secrets.insert(source.clone(), value);
            source
        };
        service.app["secrets"][name] = json!({"source": source});
        service.add_volume(json!({"containerPath": target, "secret": name}));
    }
    for (target, Use { name, definition }) in uses(service.item, "configs", "", context)? {
        if is_external(definition)? {
            return Err(definition.problem(
                "the cluster stores no configs; give it a file or content, or make it a secret",
            ));
        }
        let file = LocalFile {
            bytes: content(definition, context)?,
            is_executable: false,
        };
        local_files::send(service, definition, name, &target, &file, context.report)?;
    }
    Ok(())
}

/// Returns what a service lists under `kind`, by its path in the container.
fn uses<'a, 'b: 'a>(
    service: &'a Item,
    kind: &str,
    directory: &str,
    context: &mut Context<'b>,
) -> Result<BTreeMap<String, Use<'a>>> {
    let mut uses = BTreeMap::new();
    for item in service.get(kind).map_or(Ok(&[][..]), Item::list)? {
        let name = if item.is_map() {
            item.check_keys(
                &["source", "target"],
                &["uid", "gid", "mode"],
                context.report,
            )?;
            item.required("source")?.text()?
        } else {
            item.text()?
        };
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let definition = context.tree.get(kind).and_then(|all| all.get(name));
        let definition = definition
            .filter(|_| name.chars().all(is_allowed) && !name.trim_matches('.').is_empty());
        let definition = definition.ok_or_else(|| item.problem(format!("define {name:?} under the top-level key {kind}, with a name of letters, digits and ._-")))?;
        definition.check_keys(
            &["file", "environment", "content", "external", "name"],
            &["labels"],
            context.report,
        )?;
        let target = item.text_of("target")?.unwrap_or(name);
        let target = if target.starts_with('/') {
            target.to_owned()
        } else {
            format!("{directory}/{target}")
        };
        uses.insert(target, Use { name, definition });
    }
    Ok(uses)
}

pub(crate) fn is_external(definition: &Item) -> Result<bool> {
    Ok(definition.get("external").is_some_and(Item::is_map) || definition.flag("external")?)
}

/// A name without a slash is one of the team's.
fn external_source(name: &str, definition: &Item, context: &Context<'_>) -> Result<String> {
    let named = definition
        .get("external")
        .filter(|external| external.is_map())
        .unwrap_or(definition);
    let name = named.text_of("name")?.unwrap_or(name);
    Ok(match &context.settings.team {
        Some(team) if !name.contains('/') => format!("{team}/{name}"),
        _ => name.to_owned(),
    })
}

fn content(definition: &Item, context: &Context<'_>) -> Result<Vec<u8>> {
    match ["file", "environment", "content"].map(|key| definition.get(key)) {
        [Some(file), None, None] => {
            local_files::read_file(context.workspace, file.text()?, &file.place)
        }
        [None, Some(variable), None] => {
            let value = context.variables.values.get(variable.text()?);
            Ok(value
                .ok_or_else(|| variable.problem("set that variable in your shell or in .env"))?
                .clone()
                .into_bytes())
        }
        [None, None, Some(content)] => Ok(content.text()?.into()),
        _ => Err(definition.problem("expected one of file, environment, content and external")),
    }
}
