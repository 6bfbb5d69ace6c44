//! Renders a figure as a self-contained HTML page: the SVG plus a script for tooltips and hiding curves.

use serde::Serialize;

use crate::plot::figure::{Curve, Figure};
use crate::plot::svg::{self, Spot, escaped};

const SCRIPT: &str = include_str!("page.js");
const STYLE: &str = include_str!("page.css");

/// Figure data embedded for the page script.
#[derive(Serialize)]
struct Data<'a> {
    x: &'a str,
    /// Name and colour.
    curves: Vec<(&'a str, String)>,
    panels: Vec<Vec<Spot>>,
}

/// Renders the HTML document.
pub(crate) fn document(figure: &Figure) -> String {
    let (image, panels) = svg::draw(figure);
    let curves = figure.curves.iter().map(|curve| (curve.name.as_str(), css_colour(curve))).collect();
    let data = Data { x: &figure.x.label, curves, panels };
    // Serialising strings and numbers cannot fail. Escape `<` so that a label cannot close the script element.
    let data = serde_json::to_string(&data).unwrap_or_default().replace('<', "\\u003c");
    let title = escaped(&figure.title);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<title>{title}</title>\n<style>\n{STYLE}</style>\n\
         </head>\n<body>\n<figure>\n{image}<div id=\"tip\" hidden></div>\n</figure>\n\
         <script>\nconst figure = {data};\n{SCRIPT}</script>\n</body>\n</html>\n"
    )
}

fn css_colour(curve: &Curve) -> String {
    let plotters::style::RGBColor(red, green, blue) = svg::colour(curve);
    format!("rgb({red} {green} {blue})")
}
