//! Generates the manual's API reference from the comments in the `.proto` files, and checks that
//! the public files have what their users' code generators need.

use prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    ServiceDescriptor,
};
use prost_types::field_descriptor_proto::Label;
use std::collections::{BTreeMap, BTreeSet};
use tepui_format_test::{assert_generated, markdown_table};

/// Each page in `docs/reference`, with the packages whose services and types it shows.
const PAGES: &[(&str, &[&str])] = &[
    (
        "scheduler-api.md",
        &["tepui.scheduler.v1", "mesos.v1.scheduler"],
    ),
    (
        "operator-api.md",
        &[
            "tepui.operator.v1",
            "mesos.v1.master",
            "mesos.v1.allocator",
            "mesos.v1.maintenance",
            "mesos.v1.quota",
        ],
    ),
    ("state-api.md", &["tepui.state.v1"]),
    ("api-types.md", &["mesos.v1", "tepui.task.v1"]),
];

/// Packages that are not for users: internal protocols, an API that Tepui does not serve, and
/// protobuf's own types.
const PRIVATE_PACKAGES: &[&str] = &[
    "tepui.agent.v1",
    "tepui.log.v1",
    "tepui.raft.v1",
    "mesos.v1.resource_provider",
    "google.protobuf",
];

fn pool() -> DescriptorPool {
    DescriptorPool::decode(tepui_proto::FILE_DESCRIPTOR_SET).unwrap()
}

fn is_public(file: &FileDescriptor) -> bool {
    !PRIVATE_PACKAGES.contains(&file.package_name()) && !file.name().starts_with("mesos/v0/")
}

fn page_of(package: &str) -> Option<&'static str> {
    let page = PAGES.iter().find(|(_, it)| it.contains(&package));
    page.map(|(name, _)| *name)
}

/// Returns the comment above the element at `path`, with each paragraph on one line.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let source = file.file_descriptor_proto().source_code_info.as_ref();
    let location = source.unwrap().location.iter().find(|it| it.path == path);
    let paragraphs = location.unwrap().leading_comments().split("\n\n");
    let unwrap_lines = |it: &str| it.split_whitespace().collect::<Vec<_>>().join(" ");
    let paragraphs: Vec<_> = paragraphs.map(unwrap_lines).collect();
    paragraphs.join("\n\n")
}

/// Returns the anchor of the heading that consists of a type's full name.
fn anchor(full_name: &str) -> String {
    full_name.to_lowercase().replace('.', "")
}

/// Adds a message or an enum, and every type that its fields lead to, by full name.
fn collect_types(kind: Kind, types: &mut BTreeMap<String, Kind>) {
    match &kind {
        Kind::Enum(it) => _ = types.insert(it.full_name().to_owned(), kind.clone()),
        Kind::Message(it) => {
            let name = it.full_name().to_owned();
            if it.is_map_entry() || types.insert(name, kind.clone()).is_none() {
                for field in it.fields() {
                    collect_types(field.kind(), types);
                }
            }
        }
        _ => {}
    }
}

/// Renders the sections of the page with this file name.
struct Page(&'static str);

impl Page {
    fn shows(&self, package: &str) -> bool {
        page_of(package) == Some(self.0)
    }

    fn type_link(&self, kind: &Kind) -> String {
        let (full_name, file) = match kind {
            Kind::Message(it) if it.is_map_entry() => {
                let key = self.type_link(&it.map_entry_key_field().kind());
                let value = self.type_link(&it.map_entry_value_field().kind());
                return format!("map from {key} to {value}");
            }
            Kind::Message(it) => (it.full_name(), it.parent_file()),
            Kind::Enum(it) => (it.full_name(), it.parent_file()),
            scalar => return format!("{scalar:?}"),
        };
        if !is_public(&file) {
            return format!("`{full_name}`");
        }
        let package = file.package_name();
        let page = page_of(package).unwrap_or_else(|| panic!("add {package} to PAGES"));
        let page = if page == self.0 { "" } else { page };
        let name = &full_name[package.len() + 1..];
        format!("[`{name}`]({page}#{})", anchor(full_name))
    }

    fn service(&self, service: &ServiceDescriptor) -> String {
        let file = service.parent_file();
        let mut text = format!(
            "## {}\n\nDefined in [`{path}`](../../proto/proto/{path}).\n\n{}\n\n",
            service.full_name(),
            comment(&file, service.path()),
            path = file.name(),
        );
        let side = |message, is_stream| {
            let prefix = if is_stream { "a stream of " } else { "" };
            format!("{prefix}{}", self.type_link(&Kind::Message(message)))
        };
        for method in service.methods() {
            text += &format!(
                "### {}\n\nTakes {} and returns {}.\n\n{}\n\n",
                method.name(),
                side(method.input(), method.is_client_streaming()),
                side(method.output(), method.is_server_streaming()),
                comment(&file, method.path()),
            );
        }
        text
    }

    fn field_row(&self, field: &FieldDescriptor) -> [String; 3] {
        let proto = field.field_descriptor_proto();
        let mut kind = self.type_link(&field.kind());
        if field.is_list() {
            kind.insert_str(0, "list of ");
        } else if proto.label() == Label::Required {
            kind += ", required";
        } else if proto.proto3_optional() {
            kind += ", optional";
        } else if let Some(oneof) = field.containing_oneof() {
            kind += &format!(", one of `{}`", oneof.name());
        }
        if let Some(default) = &proto.default_value {
            kind += &format!(", default `{default}`");
        }
        let is_deprecated = proto.options.as_ref().is_some_and(|it| it.deprecated());
        let description = describe(&field.parent_file(), field.path(), is_deprecated);
        [format!("`{}`", field.name()), kind, description]
    }

    fn message(&self, message: &MessageDescriptor) -> String {
        let mut fields: Vec<_> = message.fields().collect();
        // In the order of the file, not by number.
        fields.sort_by(|a, b| a.path().cmp(b.path()));
        let comment = comment(&message.parent_file(), message.path());
        let mut text = format!("### {}\n\n{comment}\n\n", message.full_name());
        if !fields.is_empty() {
            let rows = fields.iter().map(|it| self.field_row(it));
            text += markdown_table(["Field", "Type", "Description"], rows).trim_end();
            text += "\n\n";
        }
        text
    }
}

/// Returns the table cell that describes a field or an enum value.
fn describe(file: &FileDescriptor, path: &[i32], is_deprecated: bool) -> String {
    let prefix = if is_deprecated { "Deprecated. " } else { "" };
    let text = format!("{prefix}{}", comment(file, path).replace("\n\n", " "));
    text.trim_end().to_owned()
}

fn render_enum(enumeration: &EnumDescriptor) -> String {
    let file = enumeration.parent_file();
    let mut values: Vec<_> = enumeration.values().collect();
    values.sort_by(|a, b| a.path().cmp(b.path()));
    let rows = values.iter().map(|value| {
        let options = value.enum_value_descriptor_proto().options.as_ref();
        let is_deprecated = options.is_some_and(|it| it.deprecated());
        let description = describe(&file, value.path(), is_deprecated);
        [format!("`{}`", value.name()), description]
    });
    let rows: Vec<_> = rows.collect();
    let values = if rows.iter().all(|[_, description]| description.is_empty()) {
        let names: Vec<_> = rows.into_iter().map(|[name, _]| name).collect();
        format!("Values: {}.", names.join(", "))
    } else {
        markdown_table(["Value", "Description"], rows)
    };
    format!(
        "### {}\n\n{}\n\n{}\n\n",
        enumeration.full_name(),
        comment(&file, enumeration.path()),
        values.trim_end()
    )
}

#[test]
fn api_reference_is_current() {
    let pool = pool();
    let services = pool.services().filter(|it| is_public(&it.parent_file()));
    let services: Vec<_> = services.collect();
    let mut types = BTreeMap::new();
    for method in services.iter().flat_map(|it| it.methods()) {
        collect_types(Kind::Message(method.input()), &mut types);
        collect_types(Kind::Message(method.output()), &mut types);
    }
    let anchors: BTreeSet<_> = types.keys().map(|it| anchor(it)).collect();
    assert_eq!(anchors.len(), types.len(), "two types share an anchor");
    for package in services.iter().map(|it| it.package_name()) {
        assert!(page_of(package).is_some(), "add {package} to PAGES");
    }

    for (name, _) in PAGES {
        let page = Page(name);
        let services = services.iter().filter(|it| page.shows(it.package_name()));
        let mut text: String = services.map(|it| page.service(it)).collect();
        text += "## Messages and enums\n\n";
        for kind in types.values() {
            match kind {
                Kind::Message(it) if page.shows(it.package_name()) => text += &page.message(it),
                Kind::Enum(it) if page.shows(it.package_name()) => text += &render_enum(it),
                _ => {}
            }
        }
        assert_generated(&format!("docs/reference/{name}"), "api", &text);
    }
}

#[test]
fn public_types_services_and_methods_have_comments() {
    let pool = pool();
    let (mut checked, mut missing) = (0, Vec::new());
    let mut check = |file: FileDescriptor, path: &[i32], name: &str| {
        if is_public(&file) {
            checked += 1;
            if comment(&file, path).is_empty() {
                missing.push(name.to_owned());
            }
        }
    };
    for it in pool.all_messages().filter(|it| !it.is_map_entry()) {
        check(it.parent_file(), it.path(), it.full_name());
    }
    for it in pool.all_enums() {
        check(it.parent_file(), it.path(), it.full_name());
    }
    for service in pool.services() {
        check(service.parent_file(), service.path(), service.full_name());
        for it in service.methods() {
            check(it.parent_file(), it.path(), it.full_name());
        }
    }
    assert!(checked > 400, "only {checked} elements found");
    assert!(missing.is_empty(), "add a comment to {missing:#?}");
}

#[test]
fn public_files_name_their_go_and_java_packages() {
    let pool = pool();
    let files: Vec<_> = pool.files().filter(is_public).collect();
    assert!(files.len() > 10, "only {} files found", files.len());
    for file in files {
        let options = file.file_descriptor_proto().options.clone();
        let (name, options) = (file.name(), options.unwrap_or_default());
        let (directory, _) = name.rsplit_once('/').unwrap();
        assert!(
            (options.go_package()).starts_with(&format!("tepui/api/{directory}")),
            "{name}: go_package must start with tepui/api/{directory}"
        );
        let package = file.package_name();
        let is_mesos = package.starts_with("mesos.");
        let prefix = if is_mesos { "org.apache." } else { "" };
        assert_eq!(options.java_package(), format!("{prefix}{package}"));
    }
}
