//! `volumes`: decides what each mount becomes, so that no data is lost.

use crate::{
    Local, LocalFile, Result,
    deployed::MOUNTS_LABEL,
    local_files, resources, secrets,
    service::{Context, EXTENSION, Service, runs_once},
    sharing::{Mount, Source},
    tree::Item,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_workload::services::HOST_ANCHOR;

const DEFAULT_MEGABYTES: u64 = 1024;
const MAX_MOUNTS: usize = 90;
/// Every host has its own, and they hold no data of the service.
const SYSTEM_PATHS: &[&str] = &[
    "/dev",
    "/proc",
    "/sys",
    "/run",
    "/var/run",
    "/lib/modules",
    "/usr/bin",
    "/usr/include",
    "/usr/lib",
    "/usr/lib64",
    "/usr/sbin",
    "/usr/share/ca-certificates",
    "/usr/share/fonts",
    "/usr/share/zoneinfo",
    "/usr/src",
    "/tmp/.X11-unix",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/machine-id",
];
/// Many projects mount these only for the times in their logs.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// Files that only keep a directory in Git.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".gitignore", ".keep"];

/// A mount as it is written.
struct Entry<'a> {
    item: &'a Item,
    kind: EntryKind<'a>,
    is_read_only: bool,
}

#[derive(Clone, Copy)]
enum EntryKind<'a> {
    Anonymous,
    Named(&'a str),
    Local(&'a str),
    Host(&'a str),
    Memory,
}

/// Returns whether `path` is `directory`, or below it.
pub(crate) fn is_within(path: &str, directory: &str) -> bool {
    std::path::Path::new(path).starts_with(directory)
}

/// Removes repeated slashes, `.` and `..`.
fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    let start = match path.chars().next() {
        Some('/') => "/",
        Some('~') => "",
        _ => "./",
    };
    start.to_owned() + &parts.join("/")
}

pub(crate) fn read(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let Some(volumes) = service.item.get("volumes") else {
        return Ok(());
    };
    // Of two mounts at one target, the later counts.
    let mut entries = BTreeMap::new();
    for item in volumes.list()? {
        let (target, entry) = parse(item, context)?;
        entries.insert(target, entry);
    }
    if entries.len() > MAX_MOUNTS {
        return Err(volumes.problem(format!("a service has at most {MAX_MOUNTS} mounts")));
    }
    let anonymous = entries
        .iter()
        .filter(|(_, entry)| matches!(entry.kind, EntryKind::Anonymous));
    let mut mounter = Mounter {
        service,
        context,
        anonymous_targets: anonymous.map(|(target, _)| target.clone()).collect(),
        sent_directories: Vec::new(),
        data: BTreeMap::new(),
        is_pinned: false,
    };
    for (target, entry) in &entries {
        let outcome = mounter.mount(target, entry);
        let note = mounter.context.report.keep(outcome);
        let note = note.map(|note| format!("{}: {target} {note}", mounter.service.name));
        mounter.context.report.notes.extend(note);
    }
    mounter.finish(volumes)
}

fn parse<'a>(item: &'a Item, context: &mut Context<'_>) -> Result<(String, Entry<'a>)> {
    let (kind, target, is_read_only) = if item.is_map() {
        parse_long(item, context)?
    } else {
        parse_short(item, context)?
    };
    let target = clean(target);
    if !target.starts_with('/') || target == "/" || target.contains("..") {
        return Err(item.problem(
            "expected SOURCE:TARGET, where the target is an absolute path in the container",
        ));
    }
    Ok((
        target,
        Entry {
            item,
            kind,
            is_read_only,
        },
    ))
}

fn path_kind(source: &str) -> EntryKind<'_> {
    if source.starts_with('/') {
        EntryKind::Host(source)
    } else {
        EntryKind::Local(source)
    }
}

fn parse_short<'a>(
    item: &'a Item,
    context: &mut Context<'_>,
) -> Result<(EntryKind<'a>, &'a str, bool)> {
    let parts: Vec<&str> = item.text()?.split(':').collect();
    let (source, target, options) = match parts[..] {
        [target] => return Ok((EntryKind::Anonymous, target, false)),
        [source, target] if !source.is_empty() => (source, target, "rw"),
        [source, target, options] if !source.is_empty() => (source, target, options),
        _ => {
            return Err(
                item.problem("expected SOURCE:TARGET or SOURCE:TARGET:ro; is a variable empty?")
            );
        }
    };
    for option in options.split(',') {
        match option {
            "ro" | "rw" | "nocopy" | "cached" | "delegated" | "consistent" | "private"
            | "rprivate" => {}
            "z" | "Z" | "shared" | "rshared" | "slave" | "rslave" => {
                context
                    .report
                    .warnings
                    .push(item.problem(format!("the option {option} is ignored")));
            }
            _ => return Err(item.problem(format!("unknown option {option:?}; expected ro or rw"))),
        }
    }
    let kind = if source.starts_with(['/', '.', '~']) {
        path_kind(source)
    } else {
        EntryKind::Named(source)
    };
    Ok((
        kind,
        target,
        options.split(',').any(|option| option == "ro"),
    ))
}

fn parse_long<'a>(
    item: &'a Item,
    context: &mut Context<'_>,
) -> Result<(EntryKind<'a>, &'a str, bool)> {
    let keys = [
        "type",
        "source",
        "target",
        "read_only",
        "bind",
        "volume",
        "tmpfs",
        "consistency",
        EXTENSION,
    ];
    item.check_keys(&keys, &[], context.report)?;
    for (key, applied, ignored) in [
        (
            "bind",
            &["create_host_path"][..],
            &["propagation", "selinux", "recursive"][..],
        ),
        ("volume", &["nocopy"], &["labels"]),
        ("tmpfs", &["size"], &["mode"]),
    ] {
        item.get(key).map_or(Ok(()), |options| {
            options.check_keys(applied, ignored, context.report)
        })?;
    }
    let kind = match (
        item.required("type")?.text()?,
        item.text_of("source")?.filter(|source| !source.is_empty()),
    ) {
        ("volume", None) => EntryKind::Anonymous,
        ("volume", Some(name)) => EntryKind::Named(name),
        ("bind", Some(path)) => path_kind(path),
        ("tmpfs", _) => EntryKind::Memory,
        _ => return Err(item.problem("expected the type volume, tmpfs, or bind with a source")),
    };
    Ok((
        kind,
        item.required("target")?.text()?,
        item.flag("read_only")?,
    ))
}

struct Mounter<'a, 'b, 'c> {
    service: &'a mut Service<'b>,
    context: &'a mut Context<'c>,
    anonymous_targets: Vec<String>,
    sent_directories: Vec<String>,
    /// The sources of the mounts that hold data, by target.
    data: BTreeMap<String, String>,
    is_pinned: bool,
}

impl Mounter<'_, '_, '_> {
    /// Returns what became of the mount.
    fn mount(&mut self, target: &str, entry: &Entry<'_>) -> Result<String> {
        match entry.kind {
            EntryKind::Memory => {
                let size = entry
                    .item
                    .get("tmpfs")
                    .map_or(Ok(None), |options| options.text_of("size"))?;
                let value = size.map_or(target.to_owned(), |size| format!("{target}:size={size}"));
                self.service.add_parameter("tmpfs", &value);
                Ok("is in memory".to_owned())
            }
            // This idiom keeps the image's files visible below a mounted directory.
            EntryKind::Anonymous
                if self
                    .sent_directories
                    .iter()
                    .any(|sent| is_within(target, sent)) =>
            {
                Ok("keeps the image's files".to_owned())
            }
            EntryKind::Anonymous => {
                self.add_persistent(target, entry, Source::Anonymous, entry.item)
            }
            EntryKind::Named(name) => self.mount_named(target, entry, name),
            EntryKind::Local(path) => self.mount_local(target, entry, clean(path)),
            EntryKind::Host(path) => self.mount_host(target, entry, clean(path)),
        }
    }

    fn mount_named(&mut self, target: &str, entry: &Entry<'_>, name: &str) -> Result<String> {
        let definition = self
            .context
            .tree
            .get("volumes")
            .and_then(|all| all.entry(name));
        let undefined = || {
            entry.item.problem(format!(
                "define {name:?} under the top-level key volumes, or write a path as ./{name}"
            ))
        };
        let definition = definition.ok_or_else(undefined)?;
        let keys = ["driver", "driver_opts", "external", "name", EXTENSION];
        definition.check_keys(&keys, &["labels"], self.context.report)?;
        let has_driver = definition
            .text_of("driver")?
            .is_some_and(|driver| driver != "local")
            || definition.get("driver_opts").is_some();
        if has_driver || secrets::is_external(definition)? {
            return Err(definition.problem(
                "its data is outside the project, and would be replaced by an empty volume; mount its absolute path on a \
                 host, or an external volume in x-tepui.container.volumes",
            ));
        }
        self.add_persistent(target, entry, Source::Named(name.to_owned()), definition)
    }

    fn mount_local(&mut self, target: &str, entry: &Entry<'_>, path: String) -> Result<String> {
        let item = entry.item;
        let files: Vec<(String, LocalFile)> = match local_files::read(
            self.context.workspace,
            &path,
            &item.place,
        )? {
            Local::File(file) if file.bytes.is_empty() && !entry.is_read_only => {
                return Err(item.problem(format!("{path} is an empty file, and a volume is a directory; mount the directory that holds it")));
            }
            Local::File(file) => vec![(String::new(), file)],
            Local::Directory(files)
                if files
                    .keys()
                    .any(|name| !PLACEHOLDERS.contains(&name.as_str())) =>
            {
                self.hide_images_files(target);
                files
                    .into_iter()
                    .map(|(name, file)| (format!("/{name}"), file))
                    .collect()
            }
            Local::Absent if entry.is_read_only => {
                return Err(item.problem(format!("{path} does not exist; create it")));
            }
            Local::Directory(_) if entry.is_read_only => {
                self.hide_images_files(target);
                return Ok(format!("is empty, like {path}"));
            }
            Local::Absent | Local::Directory(_) => {
                return self.add_persistent(target, entry, Source::Local(path), item);
            }
        };
        for (name, file) in &files {
            let source = format!("{}{name}", path.trim_end_matches('/'));
            local_files::send(
                self.service,
                item,
                &source,
                &format!("{target}{name}"),
                file,
                self.context.report,
            )?;
        }
        if !entry.is_read_only {
            let warning = format!(
                "{path} is sent as a read-only copy, and what is written there is not kept; add :ro to confirm that, or mount a named volume"
            );
            self.context.report.warnings.push(item.problem(warning));
        }
        Ok(format!("is a copy of {path}"))
    }

    /// Covers `target` with an empty directory of the sandbox, since the files of a local directory are
    /// mounted one by one. An anonymous volume below it asks for the image's files.
    fn hide_images_files(&mut self, target: &str) {
        self.sent_directories.push(target.to_owned());
        let mut anonymous = self.anonymous_targets.iter();
        if !anonymous.any(|below| is_within(below, target)) {
            let empty = format!("mount-{}", self.sent_directories.len());
            self.service
                .add_volume(json!({"containerPath": target, "hostPath": empty, "mode": "RW"}));
        }
    }

    fn mount_host(&mut self, target: &str, entry: &Entry<'_>, path: String) -> Result<String> {
        if self.context.settings.confinement.is_some() && TIME_ZONE_FILES.contains(&path.as_str()) {
            let warning = "ignored: a team mounts no file of the host; set the variable TZ";
            self.context
                .report
                .warnings
                .push(entry.item.problem(warning));
            return Ok("keeps the image's file".to_owned());
        }
        let is_system = path == "/"
            || path.ends_with(".sock")
            || SYSTEM_PATHS.iter().any(|system| is_within(&path, system))
                && !is_within(&path, "/run/media");
        let has_data = !is_system && !entry.is_read_only;
        if has_data && self.context.settings.host_paths_as_volumes {
            return self.add_persistent(target, entry, Source::Local(path), entry.item);
        }
        let mode = if entry.is_read_only { "RO" } else { "RW" };
        self.service
            .add_volume(json!({"containerPath": target, "hostPath": path, "mode": mode}));
        if !is_system {
            self.record(entry, Source::Host(path.clone()));
        }
        // A daemon's instances stay on their hosts anyway.
        if !has_data || self.field("daemon") == true {
            return Ok(format!("is {path} of whichever host runs it"));
        }
        self.is_pinned = true;
        self.data
            .insert(target.to_owned(), Source::Host(path.clone()).identity());
        Ok(format!(
            "is the host's {path}, so the service stays on the host where it first runs"
        ))
    }

    /// `settings` may have the volume's size.
    fn add_persistent(
        &mut self,
        target: &str,
        entry: &Entry<'_>,
        source: Source,
        settings: &Item,
    ) -> Result<String> {
        if entry.is_read_only {
            self.record(entry, source);
            return Err(entry.item.problem(
                "a volume that is only read would stay empty; remove ro, or use configs",
            ));
        }
        let mut size = DEFAULT_MEGABYTES;
        if let Some(extension) = entry.item.get(EXTENSION).or(settings.get(EXTENSION)) {
            extension.check_keys(&["size"], &[], self.context.report)?;
            size = resources::megabytes(extension.required("size")?)? as u64;
        }
        self.service.add_volume(
            json!({"containerPath": target, "mode": "RW", "persistent": {"size": size}}),
        );
        self.data.insert(target.to_owned(), source.identity());
        let note = format!("is a persistent volume of {size} MB, for {source}");
        self.record(entry, source);
        Ok(note)
    }

    fn record(&mut self, entry: &Entry<'_>, source: Source) {
        self.context.mounts.push(Mount {
            app_id: self.service.app["id"].clone(),
            service: self.service.name.to_owned(),
            item: entry.item.clone(),
            source,
            is_read_only: entry.is_read_only,
        });
    }

    /// Returns a field of the app, as `x-tepui` leaves it.
    fn field(&self, name: &str) -> &Value {
        self.service
            .extension
            .get(name)
            .unwrap_or(&self.service.app[name])
    }

    fn finish(self, volumes: &Item) -> Result<()> {
        if self.data.is_empty() {
            return Ok(());
        }
        if runs_once(self.service.name, self.context) {
            return Err(volumes.problem("a service that runs once can keep no data; run its command from the service that has the volume"));
        }
        let has_several = self
            .field("instances")
            .as_u64()
            .is_some_and(|count| count > 1)
            || !self.field("autoscale").is_null();
        if has_several && self.field("stateful") != true {
            return Err(volumes.problem("replicas on several hosts cannot share a volume; use one replica, or give each its own with x-tepui.stateful"));
        }
        if self.is_pinned {
            self.service.add_volume(
                json!({"containerPath": HOST_ANCHOR, "mode": "RW", "persistent": {"size": 1}}),
            );
        }
        self.service.app["labels"][MOUNTS_LABEL] = json!(self.data).to_string().into();
        Ok(())
    }
}
