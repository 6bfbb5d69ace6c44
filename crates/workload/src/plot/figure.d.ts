// The data that `html.rs` puts before `page.js`.

/** The index of a curve, the point's coordinates, and the texts of its x and y values. */
type Spot = [number, number, number, string, string];

/** Each curve has a name and a colour. */
declare const figure: { x: string; curves: [string, string][]; panels: Spot[][] };
