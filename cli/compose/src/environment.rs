//! `environment` and `env_file`.

use crate::{
    Local, Result, env_file, local_files,
    service::{Context, Service},
    tree::Item,
};
use std::collections::BTreeMap;

pub(crate) fn read(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let mut values = BTreeMap::new();
    context.variables.in_file.clear();
    for file in service
        .item
        .get("env_file")
        .map_or(Ok(&[][..]), Item::list)?
    {
        values.extend(read_file(file, context)?);
    }
    for (name, item) in service
        .item
        .get("environment")
        .map_or(Ok(&[][..]), Item::map)?
    {
        if name.is_empty() || name.contains(|letter: char| letter == '=' || letter.is_whitespace())
        {
            return Err(item.problem(
                "expected `NAME: VALUE` or `- NAME=VALUE`, without a space in or after the name",
            ));
        }
        let value = if item.is_null() {
            context.variables.values.get(name).map(String::as_str)
        } else {
            Some(item.text()?)
        };
        match value {
            Some(value) => values.insert(name.clone(), value.to_owned()),
            None => values.remove(name),
        };
    }
    for (name, value) in values {
        service.app["env"][name] = value.into();
    }
    Ok(())
}

fn read_file(item: &Item, context: &mut Context<'_>) -> Result<BTreeMap<String, String>> {
    let (mut path, mut is_raw) = (item, false);
    if item.is_map() {
        item.check_keys(&["path", "required", "format"], &[], context.report)?;
        path = item.required("path")?;
        is_raw = match item.text_of("format")? {
            None => false,
            Some("raw") => true,
            Some(_) => return Err(item.problem("expected the format raw, or none")),
        };
        let is_required = item.get("required").map_or(Ok(true), Item::boolean)?;
        if !is_required && matches!(context.workspace.read(path.text()?), Ok(Local::Absent)) {
            return Ok(BTreeMap::new());
        }
    }
    let bytes = local_files::read_file(context.workspace, path.text()?, &item.place)?;
    env_file::parse(
        path.text()?,
        &bytes,
        is_raw,
        &mut context.variables,
        context.report,
    )
}
