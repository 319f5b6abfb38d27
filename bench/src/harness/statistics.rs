//! Statistics: quantiles, significance tests and growth exponents.
//!
//! Timings on a shared host are skewed and have outliers, so nothing here assumes a normal
//! distribution. The methods are based on medians, ranks and resampling.

use super::random::WorkloadRng;
use std::{cmp::Ordering, time::Duration};

/// Number of bootstrap resamples. With this many, the 95 % bounds vary by less than the last digit
/// displayed.
const RESAMPLES: usize = 2000;
/// Maximum number of samples per side for which p-values are computed exactly.
const MAX_EXACT_SAMPLES: usize = 20;

/// Returns the samples in ascending order, without NaNs.
pub(crate) fn sorted(samples: &[f64]) -> Vec<f64> {
    let mut sorted: Vec<f64> = samples.iter().copied().filter(|it| !it.is_nan()).collect();
    sorted.sort_by(f64::total_cmp);
    sorted
}

/// Returns the quantile at `fraction`, interpolating linearly between samples. Returns NaN if there
/// are no samples.
pub(crate) fn quantile(samples: &[f64], fraction: f64) -> f64 {
    quantile_of_sorted(&sorted(samples), fraction)
}

fn quantile_of_sorted(sorted: &[f64], fraction: f64) -> f64 {
    let Some(last) = sorted.len().checked_sub(1) else {
        return f64::NAN;
    };
    let position = fraction.clamp(0.0, 1.0) * last as f64;
    let (below, above) = (
        sorted[position.floor() as usize],
        sorted[position.ceil() as usize],
    );
    below + (above - below) * position.fract()
}

/// Returns the [`quantile`] of durations in seconds, or zero if there are none.
pub(crate) fn duration_quantile(times: &[Duration], fraction: f64) -> f64 {
    let seconds: Vec<f64> = times.iter().map(Duration::as_secs_f64).collect();
    if seconds.is_empty() {
        0.0
    } else {
        quantile(&seconds, fraction)
    }
}

/// Returns the median, or NaN if there are no samples.
pub(crate) fn median(samples: &[f64]) -> f64 {
    quantile(samples, 0.5)
}

/// A 95 % confidence interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ConfidenceInterval {
    /// Lower bound.
    pub(crate) low: f64,
    /// Upper bound.
    pub(crate) high: f64,
}

/// Returns a bootstrap confidence interval for `median(b) / median(a)`.
pub(crate) fn median_ratio_interval(a: &[f64], b: &[f64]) -> ConfidenceInterval {
    let (a, b) = (sorted(a), sorted(b));
    bootstrap(|random| median(&resample(&b, random)) / median(&resample(&a, random)))
}

/// Returns a bootstrap confidence interval for the median of paired ratios.
pub(crate) fn median_interval(ratios: &[f64]) -> ConfidenceInterval {
    let ratios = sorted(ratios);
    bootstrap(|random| median(&resample(&ratios, random)))
}

fn bootstrap(mut draw: impl FnMut(&mut WorkloadRng) -> f64) -> ConfidenceInterval {
    // Use a fixed seed, so that comparing the same data again gives the same outcome.
    let mut random = WorkloadRng::new(1, 95);
    let estimates: Vec<f64> = (0..RESAMPLES).map(|_| draw(&mut random)).collect();
    let estimates = sorted(&estimates);
    ConfidenceInterval {
        low: quantile_of_sorted(&estimates, 0.025),
        high: quantile_of_sorted(&estimates, 0.975),
    }
}

fn resample(samples: &[f64], random: &mut WorkloadRng) -> Vec<f64> {
    let count = samples.len();
    let draw = |_| samples[random.below(count as u64) as usize];
    (0..count).map(draw).collect()
}

/// Returns the two-sided p-value of the Mann-Whitney U test, whose null hypothesis is that `a` and
/// `b` come from the same distribution. Exact for small samples without ties; uses the normal
/// approximation otherwise.
pub(crate) fn mann_whitney(a: &[f64], b: &[f64]) -> f64 {
    let (a, b) = (sorted(a), sorted(b));
    let (m, n) = (a.len(), b.len());
    if m == 0 || n == 0 {
        return 1.0;
    }
    let mut u_statistic = 0.0; // Pairs in which `a` is larger; a tie counts as half.
    let mut has_ties = false;
    for x in &a {
        for y in &b {
            match x.total_cmp(y) {
                Ordering::Greater => u_statistic += 1.0,
                Ordering::Equal => {
                    u_statistic += 0.5;
                    has_ties = true;
                }
                Ordering::Less => {}
            }
        }
    }
    let extreme = f64::min(u_statistic, (m * n) as f64 - u_statistic);
    if !has_ties && m <= MAX_EXACT_SAMPLES && n <= MAX_EXACT_SAMPLES {
        let counts = u_distribution(m, n);
        let total: f64 = counts.iter().sum();
        let tail: f64 = counts.iter().take(extreme as usize + 1).sum();
        return (2.0 * tail / total).min(1.0);
    }
    let (m, n) = (m as f64, n as f64);
    let combined: Vec<f64> = sorted(&[a, b].concat());
    let mut ties = 0.0;
    for group in combined.chunk_by(|x, y| x == y) {
        let count = group.len() as f64;
        ties += count.powi(3) - count;
    }
    let sum = m + n;
    let variance = m * n / 12.0 * (sum + 1.0 - ties / (sum * (sum - 1.0)));
    if variance <= 0.0 {
        return 1.0;
    }
    let z_score = ((m * n / 2.0 - extreme).abs() - 0.5).max(0.0) / variance.sqrt();
    two_sided_p_value(z_score)
}

/// Returns, for each value of U, the number of orderings of `m` and `n` samples that produce it.
fn u_distribution(m: usize, n: usize) -> Vec<f64> {
    // Expand the Gaussian binomial coefficient one factor at a time.
    let mut counts = vec![0.0; m * n + 1];
    counts[0] = 1.0;
    for i in 1..=n {
        for u in (m + i..counts.len()).rev() {
            counts[u] -= counts[u - m - i];
        }
        for u in i..counts.len() {
            counts[u] += counts[u - i];
        }
    }
    counts
}

/// Returns the two-sided p-value of the Wilcoxon signed-rank test for paired differences.
pub(crate) fn wilcoxon(differences: &[f64]) -> f64 {
    let mut by_magnitude: Vec<f64> = differences
        .iter()
        .copied()
        .filter(|it| *it != 0.0)
        .collect();
    by_magnitude.sort_by(|x, y| x.abs().total_cmp(&y.abs()));
    let count = by_magnitude.len();
    if count == 0 {
        return 1.0;
    }
    let positive = by_magnitude.iter().zip(1..).filter(|(it, _)| **it > 0.0);
    let positive: usize = positive.map(|(_, rank)| rank).sum();
    let rank_total = count * (count + 1) / 2;
    let extreme = positive.min(rank_total - positive);
    if count <= MAX_EXACT_SAMPLES {
        // Count the subsets of ranks that have each sum.
        let mut sets = vec![0.0; rank_total + 1];
        sets[0] = 1.0;
        for rank in 1..=count {
            for sum in (rank..=rank_total).rev() {
                sets[sum] += sets[sum - rank];
            }
        }
        let tail: f64 = sets.iter().take(extreme + 1).sum();
        return (2.0 * tail / 2_f64.powi(count as i32)).min(1.0);
    }
    let n = count as f64;
    let variance = n * (n + 1.0) * (2.0 * n + 1.0) / 24.0;
    two_sided_p_value((rank_total as f64 / 2.0 - extreme as f64 - 0.5).max(0.0) / variance.sqrt())
}

/// Returns the probability that a normal variable is at least `z_score` standard deviations from
/// its mean.
fn two_sided_p_value(z_score: f64) -> f64 {
    // Abramowitz and Stegun 7.1.26; the error is below 1.5e-7.
    let x = z_score / std::f64::consts::SQRT_2;
    let t = 1.0 / (1.0 + 0.327_591_1 * x);
    let polynomial = t
        * (0.254_829_592
            + t * (-0.284_496_736
                + t * (1.421_413_741 + t * (-1.453_152_027 + t * 1.061_405_429))));
    (polynomial * (-x * x).exp()).clamp(0.0, 1.0)
}

/// A fitted power law: `value = factor * size ^ exponent`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct PowerLawFit {
    /// The slope on a log-log plot.
    pub(crate) exponent: f64,
    /// Standard error of the exponent. Not finite for two points, which a line always fits exactly.
    pub(crate) error: f64,
    /// The value at size 1.
    pub(crate) factor: f64,
}

/// Fits a power law by least squares on the logarithms, ignoring points that are not positive.
/// Returns `None` for fewer than two distinct sizes.
pub(crate) fn fit_power_law(points: &[(f64, f64)]) -> Option<PowerLawFit> {
    let usable = points.iter().filter(|(x, y)| *x > 0.0 && *y > 0.0);
    let logarithms: Vec<(f64, f64)> = usable.map(|(x, y)| (x.ln(), y.ln())).collect();
    let n = logarithms.len() as f64;
    let mean_x = logarithms.iter().map(|it| it.0).sum::<f64>() / n;
    let mean_y = logarithms.iter().map(|it| it.1).sum::<f64>() / n;
    let spread: f64 = logarithms.iter().map(|it| (it.0 - mean_x).powi(2)).sum();
    if logarithms.len() < 2 || spread <= 0.0 {
        return None;
    }
    let covariance_term = |it: &(f64, f64)| (it.0 - mean_x) * (it.1 - mean_y);
    let exponent = logarithms.iter().map(covariance_term).sum::<f64>() / spread;
    let residual = |it: &(f64, f64)| (it.1 - mean_y - exponent * (it.0 - mean_x)).powi(2);
    let residual: f64 = logarithms.iter().map(residual).sum();
    Some(PowerLawFit {
        exponent,
        error: (residual / (n - 2.0) / spread).sqrt(),
        factor: (mean_y - exponent * mean_x).exp(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_interpolate_between_samples() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[1.0, 2.0]), 1.5);
        assert_eq!(quantile(&[1.0, 2.0, 3.0], 1.0), 3.0);
        assert!(median(&[]).is_nan());
        assert_eq!(median(&[f64::NAN, 4.0]), 4.0);
    }

    #[test]
    fn exact_p_values_match_tables() {
        // Reference value: two non-overlapping groups of 4 occur in 2 of 70 orderings.
        let low = [1.0, 2.0, 3.0, 4.0];
        let high = [5.0, 6.0, 7.0, 8.0];
        assert!((mann_whitney(&low, &high) - 2.0 / 70.0).abs() < 1e-12);
        assert!((mann_whitney(&low, &low) - 1.0).abs() < 1e-6);
        // Five against five with U = 5: p = 0.1508 (two-sided).
        let (a, b) = ([1.0, 2.0, 3.0, 5.0, 8.5], [4.0, 6.0, 7.0, 8.0, 9.0]);
        assert!(
            (mann_whitney(&a, &b) - 0.1508).abs() < 1e-3,
            "{}",
            mann_whitney(&a, &b)
        );
        // Wilcoxon: eight differences have the same sign in 2 of 256 cases.
        let same_sign = [1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0, 8.0];
        assert!((wilcoxon(&same_sign) - 2.0 / 256.0).abs() < 1e-12);
        assert_eq!(wilcoxon(&[0.0, 0.0]), 1.0);
    }

    #[test]
    fn normal_approximation_matches_exact_test() {
        let mut random = WorkloadRng::new(3, 0);
        let a: Vec<f64> = (0..20).map(|_| random.unit_interval()).collect();
        let b: Vec<f64> = (0..20).map(|_| random.unit_interval() + 0.2).collect();
        let exact = mann_whitney(&a, &b);
        // One more sample per side exceeds the limit for the exact test and should barely change
        // the result.
        let more = |it: &[f64]| [it, &[median(it)]].concat();
        let approximate = mann_whitney(&more(&a), &more(&b));
        assert!((exact - approximate).abs() < 0.03, "{exact} {approximate}");
        assert!((two_sided_p_value(1.96) - 0.05).abs() < 1e-3);
    }

    #[test]
    fn false_positive_rate_is_low() {
        let mut random = WorkloadRng::new(1, 1);
        let mut false_positives = 0;
        for _ in 0..400 {
            let mut draw = || {
                (0..12)
                    .map(|_| random.log_normal(1.0, 0.5))
                    .collect::<Vec<_>>()
            };
            let (a, b) = (draw(), draw());
            false_positives += u32::from(mann_whitney(&a, &b) < 0.01);
        }
        assert!(
            false_positives <= 12,
            "{false_positives} false positives in 400 trials at significance level 0.01"
        );
    }

    #[test]
    fn confidence_interval_contains_true_ratio() {
        let mut random = WorkloadRng::new(2, 1);
        let a: Vec<f64> = (0..50).map(|_| random.log_normal(10.0, 0.1)).collect();
        let b: Vec<f64> = (0..50).map(|_| random.log_normal(20.0, 0.1)).collect();
        let interval = median_ratio_interval(&a, &b);
        assert!(
            interval.low < 2.0 && 2.0 < interval.high && interval.high - interval.low < 0.3,
            "{interval:?}"
        );
    }

    #[test]
    fn power_law_fit_recovers_exponent() {
        let points: Vec<_> = [1e3, 1e4, 1e5]
            .map(|fit: f64| (fit, 3.0 * fit.powf(1.5)))
            .into();
        let fit = fit_power_law(&points).unwrap();
        assert!((fit.exponent - 1.5).abs() < 1e-9 && (fit.factor - 3.0).abs() < 1e-6);
        assert!(fit.error < 1e-6);
        assert_eq!(fit_power_law(&points[..1]), None);
        assert_eq!(fit_power_law(&[(1.0, 2.0), (1.0, 3.0)]), None);
        assert_eq!(fit_power_law(&[(1.0, 0.0), (2.0, 3.0)]), None);
    }
}
