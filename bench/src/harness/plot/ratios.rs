//! Comparison plot: one row per metric, with the ratio `b / a` and its confidence interval.

use super::chart::{GRAY, GREEN, ORANGE, draw_heading, font, render_svg};
use crate::harness::compare::{ComparisonOutcome, ComparisonReport, describe_outcome};
use plotters::{
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

const ROW_HEIGHT: i32 = 26;
/// Width of the columns beside the plot: metric names on the left, outcomes on the right.
const TEXT_WIDTH: i32 = 250;

/// Plots the ratios between two sides with their confidence intervals.
pub(crate) fn comparison(report: &ComparisonReport) -> String {
    let is_plottable = |ratio: &f64| ratio.is_finite() && *ratio > 0.0;
    let rows = report.comparisons.iter();
    let rows: Vec<_> = rows.filter(|row| is_plottable(&row.ratio)).collect();
    // The axis is logarithmic and symmetric around 1.
    let ratios = rows.iter().flat_map(|row| [row.low, row.high, row.ratio]);
    let ratios = ratios.filter(is_plottable).map(|it| it.max(it.recip()));
    let limit = ratios.fold(1.05, f64::max);
    let ticks = [-1.0, -0.5, 0.0, 0.5, 1.0].map(|exponent| limit.powf(exponent));
    let x_axis = (limit.powf(-1.1)..limit.powf(1.1)).log_scale();
    let row_count = rows.len().max(1) as f64;
    render_svg(84 + ROW_HEIGHT * row_count as i32, |root| {
        let sides = format!("a = {}, b = {}", report.a, report.b);
        draw_heading(root, &format!("{}: b / a", report.workload), &sides)?;
        let mut plot = ChartBuilder::on(root)
            .margin_top(54)
            .margin_left(TEXT_WIDTH)
            .margin_right(TEXT_WIDTH)
            .x_label_area_size(30)
            .build_cartesian_2d(x_axis.with_key_points(ticks.into()), 0.0..row_count)?;
        plot.configure_mesh()
            .disable_y_mesh()
            .label_style(font(BLACK))
            .x_label_formatter(&|ratio| format!("{ratio:.2}"))
            .draw()?;
        plot.draw_series(LineSeries::new([(1.0, 0.0), (1.0, row_count)], BLACK))?;
        let (x_pixels, _) = plot.plotting_area().get_pixel_range();
        for (index, row) in rows.iter().enumerate() {
            let y = row_count - index as f64 - 0.5;
            let color = match row.finding {
                ComparisonOutcome::Better => GREEN,
                ComparisonOutcome::Worse => ORANGE,
                ComparisonOutcome::NoneSeen | ComparisonOutcome::TooFew => GRAY,
            };
            if row.low.is_finite() && row.high.is_finite() {
                let style = color.mix(0.6).stroke_width(3);
                plot.draw_series(LineSeries::new([(row.low, y), (row.high, y)], style))?;
            }
            plot.draw_series([Circle::new((row.ratio, y), 5, color.filled())])?;
            let (_, y_pixel) = plot.backend_coord(&(1.0, y));
            let size = row.size.map_or(String::new(), |size| format!(" at {size}"));
            let name = format!("{}{size}", row.metric);
            let style = font(BLACK).pos(Pos::new(HPos::Right, VPos::Center));
            root.draw_text(&name, &style, (x_pixels.start - 8, y_pixel))?;
            let style = font(color).pos(Pos::new(HPos::Left, VPos::Center));
            root.draw_text(&describe_outcome(row), &style, (x_pixels.end + 8, y_pixel))?;
        }
        Ok(())
    })
}
