//! Tests the validation of configuration files, and what an agent makes of their volumes.

use bytes::Bytes;
use std::{collections::BTreeMap, thread};
use tepui_config_file::{Envelope, file_path, template};
use tepui_framework_machine::files::{self, ConfigFile, MAX_FILE_BYTES, MAX_FILES};

const PASSWORD: &str = "<hunter&2>";

fn file(path: &str, content: &str, template: bool) -> ConfigFile {
    ConfigFile {
        path: path.into(),
        content: content.into(),
        template,
    }
}

fn violations(files: &[ConfigFile]) -> String {
    let found = files::validate(files).into_iter();
    let lines = found.map(|(index, field, message)| format!("{index}.{field}: {message}\n"));
    lines.collect()
}

fn envelope(file: &ConfigFile) -> Envelope {
    let secrets = BTreeMap::from([
        ("password".to_owned(), Bytes::from(PASSWORD)),
        ("keytab".to_owned(), Bytes::from_static(b"\xff")),
    ]);
    let volume = files::volume(file, &secrets, true);
    assert_eq!(file_path(&volume.container_path), Some(&*file.path));
    let value = volume.source.and_then(|it| it.secret?.value);
    Envelope::decode(&value.expect("a secret value").data).expect("an envelope")
}

fn render(source: &str) -> Result<String, String> {
    let envelope = envelope(&file("a.html", source, true));
    let env = BTreeMap::from([("COUNT".to_owned(), "3".to_owned())]);
    let render = move || template::render(&envelope.content, &env, &envelope.secrets);
    let builder = thread::Builder::new().stack_size(template::RENDER_STACK_BYTES);
    let thread = builder.spawn(render).expect("a thread");
    thread.join().expect("no panic")
}

#[test]
fn paths_name_distinct_files() {
    let at =
        |paths: &[&str]| violations(&Vec::from_iter(paths.iter().map(|it| file(it, "", false))));
    assert_eq!(at(&["a", "/a", "./conf/a", "conf/a b", "/stdout"]), "");
    for (paths, expected) in [
        (&[""][..], "0.path: must end with the file's name"),
        (&["/etc/"], "0.path: must end with the file's name"),
        (&["a/../b"], "0.path: must not contain '..'"),
        (&["C:\\a"], "0.path: must not contain ':'"),
        (&["a\nb"], "0.path: must not contain ':' or control"),
        (&[" /a"], "0.path: must not start or end with a space"),
        (&["./stdout"], "0.path: is where the sandbox keeps"),
        (&[&"a".repeat(256)], "0.path: must be at most 255"),
        (&["a/b", "./a//b"], "1.path: conflicts with the file 'a/b'"),
        (&["/a/b", "/a"], "1.path: conflicts with the file '/a/b'"),
    ] {
        assert!(at(paths).starts_with(expected), "{}", at(paths));
    }
}

#[test]
fn sizes_are_limited_to_fit_a_record() {
    let of_size = |path, size| file(path, &"\u{1}".repeat(size), false);
    let mut files = vec![of_size("a", MAX_FILE_BYTES), of_size("b", MAX_FILE_BYTES)];
    assert_eq!(violations(&files), "");
    assert!(serde_json::to_vec(&files).unwrap().len() < 800 << 10);
    files.push(of_size("c", 1));
    assert!(violations(&files).starts_with("2.content: brings all files to 131073 bytes"));
    assert!(violations(&[of_size("a", MAX_FILE_BYTES + 1)]).starts_with("0.content: has 65537"));
    assert!(violations(&vec![of_size("a", 0); MAX_FILES + 1]).contains("at most 32"));
}

#[test]
fn syntax_is_checked_only_in_templates() {
    let text = "a\n{{ env.A b }}";
    assert_eq!(violations(&[file("a", text, false)]), "");
    let error = violations(&[file("a", text, true)]);
    assert!(
        error.contains("invalid template: line 2: syntax"),
        "{error}"
    );
}

#[test]
fn long_expressions_do_not_overflow_the_schedulers_stack() {
    let check = |operators: usize, branches: usize| {
        let (branches, sum) = ("{% elif a %}".repeat(branches), "+a".repeat(operators));
        let text = format!("{{% if a %}}{branches}{{{{ a{sum} }}}}{{% endif %}}");
        violations(&[file("a", &text, true)])
    };
    assert_eq!(check(99, 50), "");
    assert!(check(30_000, 0).contains("split it with"));
    assert!(check(0, 5_000).contains("elif tags"));
}

#[test]
fn only_templates_that_use_secrets_carry_them() {
    assert!(envelope(&file("a", "secrets", false)).secrets.is_empty());
    assert!(envelope(&file("a", "{{ env.A }}", true)).secrets.is_empty());
}

#[test]
fn templates_keep_their_text_and_are_not_escaped() {
    for (source, expected) in [
        ("", ""),
        ("{{ secrets.password }}\r\n\n", "<hunter&2>\r\n\n"),
        ("{{ secrets['password'] | urlencode }}", "%3Chunter%262%3E"),
        ("{{ env.COUNT | tojson }}", "\"3\""),
        ("{{ env.LEVEL | default('info') }}", "info"),
        ("{% if env.LEVEL is defined %}a{% endif %}", ""),
        ("{% raw %}{{ a }}{% endraw %}", "{{ a }}"),
        (
            "{% for i in range(env.COUNT | int) %}n{{ i }}{{ ',' if not loop.last }}{% endfor %}",
            "n0,n1,n2",
        ),
    ] {
        assert_eq!(render(source).as_deref(), Ok(expected), "{source}");
    }
}

#[test]
fn errors_name_the_line_and_never_a_value() {
    for (source, expected) in [
        ("\n{{ env.PORT }}", "line 2: `env.PORT` is undefined"),
        ("{{ secrets.keytab }}", "`secrets.keytab` is undefined"),
        ("{{ env[secrets.password] }}", "is undefined"),
        ("{{ secrets.password | int }}", "line 1: invalid operation"),
        ("{{ secrets.password | shout }}", "unknown filter in `shout"),
        ("{% include '/etc/passwd' %}", "unknown statement include"),
    ] {
        let error = render(source).unwrap_err();
        assert!(error.contains(expected), "{source}: {error}");
        assert!(!error.contains("hunter"), "{source}: {error}");
    }
}

#[test]
fn careless_templates_fail() {
    let repeat = |step: &str| {
        let start = "{% set ns = namespace(a='a') %}{% for i in range(99999) %}";
        format!("{start}{{% set ns.a = {step} %}}{{% endfor %}}{{{{ ns.a }}}}")
    };
    let nest = format!("{}ns.a{}", "[".repeat(20), "]".repeat(20));
    for (source, expected) in [
        (repeat("ns.a ~ ns.a"), "too much memory"),
        (repeat(&nest), "too many steps"),
        ("{{ 'a' * 99999999 }}".into(), "too much memory"),
        ("{{ 'a' * 1048577 }}".into(), "expected at most 1048576"),
        (
            "{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}".into(),
            "line 1: ",
        ),
    ] {
        let error = render(&source).unwrap_err();
        assert!(error.contains(expected), "{source}: {error}");
    }
}
