//! Tests of `config.json` variants, and of credential helpers that succeed, fail and hang.

use super::*;

const TIMEOUT: Duration = Duration::from_secs(20);

fn source(text: impl Into<String>) -> CredentialSource {
    CredentialSource {
        name: "a file",
        content: text.into(),
        task: None,
    }
}

async fn find_login(text: &str, registry: &str) -> Option<(String, String)> {
    let (found, errors) = find_credentials(&[source(text)], registry, TIMEOUT).await;
    assert_eq!(errors, [""; 0], "{text}");
    let found = found?;
    assert_eq!(
        found.serveraddress.as_deref(),
        Some(server_address(registry))
    );
    found.username.zip(found.password)
}

#[tokio::test]
async fn entries_match_any_spelling_of_the_registry_host() {
    let auth = STANDARD.encode("user:pass:word");
    let expected = Some(("user".to_owned(), "pass:word".to_owned()));
    for (key, registry) in [
        ("r.io", "r.io"),
        ("https://r.io/v2/", "r.io"),
        ("http://r.io", "r.io"),
        ("r.io:5000/some/path", "r.io:5000"),
        ("https://index.docker.io/v1/", DOCKER_HUB),
        ("docker.io", DOCKER_HUB),
    ] {
        for text in [
            format!(r#"{{"auths": {{"{key}": {{"auth": "{auth}"}}}}, "detachKeys": "x"}}"#),
            format!(r#"{{"{key}": {{"auth": "{auth}", "email": "a@b"}}}}"#),
            format!(r#"{{"auths": {{"{key}": {{"username":"user","password":"pass:word"}}}}}}"#),
        ] {
            assert_eq!(find_login(&text, registry).await, expected, "{text}");
            assert_eq!(find_login(&text, "other.io").await, None, "{text}");
        }
    }
    let two_entries = format!(
        r#"{{"auths": {{"https://r.io/a": {{"auth": "{}"}}, "r.io": {{"auth": "{auth}"}}}}}}"#,
        STANDARD.encode("other:one")
    );
    assert_eq!(
        find_login(&two_entries, "r.io").await,
        expected,
        "an exact key match takes precedence"
    );
}

#[tokio::test]
async fn config_without_credentials_is_valid() {
    for text in [
        "{}",
        "# no logins yet\n{} // none",
        r#"{"detachKeys": "ctrl-e,e"}"#,
        r#"{"auths": {}}"#,
        r#"{"auths": null, "HttpHeaders": {"User-Agent": "x"}}"#,
        r#"{"auths": {"r.io": {}}, "credHelpers": {}}"#,
        r#"{"credHelpers": {"other.io": "not-installed"}, "proxies": {"default": {}}}"#,
    ] {
        assert_eq!(find_login(text, "r.io").await, None, "{text}");
    }
}

#[tokio::test]
async fn identity_token_counts_as_credentials() {
    let text = r#"{"auths": {"r.io": {"identitytoken": "t"}}}"#;
    let (found, _) = find_credentials(&[source(text)], "r.io", TIMEOUT).await;
    let found = found.expect("credentials");
    assert_eq!(found.identitytoken.as_deref(), Some("t"));
    assert_eq!(found.username, None);
}

#[tokio::test]
async fn invalid_source_is_reported_without_secrets_and_skipped() {
    let good = r#"{"auths": {"r.io": {"username": "u", "password": "p"}}}"#;
    for (text, expected_error) in [
        ("[]", "must be a JSON object"),
        ("{", "must be a JSON object"),
        ("// login\n{,", "line 2 column 2"),
        (r#"{"credStore": "pass"}"#, "did you mean \"credsStore\""),
        (
            r#"{"auths": {"r.io": {"auth": "c2VjcmV0"}}}"#,
            "auths[r.io].auth",
        ),
        (
            r#"{"credsStore": "tepui-none"}"#,
            "docker-credential-tepui-none is not installed",
        ),
        (
            r#"{"credHelpers": {"r.io": "../sh"}}"#,
            "invalid credential helper name",
        ),
    ] {
        let (found, errors) =
            find_credentials(&[source(text), source(good)], "r.io", TIMEOUT).await;
        assert_eq!(found.and_then(|it| it.username).as_deref(), Some("u"));
        assert!(
            errors.len() == 1 && errors[0].contains(expected_error) && !errors[0].contains("c2Vj"),
            "{errors:?}"
        );
    }
}

/// Returns a shell command that acts as a credential helper. A real helper cannot be installed for
/// the test: the agent's `PATH` is process-wide and a task's is fixed.
fn shell_helper(script: &str) -> (tempfile::TempDir, Command) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(script).kill_on_drop(true);
    command.current_dir(dir.path());
    (dir, command)
}

#[tokio::test]
async fn helper_protocol_handles_success_failure_and_timeout() {
    let run = async |script: &str, timeout| {
        let (_dir, command) = shell_helper(script);
        run_helper("docker-credential-x", command, "r.io", timeout).await
    };
    let script = r#"read -r server || true; echo "{\"ServerURL\":\"$server\",\"Username\":\"u-$server\",\"Secret\":\"s\"}""#;
    let response = run(script, TIMEOUT).await.expect("the helper succeeds");
    let found = response.expect("credentials").into_credentials("r.io");
    assert_eq!(found.username.as_deref(), Some("u-r.io"));
    assert_eq!(found.password.as_deref(), Some("s"));

    let script = r#"echo '{"ServerURL":"","Username":"<token>","Secret":"t"}'"#;
    let response = run(script, TIMEOUT).await.expect("the helper succeeds");
    let found = response.expect("credentials").into_credentials(DOCKER_HUB);
    assert_eq!(
        (found.identitytoken.as_deref(), found.username),
        (Some("t"), None)
    );

    let script = "echo credentials not found in native keychain; exit 1";
    assert!(matches!(run(script, TIMEOUT).await, Ok(None)));
    let error = run("echo the vault is locked >&2; exit 3", TIMEOUT).await;
    assert!(error.is_err_and(|it| it.contains("the vault is locked")));
    let error = run("echo secret", TIMEOUT).await;
    assert!(error.is_err_and(|it| !it.contains("secret")));
    let error = run("exec sleep 100", Duration::from_millis(100)).await;
    assert!(error.is_err_and(|it| it.contains("timed out")));
}
