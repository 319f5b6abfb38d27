//! Reads the host's Container Device Interface (CDI) files, which say what a container needs to use
//! a GPU: device nodes, the driver's libraries, variables and hooks.

use serde::Deserialize;
use std::{
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

/// NVIDIA's file for eight GPUs has about 40 kB.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// The hooks that run before the task starts, in their order.
const HOOK_STAGES: [&str; 3] = ["prestart", "createRuntime", "createContainer"];

/// One CDI file.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CdiSpec {
    /// `VENDOR/CLASS`, such as `nvidia.com/gpu`.
    pub kind: String,
    #[serde(default)]
    pub devices: Vec<CdiDevice>,
    /// What a container with any of the devices needs.
    #[serde(default)]
    pub container_edits: ContainerEdits,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CdiDevice {
    /// An index, a UUID or `all`.
    pub name: String,
    #[serde(default)]
    pub container_edits: ContainerEdits,
}

/// What is added to a container.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerEdits {
    /// `NAME=VALUE`
    pub env: Vec<String>,
    pub device_nodes: Vec<DeviceNode>,
    pub mounts: Vec<Mount>,
    pub hooks: Vec<Hook>,
    pub additional_gids: Vec<u32>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeviceNode {
    /// The path in the container.
    pub path: PathBuf,
    host_path: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mount {
    pub host_path: PathBuf,
    pub container_path: PathBuf,
    #[serde(default)]
    pub options: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hook {
    pub hook_name: String,
    pub path: PathBuf,
    /// Starts with the program's name.
    #[serde(default)]
    pub args: Vec<String>,
    /// All of its environment.
    #[serde(default)]
    pub env: Vec<String>,
    /// In seconds.
    pub timeout: Option<u32>,
}

/// Why GPUs cannot be given to an image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CdiError {
    #[error(
        "no CDI file in {dirs} describes GPU {name}{unreadable}; on this host, run `nvidia-ctk cdi \
         generate --output=/etc/cdi/nvidia.yaml` or `amd-ctk cdi generate`"
    )]
    UnknownDevice {
        name: String,
        dirs: String,
        unreadable: String,
    },
    #[error("the CDI hook {path} runs at {stage}; only hooks before the start are supported")]
    LateHook { path: PathBuf, stage: String },
}

impl DeviceNode {
    pub fn on_host(&self) -> &Path {
        let given = self.host_path.as_deref();
        given
            .filter(|path| !path.as_os_str().is_empty())
            .unwrap_or(&self.path)
    }
}

impl CdiSpec {
    pub fn device(&self, name: &str) -> Option<&CdiDevice> {
        self.devices.iter().find(|device| device.name == name)
    }
}

impl ContainerEdits {
    /// Adds what is not there yet.
    fn merge(&mut self, other: &ContainerEdits) {
        fn add<T: Clone + PartialEq>(list: &mut Vec<T>, more: &[T]) {
            for item in more {
                if !list.contains(item) {
                    list.push(item.clone());
                }
            }
        }
        add(&mut self.env, &other.env);
        add(&mut self.device_nodes, &other.device_nodes);
        add(&mut self.mounts, &other.mounts);
        add(&mut self.hooks, &other.hooks);
        add(&mut self.additional_gids, &other.additional_gids);
    }
}

/// The host's CDI files of GPUs.
#[derive(Debug, Default)]
pub(super) struct CdiRegistry {
    dirs: Vec<PathBuf>,
    /// The file that takes precedence comes first.
    pub specs: Vec<CdiSpec>,
    /// Each file that cannot be read, with the reason. It may be about another kind of device.
    pub unreadable: Vec<String>,
}

impl CdiRegistry {
    /// Reads the directories, of which a later one takes precedence.
    pub fn read(dirs: &[PathBuf]) -> CdiRegistry {
        let mut registry = CdiRegistry {
            dirs: dirs.to_vec(),
            ..CdiRegistry::default()
        };
        for dir in dirs.iter().rev() {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
            paths.retain(|path| {
                let extension = path.extension().unwrap_or_default();
                extension == "json" || extension == "yaml"
            });
            paths.sort();
            for path in paths {
                match read_spec(&path) {
                    Ok(spec) if spec.kind.ends_with("/gpu") => registry.specs.push(spec),
                    Ok(_) => {}
                    Err(error) => {
                        let problem = format!("{}: {error}", path.display());
                        registry.unreadable.push(problem);
                    }
                }
            }
        }
        registry
    }

    /// Returns the device that has the first of `names` that any has, with its file.
    pub fn find(&self, vendor: &str, names: &[String]) -> Option<(&CdiSpec, &CdiDevice)> {
        names.iter().find_map(|name| {
            let mut specs = self.specs.iter();
            specs.find_map(|spec| {
                let device = spec.device(name).filter(|_| spec.kind.starts_with(vendor));
                Some((spec, device?))
            })
        })
    }

    /// Returns what a container with these GPUs needs. Each GPU is a list of its names.
    pub fn edits(&self, vendor: &str, gpus: &[Vec<String>]) -> Result<ContainerEdits, CdiError> {
        let mut edits = ContainerEdits::default();
        for names in gpus {
            let found = self.find(vendor, names);
            let (spec, device) = found.ok_or_else(|| self.unknown_device(names))?;
            edits.merge(&spec.container_edits);
            edits.merge(&device.container_edits);
        }
        let stage = |hook: &Hook| HOOK_STAGES.iter().position(|name| *name == hook.hook_name);
        if let Some(late) = edits.hooks.iter().find(|hook| stage(hook).is_none()) {
            return Err(CdiError::LateHook {
                path: late.path.clone(),
                stage: late.hook_name.clone(),
            });
        }
        edits.hooks.sort_by_key(stage);
        Ok(edits)
    }

    fn unknown_device(&self, names: &[String]) -> CdiError {
        let dirs = self.dirs.iter().map(|dir| dir.display().to_string());
        let unreadable = self.unreadable.first();
        CdiError::UnknownDevice {
            name: names.last().cloned().unwrap_or_default(),
            dirs: dirs.collect::<Vec<_>>().join(" or "),
            unreadable: unreadable.map_or_else(String::new, |problem| format!(" ({problem})")),
        }
    }
}

fn read_spec(path: &Path) -> io::Result<CdiSpec> {
    let mut text = String::new();
    let length = fs::File::open(path)?
        .take(MAX_FILE_BYTES + 1)
        .read_to_string(&mut text)?;
    if length as u64 > MAX_FILE_BYTES {
        let problem = format!("it is larger than {MAX_FILE_BYTES} bytes");
        return Err(io::Error::other(problem));
    }
    if path
        .extension()
        .is_some_and(|extension| extension == "json")
    {
        return Ok(serde_json::from_str(&text)?);
    }
    serde_saphyr::from_str(&text).map_err(|error| {
        // The rest is an excerpt of the file.
        let message = error.to_string();
        io::Error::other(message.lines().next().unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NVIDIA: &str = r#"---
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
    - name: "0"
      containerEdits:
        deviceNodes:
            - path: /dev/nvidia0
              major: 195
              fileMode: 438
              permissions: rwm
        hooks:
            - {hookName: createRuntime, path: /usr/bin/nvidia-cdi-hook, args: [hook, first]}
    - name: GPU-b
      containerEdits:
        deviceNodes:
            - {path: /dev/nvidia1, hostPath: /run/driver/dev/nvidia1}
containerEdits:
    env: [NVIDIA_VISIBLE_DEVICES=void]
    deviceNodes:
        - path: /dev/nvidiactl
    hooks:
        - {hookName: createContainer, path: /usr/bin/nvidia-cdi-hook, args: [hook, second]}
    mounts:
        - hostPath: /usr/lib/libcuda.so.580.1
          containerPath: /usr/lib/libcuda.so.580.1
          options: [ro, nosuid, nodev, rbind, rprivate]
"#;

    fn registry(files: &[(&str, &str)]) -> CdiRegistry {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["etc", "run"].map(|name| root.path().join(name));
        dirs.iter().for_each(|dir| fs::create_dir(dir).unwrap());
        for (path, text) in files {
            fs::write(root.path().join(path), text).unwrap();
        }
        CdiRegistry::read(&dirs)
    }

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn what_gpus_have_in_common_is_added_once() {
        let registry = registry(&[("etc/nvidia.yaml", NVIDIA)]);
        let gpus = [names(&["GPU-a", "0"]), names(&["GPU-b", "1"])];
        let edits = registry.edits("nvidia.com", &gpus).unwrap();
        let nodes: Vec<_> = edits.device_nodes.iter().map(DeviceNode::on_host).collect();
        let expected = ["/dev/nvidiactl", "/dev/nvidia0", "/run/driver/dev/nvidia1"];
        assert_eq!(nodes, expected.map(Path::new));
        let hooks: Vec<_> = edits.hooks.iter().map(|hook| &hook.args[1]).collect();
        assert_eq!(hooks, ["first", "second"]);
        assert_eq!((edits.env.len(), edits.mounts.len()), (1, 1));
    }

    #[test]
    fn the_later_directory_wins() {
        let newer = NVIDIA.replace("580.1", "590.2");
        let registry = registry(&[("etc/nvidia.yaml", NVIDIA), ("run/nvidia.yaml", &newer)]);
        let edits = registry.edits("", &[names(&["0"])]).unwrap();
        assert!(edits.mounts[0].host_path.ends_with("libcuda.so.590.2"));
    }

    #[test]
    fn a_missing_gpu_names_the_remedy_and_a_broken_file() {
        let other = r#"{"kind": "example.org/fpga", "devices": [{"name": "0"}]}"#;
        let registry = registry(&[("etc/amd.json", "{"), ("etc/fpga.json", other)]);
        let error = registry.edits("", &[names(&["0"])]).unwrap_err();
        let message = error.to_string();
        assert!(message.contains("amd.json: EOF"), "{message}");
        assert!(message.contains("nvidia-ctk cdi generate"), "{message}");
    }

    #[test]
    fn a_hook_after_the_start_is_refused() {
        let late = NVIDIA.replace("createRuntime", "poststop");
        let registry = registry(&[("etc/nvidia.yaml", &late)]);
        let error = registry.edits("", &[names(&["0"])]).unwrap_err();
        assert!(matches!(error, CdiError::LateHook { .. }), "{error}");
    }
}
