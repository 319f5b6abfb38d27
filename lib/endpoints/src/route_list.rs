//! Lists how each service is reached, with task counts instead of tasks: `/tepui/v1/routes`.

use crate::{
    EndpointState, Selection, Service, Table,
    balancer::{PREFIX, Rates, Routes, Urls},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// What each live balancer reports, by name.
type Reports<'a> = BTreeMap<&'a str, (Routes, Urls, Rates)>;

fn parse_reports<'a>(variables: impl Iterator<Item = (&'a str, &'a [u8])>) -> Reports<'a> {
    let mut reports = Reports::new();
    for (variable, value) in variables {
        // As in the table, a malformed report counts as an empty one.
        match variable
            .strip_prefix(PREFIX)
            .and_then(|it| it.rsplit_once('/'))
        {
            Some((name, "routes")) => {
                reports.entry(name).or_default().0 =
                    serde_json::from_slice(value).unwrap_or_default();
            }
            Some((name, "urls")) => {
                reports.entry(name).or_default().1 =
                    serde_json::from_slice(value).unwrap_or_default();
            }
            Some((name, "rates")) => {
                reports.entry(name).or_default().2 =
                    serde_json::from_slice(value).unwrap_or_default();
            }
            _ => {}
        }
    }
    reports
}

/// Returns the name that `tepui dns` gives the service in its default domain, or `None` if it would
/// have to change characters to make one.
fn dns_name(table: &Table, service: &Service) -> Option<String> {
    let name = if service.is_app {
        let segments = service.name.trim_start_matches('/').rsplit('/');
        segments.collect::<Vec<_>>().join(".")
    } else {
        let task = table.tasks_of(&service.key).next()?;
        let name = task.discovery_name.clone().filter(|it| !it.is_empty());
        name.unwrap_or_else(|| task.name.replace(['.', '_'], "-"))
    };
    let name = format!("{name}.{}.mesos", service.framework).to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    name.split('.').all(is_label).then_some(name)
}

/// Returns the requests a second at all of the service's balancers, if each has reported them.
fn request_rate(reports: &Reports<'_>, service: &Service) -> Option<f64> {
    let rate = |name: &String| reports.get(name.as_str())?.2.get(&service.key).copied();
    let total: Option<f64> = service.balancers.iter().map(rate).sum();
    total.filter(|it| !service.balancers.is_empty() && *it >= 0.0)
}

struct Row<'a> {
    service: &'a Service,
    urls: Vec<&'a String>,
    dns: Option<String>,
    request_rate: Option<f64>,
}

impl Row<'_> {
    fn to_json(&self, table: &Table, selection: &impl Selection) -> Value {
        let service = self.service;
        let count = |state| {
            let tasks = table.tasks_of(&service.key);
            tasks
                .filter(|it| it.state == state && selection.has_task(it))
                .count()
        };
        let mut json = json!({
            "key": service.key,
            "name": service.name,
            "framework": service.framework_id,
            "framework_name": service.framework,
            "urls": self.urls,
            "balancers": service.balancers,
            "errors": service.route_errors,
            "ready": count(EndpointState::Ready),
            "starting": count(EndpointState::Starting),
            "draining": count(EndpointState::Draining),
            "unreachable": count(EndpointState::Unreachable),
        });
        if service.is_app {
            json["service"] = json!(service.name);
        }
        if let Some(dns) = &self.dns {
            json["dns"] = json!(dns);
        }
        if let Some(rate) = self.request_rate {
            json["requests_per_second"] = json!(rate);
        }
        json
    }
}

/// Returns up to `limit` of the selected services that have ports, routed ones first, and the live
/// balancers. `variables` are the names and values of the balancers' variables. A service's name, DNS
/// name or one of its URLs must contain `text`, ignoring case.
pub fn render<'a>(
    table: &Table,
    variables: impl Iterator<Item = (&'a str, &'a [u8])>,
    selection: &impl Selection,
    text: &str,
    limit: usize,
) -> Value {
    let reports = parse_reports(variables);
    let is_selected = |service: &&Service| {
        let framework = table.frameworks.get(&service.framework_id);
        !service.ports.is_empty()
            && framework.is_some_and(|it| selection.has_framework(it))
            && selection.has_service(service)
    };
    let services: Vec<&Service> = table
        .services
        .values()
        .map(|it| &**it)
        .filter(is_selected)
        .collect();
    let rows = services.iter().map(|&service| {
        let mut urls = Vec::new();
        for url in reports
            .values()
            .filter_map(|it| it.1.get(&service.key))
            .flatten()
        {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        Row {
            service,
            urls,
            dns: dns_name(table, service),
            request_rate: request_rate(&reports, service),
        }
    });
    let text = text.trim().to_lowercase();
    let rows = rows.filter(|row| {
        let mut names = row
            .urls
            .iter()
            .copied()
            .chain(&row.dns)
            .chain([&row.service.name]);
        names.any(|it| it.to_lowercase().contains(&text))
    });
    let mut rows: Vec<Row<'_>> = rows.collect();
    rows.sort_by_key(|Row { service, .. }| {
        let service: &Service = service;
        (
            service.balancers.is_empty() && service.route_errors.is_empty(),
            &service.name,
        )
    });
    let balancers = reports.iter().map(|(name, (routes, ..))| {
        let routed = services.iter().filter(|it| routes.services.contains(&it.key));
        let failed = services.iter().filter(|it| routes.errors.contains_key(&it.key));
        json!({ "name": name, "address": routes.address, "services": routed.count(), "errors": failed.count() })
    });
    let routes = rows
        .iter()
        .take(limit)
        .map(|it| it.to_json(table, selection));
    json!({
        "routes": routes.collect::<Vec<_>>(),
        "matched": rows.len(),
        "balancers": balancers.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServicePort;
    use std::sync::Arc;

    /// Hides the service `/secret`.
    struct Visible;

    impl Selection for Visible {
        fn has_service(&self, service: &Service) -> bool {
            service.name != "/secret"
        }
    }

    #[test]
    fn request_rate_needs_a_report_of_every_balancer() {
        let variables = [
            ("tepui/balancers/a/rates", r#"{"/web":1.5}"#),
            ("tepui/balancers/b/rates", r#"{"/web":2}"#),
            ("tepui/balancers/c/rates", "{}"),
        ];
        let reports = parse_reports(variables.into_iter().map(|it| (it.0, it.1.as_bytes())));
        for (balancers, expected) in [("a b", Some(3.5)), ("a c", None), ("a d", None), ("", None)]
        {
            let service = Service {
                key: "/web".into(),
                balancers: balancers.split_whitespace().map(str::to_owned).collect(),
                ..Service::default()
            };
            assert_eq!(request_rate(&reports, &service), expected, "{balancers}");
        }
    }

    #[test]
    fn lists_visible_services_with_the_urls_that_balancers_report() {
        let mut table = Table::default();
        table.frameworks.insert("".into(), Arc::default());
        for (name, ports, balancers) in [
            ("/db", 1, 0),
            ("/shop/web", 1, 1),
            ("/secret", 1, 1),
            ("/worker", 0, 0),
        ] {
            table.put_service(Service {
                key: name.into(),
                name: name.to_owned(),
                is_app: true,
                framework: "marathon".to_owned(),
                ports: vec![ServicePort::default(); ports],
                balancers: vec!["a".to_owned(); balancers],
                ..Service::default()
            });
        }
        let urls = r#"{"/shop/web":["http://Example.com"],"/secret":["http://secret"]}"#;
        let variables = [
            (
                "tepui/balancers/a/routes",
                r#"{"services":["/shop/web","/secret"]}"#,
            ),
            ("tepui/balancers/a/urls", urls),
            ("tepui/balancers/b/urls", urls),
            ("tepui/balancers/c/urls", "nonsense"),
        ];
        let variables = variables.map(|(name, value)| (name, value.as_bytes()));
        let list = |text, limit| render(&table, variables.into_iter(), &Visible, text, limit);
        let first = list("", 1);
        assert_eq!(
            [&first["matched"], &first["balancers"][0]["services"]],
            [2, 1]
        );
        assert_eq!(first["routes"].as_array().unwrap().len(), 1);
        assert_eq!(first["routes"][0]["urls"], json!(["http://Example.com"]));
        assert_eq!(first["routes"][0]["dns"], "web.shop.marathon.mesos");
        for (text, matched) in [("EXAMPLE", 1), ("db.marathon", 1), ("secret", 0)] {
            assert_eq!(list(text, 10)["matched"], matched, "{text}");
        }
    }
}
