//! The data model of a plot, independent of pixel layout.

use crate::plot::ruler::{Scale, rounded};

/// Vertically stacked panels that share the horizontal axis.
#[derive(Debug, Clone)]
pub(crate) struct Figure {
    pub(crate) title: String,
    /// Parameters common to all runs.
    pub(crate) subtitle: String,
    pub(crate) x: Axis,
    pub(crate) panels: Vec<Panel>,
    /// Curves in legend order.
    pub(crate) curves: Vec<Curve>,
    /// Start, end and label of a shaded x range, used for the warm-up.
    pub(crate) shade: Option<(f64, f64, &'static str)>,
    /// Caption below the plot.
    pub(crate) note: String,
}

/// The label and scale of an axis.
#[derive(Debug, Clone)]
pub(crate) struct Axis {
    /// The label, with the unit in parentheses.
    pub(crate) label: String,
    pub(crate) scale: Scale,
    /// Whether the axis always includes 0. Ignored for a logarithmic scale.
    pub(crate) from_zero: bool,
}

impl Axis {
    /// Formats a value on this axis for a tooltip.
    pub(crate) fn value_text(&self, value: f64) -> String {
        match self.scale {
            Scale::Linear | Scale::Log => rounded(value),
            Scale::Nines => format!("{} %", (value * 1e8).round() / 1e6),
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Panel {
    pub(crate) y: Axis,
    pub(crate) lines: Vec<Line>,
    /// Summary text shown above the panel.
    pub(crate) remark: String,
}

/// An entry of the legend; the same in every panel.
#[derive(Debug, Clone)]
pub(crate) struct Curve {
    pub(crate) name: String,
    pub(crate) style: CurveStyle,
    /// Selects the colour, the dashes and the mark.
    pub(crate) palette_index: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CurveStyle {
    /// Points with marks, joined by straight lines.
    Marked,
    /// A line alone, for points too dense to mark.
    Plain,
    /// The area from `low` to `high`.
    Band,
}

/// A curve in one panel.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// Position in [`Figure::curves`].
    pub(crate) curve: usize,
    pub(crate) points: Vec<Point>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Point {
    pub(crate) x: f64,
    pub(crate) y: f64,
    /// Minimum and maximum of the values averaged into `y`.
    pub(crate) low: f64,
    pub(crate) high: f64,
}

impl Point {
    pub(crate) fn new(x: f64, y: f64) -> Self {
        Self { x, y, low: y, high: y }
    }

    pub(crate) fn has_span(&self) -> bool {
        self.high > self.low
    }
}
