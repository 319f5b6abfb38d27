//! Tepui's own protobuf messages are stored on disk and exchanged between releases. A field or enum
//! value of a release keeps its name, number and type.
//!
//! `data/released-fields.tsv` lists them. At a release, add the new ones with `RECORD=1`.

use prost::Message;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorSet, field_descriptor_proto::Label,
};

fn add_enums(scope: &str, enums: &[EnumDescriptorProto], lines: &mut Vec<String>) {
    for enumeration in enums {
        for value in &enumeration.value {
            let (name, number) = (value.name(), value.number());
            lines.push(format!(
                "{scope}.{}\t{name}\t{number}\tvalue",
                enumeration.name()
            ));
        }
    }
}

fn add_messages(scope: &str, messages: &[DescriptorProto], lines: &mut Vec<String>) {
    for message in messages {
        let scope = format!("{scope}.{}", message.name());
        for field in &message.field {
            let label = match (field.label(), field.proto3_optional()) {
                (Label::Repeated, _) => "repeated ",
                (_, true) => "optional ",
                _ => "",
            };
            let scalar = field.r#type().as_str_name()["TYPE_".len()..].to_lowercase();
            let kind = field.type_name().strip_prefix('.').unwrap_or(&scalar);
            let (name, number) = (field.name(), field.number());
            lines.push(format!("{scope}\t{name}\t{number}\t{label}{kind}"));
        }
        add_messages(&scope, &message.nested_type, lines);
        add_enums(&scope, &message.enum_type, lines);
    }
}

#[test]
fn released_fields_keep_name_number_and_type() {
    let files = |bytes: &[u8]| FileDescriptorSet::decode(bytes).unwrap().file;
    let live = files(tepui_protocol::FILE_DESCRIPTOR_SET);
    // The frozen copies must not hide a change of the live messages.
    let mut public = files(tepui_proto::FILE_DESCRIPTOR_SET);
    public.retain(|file| live.iter().all(|other| other.package != file.package));
    let mut current = Vec::new();
    for file in live.iter().chain(&public) {
        if file.package().starts_with("tepui.") {
            add_messages(file.package(), &file.message_type, &mut current);
            add_enums(file.package(), &file.enum_type, &mut current);
        }
    }
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/data/released-fields.tsv"
    );
    let table = std::fs::read_to_string(path).unwrap();
    let released: Vec<String> = table.lines().skip(1).map(str::to_owned).collect();
    assert!(!released.is_empty());
    let changed: Vec<_> = released.iter().filter(|it| !current.contains(it)).collect();
    assert!(changed.is_empty(), "changed or removed: {changed:#?}");
    if std::env::var_os("RECORD").is_some() {
        let new = current.iter().filter(|it| !released.contains(it));
        std::fs::write(path, new.fold(table, |all, line| all + line + "\n")).unwrap();
    }
}
