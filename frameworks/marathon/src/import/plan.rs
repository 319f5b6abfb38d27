//! What becomes of each app that is found, and the plan as people read it.

use super::source::App;
use serde_json::Value;
use std::{collections::BTreeMap, fmt::Write as _};

/// What is done with an app.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Fate {
    /// It is made, or was there without instances: so many will run.
    Start(u64),
    /// It is made without instances, for this reason.
    Define(&'static str),
    /// Its definition is replaced; it keeps the number of its instances.
    Replace(u64),
    /// It is here already.
    Same,
    /// Nothing, for this reason.
    Leave(String),
    /// It cannot be taken, for this reason.
    Refuse(String),
}

/// What somebody wants of all apps.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Wishes {
    /// Nothing runs yet.
    pub suspended: bool,
    /// Definitions that are different here are replaced.
    pub replace: bool,
}

impl Wishes {
    /// How many instances an app is to have that is not here, and why none.
    fn instances(self, app: &App) -> (u64, &'static str) {
        match () {
            () if app.instances == 0 => (0, "suspended there, too"),
            () if app.keeps_data() => (0, "its volumes, and the data on them, stay there"),
            () if self.suspended => (0, "--suspended"),
            () => (app.instances, ""),
        }
    }

    /// The definition as it is asked about. `here`: how many instances it has, if it is here.
    pub fn body(self, app: &App, here: Option<u64>) -> Value {
        let mut body = app.body.clone();
        let instances = here.unwrap_or_else(|| self.instances(app).0);
        body.insert("instances".to_owned(), instances.into());
        Value::Object(body)
    }

    /// Decides about an app. `answer`: what its definition would do here, or why it is refused.
    pub fn fate(self, app: &App, here: Option<u64>, answer: Result<&Value, String>) -> Fate {
        let steps = match answer {
            Ok(answer) => answer["steps"].as_array(),
            Err(reason) => return Fate::Refuse(reason),
        };
        let (wanted, why) = self.instances(app);
        let Some(here) = here else {
            return match wanted {
                0 => Fate::Define(why),
                _ => Fate::Start(wanted),
            };
        };
        // The number of instances was left as it is: whatever is done is for the definition.
        let is_other = steps.is_some_and(|it| !it.is_empty());
        match (is_other, here) {
            (true, _) if self.replace => Fate::Replace(here),
            (true, _) => Fate::Leave(
                "its definition is another one here; --replace takes that of there".into(),
            ),
            (false, 0) if wanted > 0 => Fate::Start(wanted),
            (false, _) if here == app.instances || here == wanted => Fate::Same,
            (false, _) => Fate::Leave(format!(
                "runs here with {}, there with {}",
                count(here),
                app.instances
            )),
        }
    }
}

impl Fate {
    /// How many instances it will have, if something is done.
    pub fn instances(&self) -> Option<u64> {
        match self {
            Fate::Start(count) | Fate::Replace(count) => Some(*count),
            Fate::Define(_) => Some(0),
            Fate::Same | Fate::Leave(_) | Fate::Refuse(_) => None,
        }
    }

    /// A word, and the rest.
    fn words(&self) -> (&'static str, String) {
        match self {
            Fate::Start(instances) => ("start", count(*instances)),
            Fate::Define(why) => ("define", format!("no instance: {why}")),
            Fate::Replace(instances) => ("replace", format!("keeps {}", count(*instances))),
            Fate::Same => ("same", String::new()),
            Fate::Leave(why) => ("leave", why.clone()),
            Fate::Refuse(why) => ("cannot", why.clone()),
        }
    }
}

fn count(instances: u64) -> String {
    match instances {
        1 => "1 instance".to_owned(),
        count => format!("{count} instances"),
    }
}

/// The plan, a line for each app with which something is done or cannot be.
pub(super) fn show(fates: &BTreeMap<String, Fate>) -> String {
    let told = fates.iter().filter(|(_, it)| **it != Fate::Same);
    let width = told.clone().map(|(id, _)| id.len()).max().unwrap_or(0);
    let mut text = String::new();
    for (id, fate) in told {
        let (word, rest) = fate.words();
        let line = format!("  {word:8}{id:width$}  {rest}");
        // Writing to a text does not fail.
        let _ = writeln!(text, "{}", line.trim_end());
    }
    let same = fates.values().filter(|it| **it == Fate::Same).count();
    if same > 0 {
        let _ = writeln!(text, "  {same} already here");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn app(instances: u64, container: Value) -> App {
        let body = json!({"container": container});
        App {
            body: body.as_object().cloned().unwrap_or_default(),
            instances,
        }
    }

    #[test]
    fn what_runs_here_is_left_alone() {
        let (same, other) = (json!({"steps": []}), json!({"steps": [{}]}));
        let (plain, disk) = (json!({}), json!({"volumes": [{"persistent": {}}]}));
        let wishes = |suspended, replace| Wishes { suspended, replace };
        let check = |wishes: Wishes, app: &App, here, answer, expected: &str| {
            let (word, rest) = wishes.fate(app, here, Ok(answer)).words();
            assert_eq!(format!("{word} {rest}").trim(), expected);
        };
        let (three, none) = (app(3, plain.clone()), app(0, plain));
        let all = wishes(false, false);
        check(all, &three, None, &other, "start 3 instances");
        check(all, &three, Some(0), &same, "start 3 instances");
        check(all, &three, Some(3), &same, "same");
        check(
            all,
            &three,
            Some(5),
            &same,
            "leave runs here with 5 instances, there with 3",
        );
        check(
            all,
            &none,
            Some(5),
            &same,
            "leave runs here with 5 instances, there with 0",
        );
        check(
            all,
            &none,
            None,
            &other,
            "define no instance: suspended there, too",
        );
        check(
            wishes(true, false),
            &three,
            None,
            &other,
            "define no instance: --suspended",
        );
        check(wishes(true, false), &three, Some(0), &same, "same");
        check(
            wishes(false, true),
            &three,
            Some(5),
            &other,
            "replace keeps 5 instances",
        );
        let refused = all.fate(&three, None, Err("/cpus: too few".into()));
        assert_eq!(refused, Fate::Refuse("/cpus: too few".into()));
        let disk = app(1, disk);
        let stay = "define no instance: its volumes, and the data on them, stay there";
        check(all, &disk, None, &other, stay);
        // Somebody brought the data, or not yet: import does not start it either way.
        check(all, &disk, Some(0), &same, "same");
        check(all, &disk, Some(1), &same, "same");
        assert_eq!(all.body(&disk, None)["instances"], 0);
        assert_eq!(all.body(&three, Some(5))["instances"], 5);
    }
}
