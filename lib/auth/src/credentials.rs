//! The `--credentials` and `--credential` files, in the JSON and line formats of Mesos.
//!
//! No error quotes a line or a value other than a principal, because it may be a secret.

use serde_json::Value;
use std::{collections::BTreeMap, fmt};
use subtle::ConstantTimeEq as _;
use tepui_text_file::{JsonFile, lines, strip_json_comments};

/// An error in a credentials file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The content looks like JSON but is not in the JSON format of Mesos.
    #[error(
        "credentials: expected {{\"credentials\": [{{\"principal\": \"...\", \"secret\": \
         \"...\"}}]}} or one `principal secret` pair per line: {0}"
    )]
    Syntax(String),
    /// A line is not a `principal secret` pair.
    #[error("line {line}: expected \"principal secret\"{advice}")]
    InvalidLine {
        /// The line, counted from 1.
        line: usize,
        /// The likely remedy, to append to the message. May be empty.
        advice: &'static str,
    },
    /// A principal is listed again on this line.
    #[error("line {0}: principal {1:?} is listed twice")]
    DuplicatePrincipal(usize, String),
    /// The principal on this line is the empty string.
    #[error("line {0}: the principal is empty")]
    EmptyPrincipal(usize),
    /// A client's credential file has this many entries instead of exactly one.
    #[error(
        "expected exactly one credential, as `principal secret` or {{\"principal\": \"...\", \
         \"secret\": \"...\"}}, but found {0}"
    )]
    NotExactlyOne(usize),
    /// The file has no entries. It is probably truncated, and would lock out every client.
    #[error("credentials: the file has no entries")]
    NoCredentials,
}

/// Principals and their secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    secrets: BTreeMap<String, String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.secrets.keys()).finish()
    }
}

impl Credentials {
    /// Parses the content of a Mesos `--credentials` file: JSON, or the legacy format with one
    /// `principal secret` pair per line. A line that starts with `#` is a comment.
    ///
    /// # Errors
    /// Fails if the content is in neither format, or if a principal is empty or listed twice.
    pub fn parse(text: &str) -> Result<Credentials, CredentialsError> {
        let mut secrets = BTreeMap::new();
        for Entry {
            line,
            principal,
            secret,
        } in parse_entries(text)?
        {
            if secrets.insert(principal.clone(), secret).is_some() {
                return Err(CredentialsError::DuplicatePrincipal(line, principal));
            }
        }
        Ok(Credentials { secrets })
    }

    /// Returns the number of principals.
    pub fn len(&self) -> usize {
        self.secrets.len()
    }

    /// Returns whether there are no principals.
    pub fn is_empty(&self) -> bool {
        self.secrets.is_empty()
    }

    /// Returns the principals, sorted.
    pub fn principals(&self) -> impl Iterator<Item = &str> {
        self.secrets.keys().map(String::as_str)
    }

    /// Returns the secret of a principal, for deriving keys from it.
    pub fn secret(&self, principal: &str) -> Option<&str> {
        self.secrets.get(principal).map(String::as_str)
    }

    /// Returns whether `secret` is the secret of `principal`.
    pub fn verify(&self, principal: &str, secret: &str) -> bool {
        match self.secrets.get(principal) {
            Some(expected) => expected.as_bytes().ct_eq(secret.as_bytes()).into(),
            None => {
                // Take as long as for a known principal, whose secret almost never has the same
                // length as the guess.
                let _ = bool::from(b"".ct_eq(secret.as_bytes()));
                false
            }
        }
    }
}

/// Parses the content of a Mesos `--credential` file, in either format, into the principal and
/// secret that a client authenticates with.
///
/// # Errors
/// Fails if the content is in neither format or does not have exactly one non-empty principal.
pub fn parse_credential(text: &str) -> Result<(String, String), CredentialsError> {
    let mut entries = parse_entries(text)?;
    match (entries.len(), entries.pop()) {
        (1, Some(entry)) => Ok((entry.principal, entry.secret)),
        (count, _) => Err(CredentialsError::NotExactlyOne(count)),
    }
}

struct Entry {
    line: usize,
    principal: String,
    secret: String,
}

fn parse_entries(text: &str) -> Result<Vec<Entry>, CredentialsError> {
    // Some editors start a file with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    let entries = if strip_json_comments(text)
        .trim_start()
        .starts_with(['{', '['])
    {
        parse_json(text).map_err(CredentialsError::Syntax)?
    } else {
        lines(text).map(parse_line).collect::<Result<_, _>>()?
    };
    match entries.iter().find(|it| it.principal.is_empty()) {
        Some(entry) => Err(CredentialsError::EmptyPrincipal(entry.line)),
        None => Ok(entries),
    }
}

fn parse_line((line, text): (usize, &str)) -> Result<Entry, CredentialsError> {
    const OTHER_COMMENT_MARKS: [&str; 5] = ["//", "/*", ";", "--", "<!--"];
    const QUOTES: [char; 5] = ['"', '\'', '`', '\u{2018}', '\u{201c}'];
    let words: Vec<&str> = text.split_whitespace().collect();
    let advice = match words[..] {
        _ if text.starts_with("```") => "; remove the Markdown code fence",
        _ if OTHER_COMMENT_MARKS.iter().any(|it| text.starts_with(it)) => {
            "; start a comment with #"
        }
        [first, ..] if first.starts_with(QUOTES) || first.ends_with([':', ',', '=']) => {
            ", separated by a space and without quotes"
        }
        [principal, secret] => {
            return Ok(Entry {
                line,
                principal: principal.to_owned(),
                secret: secret.to_owned(),
            });
        }
        [_, _, third, ..] if third.starts_with('#') => {
            "; # starts a comment only at the start of a line"
        }
        [_, _, _, ..] => "; use the JSON format for a secret that contains spaces",
        _ => "",
    };
    Err(CredentialsError::InvalidLine { line, advice })
}

fn parse_json(text: &str) -> Result<Vec<Entry>, String> {
    let file = JsonFile::parse(text).map_err(|error| error.to_string())?;
    // `prefix` is the path of the entry, with a final dot unless it is the root.
    let parse_entry = |entry: &Value, prefix: &str| {
        let line_of = |name: &str| file.line(&format!("{prefix}{name}"));
        let field = |name: &str| match entry[name].as_str() {
            Some(text) => Ok(text.to_owned()),
            None => Err(format!(
                "line {}: {prefix}{name} is not a string",
                line_of(name)
            )),
        };
        Ok(Entry {
            line: line_of("principal"),
            principal: field("principal")?,
            secret: field("secret")?,
        })
    };
    match file.value.get("credentials") {
        None => parse_entry(&file.value, "").map(|it| vec![it]),
        Some(Value::Array(list)) => (list.iter().enumerate())
            .map(|(index, entry)| parse_entry(entry, &format!("credentials[{index}].")))
            .collect(),
        Some(_) => Err(format!(
            "line {}: credentials is not an array",
            file.line("credentials")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"credentials": [{"principal": "one", "secret": "s:\u0031"}]}"#;

    #[test]
    fn parses_json_and_line_formats() {
        for text in [JSON, "one s:1\n\n"] {
            let credentials = Credentials::parse(text).unwrap();
            assert!(credentials.verify("one", "s:1"));
            assert!(!credentials.verify("one", "s:2"));
            assert!(!credentials.verify("one", "s:"));
            assert!(!credentials.verify("two", "s:1"));
            assert!(!format!("{credentials:?}").contains("s:1"));
        }
    }

    #[test]
    fn malformed_files_are_rejected_without_leaking_secrets() {
        for text in [
            "{",
            "{}",
            r#"{"credentials": 5}"#,
            r#"{"credentials": [{"principal": "one"}]}"#,
            r#"{"credentials": [{"principal": "", "secret": "hidden"}]}"#,
            "one hidden hidden",
            "one hidden\none hidden",
        ] {
            let error = Credentials::parse(text).unwrap_err();
            assert!(!error.to_string().contains("hidden"), "{error}");
        }
    }

    #[test]
    fn parses_single_credential() {
        for text in [
            "agent s3cret",
            "agent s3cret\n",
            "agent s3cret\r\n",
            "\u{feff} agent\ts3cret \n\n",
            r#"{"principal": "agent", "secret": "s3cret"}"#,
            r#"{"credentials": [{"principal": "agent", "secret": "s3cret"}]}"#,
        ] {
            let pair = parse_credential(text);
            assert_eq!(pair, Ok(("agent".into(), "s3cret".into())), "{text:?}");
            let credentials = Credentials::parse(text).unwrap();
            assert!(credentials.verify("agent", "s3cret"), "{text:?}");
        }
        for (text, expected) in [
            ("", "found 0"),
            ("a hidden\nb hidden", "found 2"),
            ("hidden", r#"line 1: expected "principal secret""#),
            ("\n \na b hidden", "line 3: "),
            (r#"{"principal": "a"}"#, "secret is not a string"),
            (r#"{"principal": "", "secret": "hidden"}"#, "empty"),
        ] {
            let error = parse_credential(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn comments_are_not_accounts() {
        let text = "# operators\n  #bob old\nann #1\n# a longer comment\ncy a#b\n";
        let credentials = Credentials::parse(text).unwrap();
        assert_eq!(credentials.len(), 2);
        assert!(credentials.verify("ann", "#1") && credentials.verify("cy", "a#b"));
        let json = "// agent\n{\"principal\": \"a\", /* old */ \"secret\": \"//#\"}";
        assert_eq!(parse_credential(json), Ok(("a".into(), "//#".into())));
    }

    #[test]
    fn mistakes_are_refused_with_their_line() {
        for (second_line, cause) in [
            ("// hidden", "start a comment with #"),
            ("```json", "code fence"),
            ("; hidden", "start a comment with #"),
            ("b hidden # note", "only at the start of a line"),
            ("b: hidden", "without quotes"),
            ("\"b hidden\"", "without quotes"),
            ("a hidden", "listed twice"),
        ] {
            let error = Credentials::parse(&format!("a x\n{second_line}")).unwrap_err();
            let error = error.to_string();
            assert!(
                error.starts_with("line 2: ") && error.contains(cause),
                "{error}"
            );
            assert!(!error.contains("hidden"), "{error}");
        }
        for entry in [
            r#"{"principal": "a", "password": "hidden"}"#,
            r#"{"principal": "a", "secret": "hidden", "secret": "hidden"}"#,
        ] {
            let text = format!("{{\"credentials\": [\n{entry}]}}");
            let error = Credentials::parse(&text).unwrap_err().to_string();
            assert!(
                error.contains("line 2") && !error.contains("hidden"),
                "{error}"
            );
        }
    }
}
