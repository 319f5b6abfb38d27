//! The command provider: the operator's programs, with JSON in and out.

use super::{NodeTemplate, process};
use anyhow::{Context as _, Result, anyhow};
use serde_json::{Map, Value, json};
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct CommandProvider {
    pub(crate) template: NodeTemplate,
    /// This and the next two fields are a program and its arguments.
    pub(crate) create: Vec<String>,
    pub(crate) delete: Vec<String>,
    pub(crate) list: Vec<String>,
    pub(crate) timeout: Duration,
    pub(crate) parameters: Map<String, Value>,
    /// Is set if nodes join by token.
    pub(crate) token_lifetime: Option<Duration>,
}

impl CommandProvider {
    pub(super) async fn create(
        &self,
        node: &str,
        masters: &str,
        token: Option<&str>,
    ) -> Result<()> {
        let mut request = json!({
            "action": "create",
            "node": node,
            "master": masters,
            "resources": self.template.resources,
            "attributes": self.template.attributes_of(node),
        });
        if let Some((region, zone)) = &self.template.domain {
            request["region"] = json!(region);
            request["zone"] = json!(zone);
        }
        let Some(token) = token else {
            return self.run(&self.create, request).await.map(drop);
        };
        request["join_token"] = json!(token);
        // The error has the command's output, and goes into the status and the events.
        let hide = |error| anyhow!(format!("{error:#}").replace(token, "(join token)"));
        self.run(&self.create, request)
            .await
            .map(drop)
            .map_err(hide)
    }

    pub(super) async fn delete(&self, node: &str) -> Result<()> {
        let request = json!({"action": "delete", "node": node});
        self.run(&self.delete, request).await.map(drop)
    }

    pub(super) async fn list(&self) -> Result<Vec<String>> {
        let output = self.run(&self.list, json!({"action": "list"})).await?;
        parse_list(&output).ok_or_else(|| {
            let printed = match process::describe_output(&output) {
                text if text.is_empty() => " nothing".to_owned(),
                text => text,
            };
            anyhow!(r#"expected {{"nodes":[{{"name":"..."}}]}}, but the command printed{printed}"#)
        })
    }

    async fn run(&self, words: &[String], mut request: Value) -> Result<Vec<u8>> {
        request["pool"] = json!(self.template.pool);
        request["parameters"] = json!(self.parameters);
        let (program, arguments) = words.split_first().context("the command is empty")?;
        let mut command = process::command(program);
        let input = format!("{request}\n");
        process::run(command.args(arguments), &input, self.timeout).await
    }
}

fn parse_list(output: &[u8]) -> Option<Vec<String>> {
    let list: Value = serde_json::from_slice(output).ok()?;
    let nodes = list["nodes"].as_array()?.iter();
    nodes
        .map(|it| it["name"].as_str().map(str::to_owned))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    /// Returns a provider that runs `script`, with `file` as `$0`.
    fn provider(script: &str, file: &Path) -> CommandProvider {
        let words = ["sh", "-c", script, file.to_str().unwrap()];
        let words = words.map(str::to_owned).to_vec();
        CommandProvider {
            template: NodeTemplate {
                pool: "p".into(),
                resources: "cpus:1;mem:64".into(),
                attributes: "rack:$(a)".into(),
                domain: Some(("eu".into(), "eu-1".into())),
            },
            create: words.clone(),
            delete: words.clone(),
            list: words,
            timeout: Duration::from_secs(60),
            parameters: Map::from_iter([("size".to_owned(), json!(2))]),
            token_lifetime: None,
        }
    }

    async fn wait_until(condition: impl Fn() -> bool) {
        let poll = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let limit = Duration::from_secs(30);
        tokio::time::timeout(limit, poll).await.unwrap();
    }

    /// Returns whether the process whose ID is in `file` runs, or `None` until the ID is there.
    fn is_running(file: &Path) -> Option<bool> {
        let text = std::fs::read_to_string(file).ok()?;
        let cmdline = std::fs::read(format!("/proc/{}/cmdline", text.strip_suffix('\n')?));
        Some(cmdline.is_ok_and(|it| !it.is_empty()))
    }

    #[tokio::test]
    async fn create_gets_the_node_as_json() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let provider = provider(r#"cat >"$0"; echo ignored"#, file.path());
        provider.create("p-1", "a:1,b:2", None).await.unwrap();
        let request: Value = serde_json::from_reader(file).unwrap();
        let expected = json!({
            "action": "create", "pool": "p", "parameters": {"size": 2}, "node": "p-1",
            "master": "a:1,b:2", "resources": "cpus:1;mem:64", "region": "eu", "zone": "eu-1",
            "attributes": "rack:$(a);autoscaler_pool:p;autoscaler_node:p-1",
        });
        assert_eq!(request, expected);
    }

    #[tokio::test]
    async fn the_join_token_reaches_the_command_but_not_its_error() {
        let provider = provider("cat >&2; false", Path::new("sh"));
        let error = provider
            .create("p-1", "a:1", Some("secret"))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("(join token)") && !error.contains("secret"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn only_a_valid_list_is_accepted() {
        let list = async |script| provider(script, Path::new("sh")).list().await;
        let nodes = list(r#"echo '{"nodes": [{"name": "a", "ip": 1}]}'"#).await;
        assert_eq!(nodes.unwrap(), ["a"]);
        for (script, expected) in [
            ("true", "printed nothing"),
            ("echo '<html>'", "printed: <html>"),
            ("echo '{}'", "printed: {}"),
            ("echo '[[]]'", "printed: [[]]"),
            (r#"echo '{"nodes": ["a"]}'"#, "expected {"),
            ("head -c 40000000 /dev/zero", "expected {"),
            (r#"echo '{"nodes": []}'; exit 3"#, "exit status: 3"),
            ("seq 99999 >&2; echo no quota >&2; false", "99999 no quota"),
            ("kill -9 $$", "SIGKILL"),
        ] {
            let error = format!("{:#}", list(script).await.unwrap_err());
            let is_clear = error.contains(expected) && error.len() < 700;
            assert!(is_clear, "{script}: {error}");
        }
    }

    #[tokio::test]
    async fn a_command_that_hangs_times_out() {
        let mut provider = provider("sleep 100", Path::new("sh"));
        provider.timeout = Duration::from_millis(50);
        let error = provider.delete("p-1").await.unwrap_err().to_string();
        assert_eq!(error, "sh timed out after 50ms and was killed");
    }

    #[tokio::test]
    async fn canceling_a_call_kills_the_children_of_the_command() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let provider = provider(r#"sleep 100 & echo $! >"$0"; wait"#, file.path());
        tokio::select! {
            result = provider.delete("p-1") => panic!("{result:?}"),
            () = wait_until(|| is_running(file.path()) == Some(true)) => {}
        }
        wait_until(|| is_running(file.path()) == Some(false)).await;
    }

    #[tokio::test]
    async fn a_command_may_leave_a_background_process() {
        let file = tempfile::NamedTempFile::new().unwrap();
        // The process holds the output open, and ends when the file is removed.
        let script = r#"while [ -e "$0" ]; do sleep 0.1; done & echo $! >"$0""#;
        let provider = provider(script, file.path());
        provider.create("p-1", "a:1", None).await.unwrap();
        assert_eq!(is_running(file.path()), Some(true));
    }
}
