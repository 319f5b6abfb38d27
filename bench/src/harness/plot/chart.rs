//! Growth and distribution charts, and drawing helpers for all plots.

use crate::harness::{format, result::MetricUnit};
use anyhow::Result;
use plotters::{
    coord::{
        Shift,
        combinators::WithKeyPoints,
        ranged1d::{AsRangedCoord, ValueFormatter},
    },
    prelude::*,
};

const WIDTH: u32 = 860;
/// Height of a chart without its legend.
const HEIGHT: i32 = 380;
const LEGEND_ROW_HEIGHT: i32 = 18;
/// Maximum number of steps drawn per distribution; more would not be visible.
const MAX_STEPS: usize = 1000;

pub(super) const GREEN: RGBColor = RGBColor(0x00, 0x9e, 0x73);
pub(super) const ORANGE: RGBColor = RGBColor(0xd5, 0x5e, 0x00);
pub(super) const GRAY: RGBColor = RGBColor(0x66, 0x66, 0x66);
/// A colorblind-safe palette, after Okabe and Ito.
const PALETTE: [RGBColor; 8] = [
    RGBColor(0x00, 0x72, 0xb2),
    ORANGE,
    GREEN,
    RGBColor(0xcc, 0x79, 0xa7),
    RGBColor(0xe6, 0x9f, 0x00),
    RGBColor(0x56, 0xb4, 0xe9),
    BLACK,
    RGBColor(0x8c, 0x8c, 0x00),
];

pub(super) type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum ChartKind {
    /// Points on log-log axes.
    Growth,
    /// A step line, with a logarithmic x axis and a linear y axis from 0 to 1.
    Distribution,
}

pub(super) struct Series {
    pub(super) name: String,
    /// Points in ascending order of x. Never empty.
    pub(super) points: Vec<(f64, f64)>,
    /// End points of the fitted line; empty if there is none.
    pub(super) fit: Vec<(f64, f64)>,
}

pub(super) struct Chart {
    pub(super) kind: ChartKind,
    pub(super) title: String,
    pub(super) subtitle: String,
    /// Label and unit of the axis.
    pub(super) x: (String, MetricUnit),
    pub(super) y: (String, MetricUnit),
    pub(super) series: Vec<Series>,
}

/// Returns an SVG document with the content that `draw` adds. The backend escapes all text.
pub(super) fn render_svg(height: i32, draw: impl FnOnce(&Area) -> Result<()>) -> String {
    let mut svg = String::new();
    let result = (|| {
        let root = SVGBackend::with_string(&mut svg, (WIDTH, height as u32)).into_drawing_area();
        root.fill(&WHITE)?;
        draw(&root)?;
        anyhow::Ok(root.present()?)
    })();
    result.expect("drawing to a string performs no I/O and loads no fonts");
    svg
}

pub(super) fn font(color: RGBColor) -> TextStyle<'static> {
    ("sans-serif", 15).into_font().color(&color)
}

pub(super) fn draw_heading(area: &Area, title: &str, subtitle: &str) -> Result<()> {
    let bold = ("sans-serif", 19, FontStyle::Bold).into_font();
    area.draw_text(title, &bold.into(), (16, 10))?;
    Ok(area.draw_text(subtitle, &font(GRAY), (16, 31))?)
}

/// Renders the charts in one column. Returns an empty string if there are none.
pub(super) fn render(charts: &[Chart]) -> String {
    if charts.is_empty() {
        return String::new();
    }
    let height = |chart: &Chart| HEIGHT + (chart.series.len() as i32 + 1) * LEGEND_ROW_HEIGHT;
    render_svg(charts.iter().map(height).sum(), |root| {
        let mut remaining = root.clone();
        for chart in charts {
            let (area, below) = remaining.split_vertically(height(chart));
            match chart.kind {
                ChartKind::Growth => draw(&area, chart, log_axis(chart, |point| point.1))?,
                ChartKind::Distribution => draw(&area, chart, 0.0..1.0)?,
            }
            remaining = below;
        }
        Ok(())
    })
}

/// Returns a logarithmic axis that covers one coordinate of all points and fitted lines.
fn log_axis(chart: &Chart, coordinate: fn(&(f64, f64)) -> f64) -> WithKeyPoints<LogCoord<f64>> {
    let series = chart.series.iter();
    let points = series.flat_map(|it| it.points.iter().chain(&it.fit));
    let values = points.map(|point| coordinate(point).clamp(1e-100, 1e100));
    let low = values.clone().fold(f64::MAX, f64::min);
    let high = values.fold(f64::MIN, f64::max);
    // Keep points off the frame, and span at least a factor of two so that noise looks flat.
    let margin = (high / low).powf(0.04).max((2.0 * low / high).sqrt());
    let (low, high) = (low / margin, high * margin);
    (low..high)
        .log_scale()
        .with_key_points(log_ticks(low, high))
}

/// Returns up to nine round values in the range. The default ticks of `plotters` start at a power
/// of ten, which leaves a narrow range without labels.
fn log_ticks(low: f64, high: f64) -> Vec<f64> {
    let multiples: &[f64] = match high / low {
        ..=10.0 => &[1.0, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0],
        ..=1000.0 => &[1.0, 2.0, 5.0],
        _ => &[1.0],
    };
    let ticks: Vec<f64> = (low.log10().floor() as i32..=high.log10().ceil() as i32)
        .flat_map(|exponent| multiples.iter().map(move |it| it * 10_f64.powi(exponent)))
        .filter(|tick| (low..=high).contains(tick))
        .collect();
    let stride = ticks.len().div_ceil(9).max(1);
    ticks.into_iter().step_by(stride).collect()
}

fn draw<Y>(area: &Area, chart: &Chart, y_axis: Y) -> Result<()>
where
    Y: AsRangedCoord<Value = f64, CoordDescType: ValueFormatter<f64>>,
{
    draw_heading(area, &chart.title, &chart.subtitle)?;
    let (plot_area, legend) = area.split_vertically(HEIGHT);
    let mut plot = ChartBuilder::on(&plot_area)
        .margin(8)
        .margin_top(54)
        .margin_right(30)
        .x_label_area_size(44)
        .y_label_area_size(96)
        .build_cartesian_2d(log_axis(chart, |point| point.0), y_axis)?;
    plot.configure_mesh()
        .light_line_style(TRANSPARENT)
        .label_style(font(BLACK))
        .x_desc(&chart.x.0)
        .y_desc(&chart.y.0)
        .x_label_formatter(&|x| format::value(*x, chart.x.1))
        .y_label_formatter(&|y| format::value(*y, chart.y.1))
        .draw()?;
    for (index, series) in chart.series.iter().enumerate() {
        let color = PALETTE[index % PALETTE.len()];
        if chart.kind == ChartKind::Growth {
            let fit = series.fit.iter().copied();
            plot.draw_series(DashedLineSeries::new(fit, 5, 4, color.mix(0.7).into()))?;
            let points = series.points.iter();
            plot.draw_series(points.map(|point| Circle::new(*point, 4, color.filled())))?;
        } else {
            let line = step_line(&series.points);
            plot.draw_series(LineSeries::new(line, color.stroke_width(2)))?;
        }
        // The legend is below the chart, because ten long labels would hide the data.
        let y = index as i32 * LEGEND_ROW_HEIGHT;
        legend.draw(&Rectangle::new([(78, y + 4), (96, y + 8)], color.filled()))?;
        legend.draw_text(&series.name, &font(BLACK), (104, y))?;
    }
    Ok(())
}

/// Returns the vertices of a step line with about [`MAX_STEPS`] steps at most. The first and last
/// points are always included.
fn step_line(points: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let stride = points.len().div_ceil(MAX_STEPS);
    let kept: Vec<_> = points.iter().step_by(stride).chain(points.last()).collect();
    let step = |pair: &[&(f64, f64)]| [*pair[0], (pair[1].0, pair[0].1), *pair[1]];
    kept.windows(2).flat_map(step).collect()
}
