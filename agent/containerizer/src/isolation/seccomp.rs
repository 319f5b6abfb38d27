//! Chooses a container's seccomp profile, and reads profiles in Docker's JSON format.

use super::{
    CapabilitySet, IsolationConfig,
    bpf::{self, Condition, Rule},
};
use serde::{Deserialize, de::IgnoredAny};
use std::{
    collections::BTreeSet,
    path::{Component, Path, PathBuf},
};
use tepui_model::wire::LinuxInfo;

/// The largest error number that a filter can return.
const MAX_ERRNO: u16 = 4095;

pub(super) fn profile_name(info: &LinuxInfo) -> Option<&str> {
    info.seccomp.as_ref()?.profile_name.as_deref()
}

pub(super) fn is_unconfined(info: &LinuxInfo) -> bool {
    info.seccomp.iter().any(|it| it.unconfined())
}

/// Returns the path of a container's profile: its own, an ancestor's or the agent's. An error starts
/// with the name of the field.
pub(super) fn resolve<'a>(
    config: &IsolationConfig,
    own: Option<&LinuxInfo>,
    mut ancestors: impl Iterator<Item = &'a LinuxInfo>,
) -> Result<Option<PathBuf>, String> {
    let is_unconfined = own.is_some_and(is_unconfined);
    let name = match (own.and_then(profile_name), ancestors.find_map(profile_name)) {
        (Some(_), _) if is_unconfined => {
            return Err("seccomp: set either profile_name or unconfined".to_owned());
        }
        (own, Some(inherited)) if is_unconfined || own.is_some_and(|it| it != inherited) => {
            return Err(format!(
                "seccomp: the parent container's profile '{inherited}' applies; remove the field"
            ));
        }
        _ if is_unconfined => None,
        (own, inherited) => own.or(inherited).or(config.seccomp_profile_name.as_deref()),
    };
    let path = name.map(|it| profile_path(config, it)).transpose();
    path.map_err(|it| format!("seccomp.profile_name: {it}"))
}

pub(super) fn profile_path(config: &IsolationConfig, name: &str) -> Result<PathBuf, String> {
    let dir = config.seccomp_config_dir.as_ref();
    let dir = dir.ok_or("the agent has no profiles; start it with --seccomp_config_dir")?;
    let is_plain = |it| matches!(it, Component::Normal(_));
    if !name.is_empty() && Path::new(name).components().all(is_plain) {
        Ok(dir.join(name))
    } else {
        Err(format!("{name:?} must name a file in --seccomp_config_dir"))
    }
}

/// Compiles a profile for a process with these capabilities, and encodes it for the shim.
pub(super) fn compile(path: &Path, capabilities: CapabilitySet) -> Result<String, String> {
    let compile = || {
        let text = tepui_text_file::read(path).map_err(|it| it.to_string())?;
        let uname = rustix::system::uname();
        let kernel = parse_version(&uname.release().to_string_lossy())?;
        compile_text(&text, capabilities, kernel)
    };
    compile().map_err(|it| format!("cannot use the seccomp profile {}: {it}", path.display()))
}

/// Unknown keys are errors, because a misspelled condition would widen its rule.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Profile {
    default_action: Action,
    default_errno_ret: Option<u16>,
    syscalls: Option<Vec<Entry>>,
    /// Repeats `defaultErrnoRet` as a name.
    #[serde(rename = "defaultErrno")]
    _default_errno: Option<IgnoredAny>,
    #[serde(rename = "architectures")]
    _architectures: Option<IgnoredAny>,
    #[serde(rename = "archMap")]
    _arch_map: Option<IgnoredAny>,
    /// No flag restricts a process further.
    #[serde(rename = "flags")]
    _flags: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Entry {
    name: Option<String>,
    names: Option<Vec<String>>,
    action: Action,
    errno_ret: Option<u16>,
    args: Option<Vec<Condition>>,
    includes: Option<Selector>,
    excludes: Option<Selector>,
    #[serde(rename = "errno")]
    _errno: Option<IgnoredAny>,
    #[serde(rename = "comment")]
    _comment: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Selector {
    caps: Option<Vec<String>>,
    arches: Option<Vec<String>>,
    min_kernel: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
enum Action {
    #[serde(rename = "SCMP_ACT_ALLOW")]
    Allow,
    #[serde(rename = "SCMP_ACT_LOG")]
    Log,
    #[serde(rename = "SCMP_ACT_ERRNO")]
    Errno,
    #[serde(rename = "SCMP_ACT_TRACE")]
    Trace,
    #[serde(rename = "SCMP_ACT_TRAP")]
    Trap,
    #[serde(rename = "SCMP_ACT_KILL", alias = "SCMP_ACT_KILL_THREAD")]
    KillThread,
    #[serde(rename = "SCMP_ACT_KILL_PROCESS")]
    KillProcess,
}

impl Action {
    /// Returns the value that a filter returns for this action.
    fn encode(self, errno: Option<u16>) -> Result<u32, String> {
        if errno.is_some_and(|it| it > MAX_ERRNO) {
            return Err(format!("an error number must be at most {MAX_ERRNO}"));
        }
        let errno = errno.map_or(libc::EPERM as u32, u32::from);
        Ok(match self {
            Action::Allow => libc::SECCOMP_RET_ALLOW,
            Action::Log => libc::SECCOMP_RET_LOG,
            Action::Errno => libc::SECCOMP_RET_ERRNO | errno,
            Action::Trace => libc::SECCOMP_RET_TRACE | errno,
            Action::Trap => libc::SECCOMP_RET_TRAP,
            Action::KillThread => libc::SECCOMP_RET_KILL_THREAD,
            Action::KillProcess => libc::SECCOMP_RET_KILL_PROCESS,
        })
    }
}

impl Selector {
    /// Returns the outcome of each test that the selector has.
    fn test(&self, capabilities: CapabilitySet, kernel: (u32, u32)) -> Result<Vec<bool>, String> {
        let names = self.caps.iter().flatten();
        let mut outcomes: Vec<bool> = names.map(|it| capabilities.contains_name(it)).collect();
        if let Some(names) = self.arches.as_ref().filter(|it| !it.is_empty()) {
            let own = bpf::ARCHITECTURE.unwrap_or_default().0;
            outcomes.push(names.iter().any(|it| it == own));
        }
        if let Some(version) = &self.min_kernel {
            outcomes.push(kernel >= parse_version(version)?);
        }
        Ok(outcomes)
    }
}

fn parse_version(text: &str) -> Result<(u32, u32), String> {
    let mut parts = text.split(|it: char| !it.is_ascii_digit());
    let mut next = || parts.next()?.parse::<u32>().ok();
    let version = next().zip(next());
    version.ok_or_else(|| format!("{text:?} is not a kernel version such as 4.8"))
}

/// Returns `None` for a call that this architecture does not have. Profiles list those of all.
pub(super) fn syscall_number(name: &str) -> Option<u32> {
    // The crate has the other name on AArch64.
    let alias = (name == "newfstatat").then_some("fstatat");
    let mut names = std::iter::once(name).chain(alias);
    let call = names.find_map(|it| it.parse::<syscalls::Sysno>().ok())?;
    u32::try_from(call.id()).ok()
}

fn compile_text(
    text: &str,
    capabilities: CapabilitySet,
    kernel: (u32, u32),
) -> Result<String, String> {
    let text = tepui_text_file::strip_json_comments(text);
    let profile: Profile = serde_json::from_str(&text).map_err(|it| it.to_string())?;
    let default_action = profile.default_action.encode(profile.default_errno_ret)?;
    let (mut rules, mut last_known) = (Vec::new(), 0);
    for (index, entry) in profile.syscalls.into_iter().flatten().enumerate() {
        let describe = |problem: String| format!("syscalls[{index}]: {problem}");
        let action = entry.action.encode(entry.errno_ret).map_err(describe)?;
        let test = |it: Option<Selector>| it.unwrap_or_default().test(capabilities, kernel);
        let is_included = !test(entry.includes).map_err(describe)?.contains(&false);
        let is_excluded = test(entry.excludes).map_err(describe)?.contains(&true);
        let conditions = entry.args.unwrap_or_default();
        let indexes: BTreeSet<u8> = conditions.iter().map(|it| it.index).collect();
        if indexes.last().is_some_and(|it| *it > 5) {
            return Err(describe("args.index must be from 0 to 5".to_owned()));
        }
        // As in runc, conditions are alternatives if two of them test the same argument.
        let alternatives: Vec<Vec<Condition>> = if indexes.len() < conditions.len() {
            conditions.iter().map(|it| vec![*it]).collect()
        } else {
            vec![conditions]
        };
        let names = entry.names.iter().flatten().chain(&entry.name);
        for number in names.filter_map(|it| syscall_number(it)) {
            last_known = last_known.max(number);
            if is_included && !is_excluded && action != default_action {
                rules.extend(alternatives.iter().map(|it| Rule {
                    number,
                    conditions: it.clone(),
                    action,
                }));
            }
        }
    }
    // As in libseccomp, a rule without conditions overrides those that have some.
    rules.sort_by_key(|it| !it.conditions.is_empty());
    // libc falls back from a call that is newer than the profile only if it fails with `ENOSYS`.
    let first_unknown = match profile.default_action {
        Action::Errno => last_known + 1,
        _ => bpf::FIRST_FOREIGN_NUMBER,
    };
    let program = bpf::compile(&rules, default_action, first_unknown)?;
    Ok(bpf::encode(&program))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use tepui_model::wire::{CapabilityInfo, SeccompInfo, capability_info::Capability};

    /// Compiles a profile with one entry, for a process with `SYS_ADMIN` on Linux 5.10.
    fn compile_entry(fields: &Value) -> Result<String, String> {
        let mut entry = json!({ "names": ["mount", "of_the_future"], "action": "SCMP_ACT_ERRNO" });
        for (name, value) in fields.as_object().into_iter().flatten() {
            entry[name] = value.clone();
        }
        let profile = json!({ "defaultAction": "SCMP_ACT_ALLOW", "syscalls": [entry] });
        let capabilities = vec![Capability::SysAdmin as i32];
        let capabilities = CapabilitySet::from_wire(&CapabilityInfo { capabilities })?;
        compile_text(&profile.to_string(), capabilities, (5, 10))
    }

    #[test]
    fn entries_are_selected_by_capability_architecture_and_kernel() {
        let with_rule = compile_entry(&json!({})).expect("compiles");
        for (fields, applies) in [
            (json!({ "includes": { "caps": ["CAP_SYS_ADMIN"] } }), true),
            (
                json!({ "includes": { "caps": ["CAP_SYS_ADMIN", "CAP_BPF"] } }),
                false,
            ),
            (
                json!({ "excludes": { "caps": ["CAP_SYS_ADMIN", "CAP_BPF"] } }),
                false,
            ),
            (
                json!({ "excludes": { "caps": ["CAP_BPF"] }, "includes": {}, "args": null }),
                true,
            ),
            (
                json!({ "includes": { "arches": ["amd64", "arm64"] } }),
                true,
            ),
            (json!({ "includes": { "arches": ["s390"] } }), false),
            (json!({ "includes": { "minKernel": "5.9" } }), true),
            (json!({ "includes": { "minKernel": "5.11" } }), false),
        ] {
            let filter = compile_entry(&fields).expect("compiles");
            assert_eq!(filter == with_rule, applies, "{fields}");
        }
    }

    #[test]
    fn invalid_entries_are_rejected() {
        let condition = json!({ "index": 6, "value": 0, "op": "SCMP_CMP_EQ" });
        for (fields, expected) in [
            (json!({ "arg": [] }), "unknown field `arg`"),
            (json!({ "action": "SCMP_ACT_NOTIFY" }), "SCMP_ACT_NOTIFY"),
            (json!({ "args": [condition] }), "syscalls[0]: args.index"),
            (json!({ "errnoRet": 5000 }), "at most 4095"),
            (
                json!({ "includes": { "minKernel": "new" } }),
                "kernel version",
            ),
            (json!({ "names": vec!["mount"; 3000] }), "4096 instructions"),
        ] {
            let error = compile_entry(&fields).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_task_overrides_the_agents_profile_but_not_its_parents() {
        let config = IsolationConfig {
            seccomp_config_dir: Some("/p".into()),
            seccomp_profile_name: Some("agent".into()),
            ..IsolationConfig::default()
        };
        let info = |name: Option<&str>, unconfined| LinuxInfo {
            seccomp: Some(SeccompInfo {
                profile_name: name.map(str::to_owned),
                unconfined: Some(unconfined),
            }),
            ..LinuxInfo::default()
        };
        let choose = |parent, name, unconfined| {
            let own = info(name, unconfined);
            resolve(&config, Some(&own), [info(parent, false)].iter())
        };
        assert_eq!(choose(None, None, false), Ok(Some("/p/agent".into())));
        assert_eq!(choose(None, Some("a"), false), Ok(Some("/p/a".into())));
        assert_eq!(choose(None, None, true), Ok(None));
        assert_eq!(choose(Some("b"), None, false), Ok(Some("/p/b".into())));
        assert!(choose(Some("b"), None, true).is_err());
        assert!(choose(Some("b"), Some("a"), false).is_err());
        assert!(choose(None, Some("a"), true).is_err());
        for name in ["", "../a", "/etc/passwd"] {
            assert!(choose(None, Some(name), false).is_err(), "{name}");
        }
    }
}
