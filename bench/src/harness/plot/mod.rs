//! `plot`: renders results as SVG growth curves, sample distributions or comparisons.

mod chart;
mod goals;
mod ratios;

pub(crate) use goals::goals;
pub(crate) use ratios::comparison;

use super::{
    compare, format,
    result::{MetricUnit, RunResults, write_atomically},
    statistics::{fit_power_law, sorted},
};
use anyhow::{Result, bail};
use chart::{Chart, ChartKind, Series};
use std::path::PathBuf;

/// Maximum number of series per chart; more would be indistinguishable.
const MAX_SERIES: usize = 10;
/// Each unit has its own chart, in this order.
const UNITS: [MetricUnit; 4] = [
    MetricUnit::Seconds,
    MetricUnit::PerSecond,
    MetricUnit::Bytes,
    MetricUnit::Count,
];

/// Options of `tepui-bench plot`.
#[derive(Debug, clap::Args)]
pub(crate) struct PlotOptions {
    /// Result files written by `tepui-bench run --out`
    #[arg(required = true, value_name = "FILE.json")]
    files: Vec<PathBuf>,
    /// Output file
    #[arg(long, value_name = "FILE.svg")]
    out: PathBuf,
    /// Plot type; `auto` selects growth if there are several sizes, compare if there are two files,
    /// and distribution otherwise
    #[arg(long, value_enum, default_value_t = PlotKind::Auto)]
    kind: PlotKind,
    /// Plot only metrics whose name contains this string
    #[arg(long, default_value = "")]
    metric: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum PlotKind {
    Auto,
    Growth,
    Distribution,
    Compare,
}

/// Runs the `plot` command.
///
/// # Errors
/// Fails if a file is not a result file or has no data for the plot type.
pub(crate) fn run(options: &PlotOptions) -> Result<()> {
    let read = |path: &PathBuf| Ok((path.display().to_string(), RunResults::read(path)?));
    let mut all: Vec<(String, RunResults)> =
        options.files.iter().map(read).collect::<Result<_>>()?;
    for (_, results) in &mut all {
        for point in &mut results.points {
            point.metrics.retain(|it| it.name.contains(&options.metric));
        }
    }
    let has_sizes = all.iter().any(|(_, it)| it.points.len() > 1);
    let kind = match options.kind {
        PlotKind::Auto if has_sizes => PlotKind::Growth,
        PlotKind::Auto if all.len() == 2 => PlotKind::Compare,
        PlotKind::Auto => PlotKind::Distribution,
        it => it,
    };
    let svg = match kind {
        PlotKind::Compare => match &all[..] {
            [(a_name, a), (b_name, b)] => {
                comparison(&compare::compare_results(a, b, a_name, b_name)?)
            }
            _ => bail!(
                "--kind compare requires two result files, got {}",
                all.len()
            ),
        },
        PlotKind::Growth => growth_curves(&all),
        _ => distributions(&all),
    };
    if svg.is_empty() {
        bail!("nothing to plot: no matching metric has enough samples; check --metric and --kind");
    }
    write_atomically(&options.out, &svg)
}

/// Returns a metric's legend label, prefixed with the file name if several results are plotted.
fn label(all: &[(String, RunResults)], file: &str, metric: &str) -> String {
    match all.len() {
        1 => metric.to_owned(),
        _ => format!("{file}: {metric}"),
    }
}

fn heading(all: &[(String, RunResults)]) -> String {
    let mut names: Vec<&str> = all.iter().map(|(_, it)| it.workload.as_str()).collect();
    names.dedup();
    names.join(", ")
}

fn environment_summary(all: &[(String, RunResults)]) -> String {
    let Some((_, it)) = all.first() else {
        return String::new();
    };
    let (machine, versions) = (&it.machine, &it.versions);
    format!(
        "{} {} ({}), {} cores of {}",
        versions.tepui, versions.commit, versions.profile, machine.cores, machine.cpu
    )
}

/// Plots medians against size on log-log axes, with a fitted power law for each metric. There is
/// one chart per unit, times first. Returns an empty string if there is no data.
pub(crate) fn growth_curves(all: &[(String, RunResults)]) -> String {
    let mut charts = Vec::new();
    for unit in UNITS {
        let mut series: Vec<Series> = Vec::new();
        for (file, results) in all {
            for (name, points) in curves(results, unit) {
                let fit = fit_power_law(&points);
                let exponent = fit.map_or(String::new(), |it| {
                    if it.error.is_finite() {
                        format!(", size^{:.2} ± {:.2}", it.exponent, it.error)
                    } else {
                        format!(", size^{:.2}", it.exponent)
                    }
                });
                let name = label(all, file, &name) + &exponent;
                let line = fit.map(|it| {
                    let at = |x: f64| (x, it.factor * x.powf(it.exponent));
                    vec![at(points[0].0), at(points[points.len() - 1].0)]
                });
                series.push(Series {
                    name,
                    points,
                    fit: line.unwrap_or_default(),
                });
            }
        }
        series.truncate(MAX_SERIES);
        let size = all.first().and_then(|(_, it)| it.size_parameter.clone());
        if !series.is_empty() {
            charts.push(Chart {
                kind: ChartKind::Growth,
                title: format!("{}: growth", heading(all)),
                subtitle: environment_summary(all),
                x: (size.unwrap_or_else(|| "size".into()), MetricUnit::Count),
                y: ("median".into(), unit),
                series,
            });
        }
    }
    chart::render(&charts)
}

/// Returns the medians of each metric with the given unit, in ascending order of size.
fn curves(results: &RunResults, unit: MetricUnit) -> Vec<(String, Vec<(f64, f64)>)> {
    let mut all: Vec<(String, Vec<(f64, f64)>)> = Vec::new();
    for point in &results.points {
        let Some(size @ 1..) = point.size else {
            continue;
        };
        let metrics = point.metrics.iter().filter(|it| it.unit == unit);
        for it in metrics.filter(|it| it.median() > 0.0) {
            let at = (size as f64, it.median());
            match all.iter_mut().find(|(name, _)| *name == it.name) {
                Some((_, points)) => points.push(at),
                None => all.push((it.name.clone(), vec![at])),
            }
        }
    }
    all.retain(|(_, points)| points.len() > 1);
    all
}

/// Plots the cumulative distribution of the samples at the largest size. Returns an empty string if
/// no metric has several samples.
pub(crate) fn distributions(all: &[(String, RunResults)]) -> String {
    let mut charts = Vec::new();
    for unit in UNITS {
        let mut series = Vec::new();
        for (file, results) in all {
            let metrics = results.points.last().into_iter().flat_map(|it| &it.metrics);
            for it in metrics.filter(|it| it.unit == unit) {
                let samples = sorted(&it.samples);
                let positive: Vec<f64> = samples.into_iter().filter(|it| *it > 0.0).collect();
                if positive.len() < 2 {
                    continue;
                }
                let count = positive.len() as f64;
                let part = |(at, it): (usize, &f64)| (*it, (at + 1) as f64 / count);
                series.push(Series {
                    name: format!(
                        "{}, median {}",
                        label(all, file, &it.name),
                        format::value(it.median(), unit)
                    ),
                    points: positive.iter().enumerate().map(part).collect(),
                    fit: Vec::new(),
                });
            }
        }
        series.truncate(MAX_SERIES);
        if !series.is_empty() {
            let size = all.first().and_then(|(_, it)| it.points.last()?.size);
            let size = size.map_or(String::new(), |it| {
                format!(" at {}", format::number(it as f64))
            });
            charts.push(Chart {
                kind: ChartKind::Distribution,
                title: format!("{}: distribution{size}", heading(all)),
                subtitle: environment_summary(all),
                x: ("sample".into(), unit),
                y: ("fraction of samples".into(), MetricUnit::Count),
                series,
            });
        }
    }
    chart::render(&charts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::result::{MetricSamples, SizeResult};

    fn results(sizes: &[u64]) -> RunResults {
        let point = |size: &u64| SizeResult {
            size: Some(*size),
            metrics: vec![MetricSamples {
                name: "cycle <&> \"all\"".into(),
                unit: MetricUnit::Seconds,
                is_denominator: false,
                samples: (1..20).map(|it| (size * it) as f64 * 1e-6).collect(),
                counts: Default::default(),
            }],
            ..SizeResult::default()
        };
        RunResults {
            workload: "w".into(),
            points: sizes.iter().map(point).collect(),
            ..RunResults::default()
        }
    }

    /// Asserts that tags are properly nested and that all numbers are finite.
    fn assert_well_formed(svg: &str) {
        assert!(
            svg.starts_with("<svg") && svg.ends_with("</svg>\n"),
            "{svg}"
        );
        assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
        let mut open = Vec::new();
        for tag in svg.split('<').skip(1) {
            let name: &str = tag.split([' ', '>', '\n']).next().unwrap();
            match name.strip_prefix('/') {
                Some(name) => assert_eq!(open.pop(), Some(name)),
                None if tag.split('>').next().unwrap().ends_with('/') => {}
                None => open.push(name),
            }
        }
        assert!(open.is_empty(), "{open:?}");
    }

    /// Returns the center of each circle, in drawing order.
    fn circles(svg: &str) -> Vec<(i32, i32)> {
        let center = |tag: &str| {
            let mut values = tag.split('"').filter_map(|it| it.parse().ok());
            (values.next().unwrap(), values.next().unwrap())
        };
        svg.split("<circle").skip(1).map(center).collect()
    }

    fn assert_has_labels(svg: &str, labels: &[&str]) {
        assert_well_formed(svg);
        assert!(svg.contains("cycle &lt;&amp;&gt; &quot;all&quot;"), "{svg}");
        for label in labels {
            assert!(svg.contains(label), "{label}: {svg}");
        }
    }

    #[test]
    fn growth_plot_has_logarithmic_axes_and_the_exponent() {
        let svg = growth_curves(&[("a".into(), results(&[10, 100, 1000]))]);
        assert_has_labels(&svg, &["size^1.00", "\n1,000\n", "\n1 ms\n"]);
        let [a, b, c] = circles(&svg)[..] else {
            panic!("{svg}")
        };
        assert!(a.0 < b.0 && (a.0 + c.0 - 2 * b.0).abs() <= 2, "{svg}");
        assert!(a.1 > b.1 && (a.1 + c.1 - 2 * b.1).abs() <= 2, "{svg}");
        assert_eq!(growth_curves(&[("a".into(), results(&[10]))]), "");
    }

    #[test]
    fn distribution_plot_labels_a_range_within_one_decade() {
        let mut narrow = results(&[10]);
        narrow.points[0].metrics[0].samples = vec![0.003, 0.004, 0.005];
        let svg = distributions(&[("a".into(), narrow)]);
        assert_has_labels(&svg, &["median 4 ms", "\n3 ms\n", "\n5 ms\n"]);
        assert_eq!(distributions(&[("a".into(), RunResults::default())]), "");
    }

    #[test]
    fn comparison_plot_shows_ratios_and_intervals() {
        let a = results(&[10, 100]);
        let mut b = a.clone();
        b.points[1].metrics = results(&[1000]).points.remove(0).metrics;
        let svg = comparison(&compare::compare_results(&a, &b, "a", "b").unwrap());
        assert_has_labels(&svg, &["no significant difference", "900.0 % slower"]);
        let [equal, slower] = circles(&svg)[..] else {
            panic!("{svg}")
        };
        assert!(equal.0 < slower.0 && equal.1 < slower.1, "{svg}");
        assert_eq!(svg.matches("stroke-width=\"3\"").count(), 2, "{svg}");
    }
}
