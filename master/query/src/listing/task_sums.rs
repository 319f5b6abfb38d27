//! Sums the allocated and measured resources of a set of tasks.

use super::{amounts::ColumnAmounts, rows::TaskRow, tables::ListingTables};
use crate::{agent_reports::MeasuredUsage, view::totals::holds_resources};
use std::collections::BTreeSet;

/// The names of [`TaskSums::values`] in grouped rows.
pub(super) const SUM_NAMES: [&str; 5] = ["cpus", "mem", "disk", "cpus_measured", "mem_measured"];

/// The sums over those of the added tasks that hold resources.
#[derive(Debug, Default)]
pub(super) struct TaskSums<'a> {
    allocated: ColumnAmounts,
    measured: MeasuredUsage,
    /// The tasks of a custom executor share its container, which counts once.
    executor_containers: BTreeSet<&'a str>,
}

impl<'a> TaskSums<'a> {
    pub(super) fn add(&mut self, tables: &ListingTables, task: &'a TaskRow) {
        let record = &task.record;
        if record.completed || !holds_resources(record) {
            return;
        }
        self.allocated += task.allocated;
        if let Some(usage) = tables.usage_of(task)
            && (record.executor_id().is_empty()
                || self.executor_containers.insert(record.container_id()))
        {
            self.measured.add(usage);
        }
    }

    /// Returns the sums in the order of [`SUM_NAMES`]. Usage is `None` if no task was measured.
    pub(super) fn values(&self) -> [Option<f64>; 5] {
        let [cpus, mem, disk, _] = self.allocated.0.map(|it| Some(it.as_f64()));
        let measured = self.measured.rounded();
        [cpus, mem, disk, measured.cpus, measured.mem]
    }
}

#[cfg(test)]
mod tests {
    use crate::listing::test_cluster::{TestCluster, TestTask};
    use serde_json::json;

    #[test]
    fn tasks_are_filtered_and_grouped_by_service_and_job() {
        let mut cluster = TestCluster::new();
        cluster.add(TestTask::service("shop_web", "A").version("v2"));
        cluster.add(TestTask::service("shop_web", "B"));
        cluster.add(TestTask::service("shop_web", "B").failed(5.0));
        cluster.add(TestTask::service("db", "A"));
        cluster.add(TestTask::job("report", "A"));
        for (filter, matched) in [
            ("shop/web", 3),
            ("service=/db", 1),
            ("job=report", 1),
            ("version=v2", 1),
        ] {
            assert_eq!(
                cluster.task_rows(&format!("where={filter}")).len(),
                matched,
                "{filter}"
            );
        }
        let rows = cluster.task_rows("where=service~/&group=service&sort=-mem_measured");
        let fields = [
            "service",
            "count",
            "cpus",
            "mem",
            "cpus_measured",
            "mem_measured",
        ];
        let rows: Vec<_> = rows
            .iter()
            .map(|row| fields.map(|it| row[it].clone()))
            .collect();
        assert_eq!(
            json!(rows),
            json!([
                ["/shop/web", 3, 2.0, 200.0, 0.5, 20.0],
                ["/db", 1, 1.0, 100.0, 0.25, 10.0]
            ])
        );
        assert_eq!(cluster.task_rows("group=mem")[0]["mem"], 100.0);
    }

    #[test]
    fn a_shared_container_is_measured_once() {
        let mut cluster = TestCluster::new();
        for name in ["one", "two"] {
            cluster.add(TestTask::plain(name, "A").in_executor("shared"));
        }
        let row = &cluster.task_rows("group=framework")[0];
        assert_eq!([&row["mem"], &row["mem_measured"]], [200.0, 10.0]);
        let resources = &cluster.overview()["resources"];
        assert_eq!(
            [&resources["mem"]["used"], &resources["mem"]["actual"]],
            [200.0, 10.0]
        );
        assert!(resources["disk"]["actual"].is_null());
    }
}
