//! Goals plot: one row per goal, with the factor by which the result beats or misses its target.

use super::chart::{GRAY, GREEN, ORANGE, draw_heading, font, render_svg};
use crate::harness::{
    format,
    result::{GoalResult, GoalStatus, RunResults},
    table::format_goal_value,
    workload::NO_LIMIT,
};
use plotters::{
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

const ROW_HEIGHT: i32 = 38;
/// Width of the column of names and values, left of the plot.
const TEXT_WIDTH: i32 = 560;
/// Larger factors are drawn at the edge of the plot.
const MAX_FACTOR: f64 = 10.0;

/// Returns by what factor a result is worse than its target, which is below 1 if it is better, or
/// `None` if the goal has no target or no result.
fn factor_from_target(goal: &GoalResult) -> Option<f64> {
    let value = goal.value.filter(|_| goal.aim != NO_LIMIT)?;
    // A growth exponent can be negative.
    let ratio = (value / goal.aim).clamp(MAX_FACTOR.recip(), MAX_FACTOR);
    let factor = ratio.max(ratio.recip());
    let factor = match goal.standing {
        GoalStatus::Aim => factor.recip(),
        _ => factor,
    };
    factor.is_finite().then_some(factor)
}

/// Plots the measured goals of all runs. Returns an empty string if there are none.
pub(crate) fn goals(runs: &[RunResults]) -> String {
    let rows: Vec<_> = runs
        .iter()
        .flat_map(|run| run.verdicts.iter().map(move |goal| (run, goal)))
        .filter_map(|(run, goal)| Some((run, goal, factor_from_target(goal)?)))
        .collect();
    if rows.is_empty() {
        return String::new();
    }
    let x_axis = (0.9 / MAX_FACTOR..1.1 * MAX_FACTOR).log_scale();
    let x_axis = x_axis.with_key_points(vec![0.1, 0.3, 1.0, 3.0, 10.0]);
    let row_count = rows.len() as f64;
    render_svg(84 + ROW_HEIGHT * rows.len() as i32, |root| {
        let subtitle = "left of 1: better than the target; right of 1: worse by that factor";
        draw_heading(root, "Results relative to their targets", subtitle)?;
        let mut plot = ChartBuilder::on(root)
            .margin_top(54)
            .margin_left(TEXT_WIDTH)
            .margin_right(16)
            .x_label_area_size(30)
            .build_cartesian_2d(x_axis, 0.0..row_count)?;
        plot.configure_mesh()
            .disable_y_mesh()
            .label_style(font(BLACK))
            .x_label_formatter(&|factor| factor.to_string())
            .draw()?;
        plot.draw_series(LineSeries::new([(1.0, 0.0), (1.0, row_count)], BLACK))?;
        for (index, (run, goal, factor)) in rows.iter().enumerate() {
            let y = row_count - index as f64 - 0.5;
            let color = if *factor <= 1.0 { GREEN } else { ORANGE };
            let line = [(1.0, y), (*factor, y)];
            plot.draw_series(LineSeries::new(line, color.stroke_width(3)))?;
            plot.draw_series([Circle::new((*factor, y), 5, color.filled())])?;
            let (_, y_pixel) = plot.backend_coord(&(1.0, y));
            let size = goal.size.map(|it| format::number(it as f64));
            let details = format!(
                "{}{}: {}, target {}",
                run.workload,
                size.map_or(String::new(), |size| format!(" at {size}")),
                format_goal_value(goal.value.unwrap_or_default(), goal.unit),
                format_goal_value(goal.aim, goal.unit),
            );
            for (text, color, offset) in [(&goal.name, BLACK, -8), (&details, GRAY, 8)] {
                let style = font(color).pos(Pos::new(HPos::Right, VPos::Center));
                root.draw_text(text, &style, (TEXT_WIDTH - 8, y_pixel + offset))?;
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(value: Option<f64>, aim: f64, standing: GoalStatus) -> GoalResult {
        GoalResult {
            name: "a <1> / b".to_owned(),
            size: Some(20),
            unit: None,
            value,
            must: NO_LIMIT,
            aim,
            standing,
        }
    }

    #[test]
    fn missed_targets_are_above_one_whether_higher_or_lower_is_better() {
        for (value, aim, standing, factor) in [
            (Some(20.0), 10.0, GoalStatus::Met, Some(2.0)),
            (Some(0.25), 0.5, GoalStatus::Met, Some(2.0)),
            (Some(5.0), 10.0, GoalStatus::Aim, Some(0.5)),
            (Some(1.0), 0.5, GoalStatus::Aim, Some(0.5)),
            (Some(-0.1), 0.2, GoalStatus::Aim, Some(0.1)),
            (Some(0.3), NO_LIMIT, GoalStatus::Met, None),
            (None, 1.0, GoalStatus::Open, None),
        ] {
            let goal = result(value, aim, standing);
            assert_eq!(factor_from_target(&goal), factor, "{goal:?}");
        }
    }

    #[test]
    fn plot_labels_each_goal_with_its_result_and_target() {
        assert_eq!(goals(&[RunResults::default()]), "");
        let svg = goals(&[RunResults {
            workload: "w".to_owned(),
            verdicts: vec![result(Some(1.25), 1.11, GoalStatus::Met)],
            ..RunResults::default()
        }]);
        assert!(svg.contains("a &lt;1&gt; / b"), "{svg}");
        assert!(svg.contains("w at 20: 1.25, target 1.11"), "{svg}");
    }
}
