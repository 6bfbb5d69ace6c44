"""The charts of the benchmarks."""

import io
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import matplotlib
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import LogLocator

COLOURS = ("#2b6cb0", "#dd8452", "#55a868", "#8172b3", "#937860")
BAR_INCHES = 0.22


@dataclass(frozen=True)
class Bar:
    name: str
    value: float
    # What stands at its end.
    text: str
    # Selects the colour.
    series: int = 0
    # Other values, each shown as a line across the bar's row.
    marks: Sequence[float] = ()


@dataclass(frozen=True)
class Panel:
    title: str
    bars: Sequence[Bar]
    # A range of values with a coloured background.
    band: tuple[float, float] | None = None


def draw(axes: Axes, panel: Panel, shows_names: bool) -> None:
    rows = range(len(panel.bars))
    colours = [COLOURS[bar.series % len(COLOURS)] for bar in panel.bars]
    drawn = axes.barh(rows, [bar.value for bar in panel.bars], color=colours)
    axes.bar_label(drawn, [bar.text for bar in panel.bars], padding=6)
    for row, bar in enumerate(panel.bars):
        axes.vlines(bar.marks, row - 0.4, row + 0.4, color="black", linewidth=1)
    if panel.band:
        axes.axvspan(*panel.band, color="#f6d89a", zorder=0)
    axes.set_title(panel.title, loc="left", fontweight="bold", fontsize="medium")
    axes.set_yticks(rows, [bar.name if shows_names else "" for bar in panel.bars])
    axes.set_xticks([])
    axes.tick_params(length=0)
    axes.margins(x=0.2, y=0.02)
    axes.invert_yaxis()
    axes.set_frame_on(False)


def svg_of(title: str, inches: tuple[float, float], fill: Callable[[Figure], None]) -> str:
    svg = io.StringIO()
    # Text stays text, even with a $ in it, and equal figures give equal files.
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "", "text.parse_math": False, "font.size": 9}):
        figure = Figure(figsize=inches, layout="constrained")
        figure.suptitle(title, x=0.01, horizontalalignment="left", fontsize="medium")
        fill(figure)
        figure.savefig(svg, format="svg", metadata={"Creator": None, "Date": None, "Format": None, "Type": None})
    return svg.getvalue()


def bars(title: str, grid: Sequence[Sequence[Panel]], *, has_one_scale: bool = True) -> str:
    """An SVG file with rows of panels. The panels of a row have bars of the same names."""
    heights = [len(row[0].bars) + 1 for row in grid]

    def fill(figure: Figure) -> None:
        all_axes = figure.subplots(len(grid), len(grid[0]), sharex=has_one_scale, squeeze=False, height_ratios=heights)
        for row, row_of_axes in zip(grid, all_axes, strict=True):
            for column, panel in enumerate(row):
                draw(row_of_axes[column], panel, shows_names=column == 0)

    return svg_of(title, (4 + 3 * len(grid[0]) ** 0.5, 0.6 + BAR_INCHES * (sum(heights) + len(grid))), fill)


def curves(title: str, across: str, xs: Sequence[int], panels: Mapping[str, Mapping[str, Sequence[float]]]) -> str:
    """An SVG file with panels side by side, each with a line for each name. Both scales are logarithmic."""

    def fill(figure: Figure) -> None:
        for axes, (name, lines) in zip(figure.subplots(1, len(panels), squeeze=False)[0], panels.items(), strict=True):
            for (label, ys), colour in zip(lines.items(), COLOURS, strict=False):
                axes.loglog(xs, ys, marker="o", color=colour, label=label)
            axes.set_title(name, loc="left", fontweight="bold", fontsize="medium")
            axes.set_xticks(xs, [f"{x:,}" for x in xs])
            axes.set_xlabel(across)
            axes.yaxis.set_major_locator(LogLocator(subs=(1, 2, 5)))
            axes.yaxis.set_major_formatter("{x:,g}")
            axes.minorticks_off()
            axes.legend(frameon=False)

    return svg_of(title, (4 * len(panels), 3), fill)
